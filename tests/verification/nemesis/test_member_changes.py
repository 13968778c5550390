"""Members change while clients write and nodes are killed with SIGKILL at any moment of a change.

Nothing acknowledged is lost.
"""

import os
import shutil
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from itertools import count
from operator import methodcaller
from random import Random

import pytest

from redpaxos.admin.members.steps import MemberCommand
from redpaxos.errors import NotDoneError, OutcomeUnknownError
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.load import Load, working
from tests.helpers.member_changes import FIVE, WAITS, await_voters

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.prove, pytest.mark.timeout(900)]

CHANGE_SECONDS = 120
KILL_COUNT = 2


def test_nothing_is_lost_if_nodes_are_killed_while_members_are_removed_added_and_replaced(redis_server, tmp_path):
    """At the end, none of the cluster's original disks is left."""
    seed = int.from_bytes(os.urandom(4))
    chance, decided, members = Random(seed), {}, list(FIVE)
    print(f"seed {seed}")  # noqa: T201

    def decide():
        for number in count():
            with suppress(NotDoneError, OutcomeUnknownError):
                decided[f"d{number}"] = client.decide(f"d{number}", "first", timeout=5).value
            yield f"d{number}" in decided

    def fill():
        for number in count():
            with suppress(NotDoneError, OutcomeUnknownError):
                client.kv.put(f"key{number % 100}", bytes(5000), timeout=5)
            yield True

    def change(*words):
        """Run a command, and meanwhile kill and restart members."""
        with cluster.client() as operator, ThreadPoolExecutor(1) as pool:
            command = pool.submit(methodcaller(*words), MemberCommand(operator, CHANGE_SECONDS))
            for _ in range(KILL_COUNT):
                wait([command], chance.uniform(0.3, 2.0))
                cluster.kill(victim := chance.choice(members))
                cluster.start(victim, options=WAITS)
            await_voters(cluster, command.result().number)
        await_more(5)

    def empty(*nodes):
        cluster.kill(*nodes)
        for node in nodes:
            shutil.rmtree(tmp_path / node)

    with Cluster(redis_server, tmp_path, FIVE, name="changes") as cluster, cluster.client() as client:
        cluster.configure(snapshot_bytes=200_000, kept_log_bytes=200_000)
        cluster.start(options=WAITS)
        await_voters(cluster, 0)
        load = Load(client)
        with working(load.propose, load.add, decide, fill) as await_more:
            await_more(50)
            leader = cluster.leader(client)
            leaving = [leader, chance.choice([name for name in FIVE if name != leader])]
            members = [name for name in FIVE if name not in leaving]
            change("remove", leaving)
            for lost in (*members, members[0]):
                empty(lost)
                cluster.start(lost, options=WAITS)
                change("replace", lost, lost)
            empty(*leaving)
            cluster.start(*leaving, options=WAITS)
            members = list(FIVE)
            change("add", leaving)
        load.require_nothing_lost(cluster)
        cluster.kill(*members[:2])
        eventually(lambda: client.propose("after two more kills"))
        assert {name: client.decide(name, "second", timeout=20).value for name in decided} == decided
        print(f"{len(load.acknowledged)} proposals, {load.added} swaps, {len(decided)} decrees")  # noqa: T201
