"""The key-value store while leaders are killed: no write is lost or executed twice, and no read is stale."""

import random
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from itertools import count, takewhile

import pytest

from redpaxos.client import Client
from redpaxos.errors import NotDoneError, OutcomeUnknownError
from redpaxos.kv import Put, Written
from redpaxos.protocol.messages.keys import KeyValueResult
from tests.helpers.cluster import DEADLINE_SECONDS, Cluster
from tests.helpers.group import Group
from tests.helpers.histories import Chronicle
from tests.helpers.load import working

pytestmark = [pytest.mark.server, pytest.mark.processes]


@pytest.mark.slow
def test_every_acknowledged_put_is_executed_once_while_leaders_are_killed(cluster: Cluster) -> None:
    """Each put raises its key's version by one, so a put that was executed twice shows."""
    futures: list[tuple[str, Future[KeyValueResult]]] = []
    with cluster.client() as client:
        cluster.start_and_settle(client)

        def put():
            for number in count():
                key = f"key-{number % 50}"
                futures.append((key, client.kv.submit(Put(key, b"%d" % number), timeout=DEADLINE_SECONDS)))
                if number >= 200:
                    futures[-200][1].exception()
                yield True

        with working(put) as await_more:
            for _ in range(2):
                await_more(500)
                cluster.kill_leader(client)
            await_more(500)
        results = [future.result() for _, future in futures]
        items = {item.key: item for item in client.kv.items("key-")}
    revisions = [result.revision for result in results if isinstance(result, Written)]
    assert len(revisions) == len(set(revisions)) == len(futures)
    for key, item in items.items():
        assert item.version == sum(each == key for each, _ in futures)


@pytest.mark.slow
def test_a_watch_sees_every_change_once_and_in_order_while_nodes_are_killed(cluster: Cluster) -> None:
    """There are two elections."""
    with cluster.client() as client, cluster.client() as watcher, ThreadPoolExecutor() as pool:
        cluster.start_and_settle(client)
        written = [client.kv.put("watched/0", b"").revision]

        def write():
            for number in count():
                written.append(client.kv.put(f"watched/{number % 7}", b"", timeout=DEADLINE_SECONDS).revision)
                client.kv.put("unwatched", b"", timeout=DEADLINE_SECONDS)
                yield True

        changes = takewhile(lambda change: change.key != "watched/end", watcher.kv.watch("watched/", written[0]))
        seen = pool.submit(lambda: [change.revision for change in changes])
        with working(write) as await_more:
            for _ in range(2):
                await_more(50)
                cluster.kill_leader(client)
            await_more(50)
        client.kv.put("watched/end", b"")
        assert seen.result(DEADLINE_SECONDS) == written


@pytest.mark.slow
def test_a_watch_continues_within_a_revision_with_more_than_one_page(group: Group) -> None:
    for first in range(0, 1200, 100):
        group.kv.txn([], [Put(f"many/{number}", b"") for number in range(first, first + 100)])
    deleted = group.kv.delete_prefix("many/")
    changes = list(group.kv.watch("many/", deleted.revision, timeout=0.5))
    assert (deleted.count, len(changes), len({change.key for change in changes})) == (1200, 1200, 1200)


def play(client: Client, name: str, nodes: tuple[str, ...]):
    """Do random operations on a few keys."""
    randomly, store = random.Random(name), client.kv
    for number in count():
        key, value, timeout = f"k{randomly.randrange(4)}", f"{name}-{number}", randomly.choice((0.3, 5.0))
        with suppress(NotDoneError, OutcomeUnknownError):
            match randomly.choice(("get", "get", "put", "cas", "delete")):
                case "get":
                    store.get(key, node=randomly.choice(("", *nodes)), timeout=timeout)
                case "put":
                    store.put(key, value, timeout=timeout)
                case "delete":
                    store.delete(key, timeout=timeout)
                case _:
                    # With a revision that may be current, so that some succeed.
                    item = store.get(key, consistency="stale", timeout=5.0)
                    store.cas(key, value, revision=item.revision if item is not None else 0, timeout=timeout)
        yield True


@pytest.mark.slow
def test_a_history_of_many_clients_under_kills_is_linearizable(cluster: Cluster, chronicle: Chronicle) -> None:
    """There are two elections. `python -m tests.verification.nemesis crowd` does the same for hours."""
    clients = [cluster.client() for _ in range(4)]
    cluster.start_and_settle(clients[0])
    players = [
        lambda client=client, name=f"p{number}": play(client, name, cluster.members)
        for number, client in enumerate(clients)
    ]
    with working(*players) as await_more:
        for _ in range(2):
            await_more(50)
            cluster.kill_leader(clients[0])
        await_more(50)
    for client in clients:
        client.close()
    assert chronicle.contradictions() == []
