"""Kill nodes under a publisher that repeats ids, some of them trimmed, and check that nothing is lost or doubled.

A second publisher appends to streams, whose versions must survive the kills and the trims. It reads them back
between its appends, and from every node after each kill.

Run it as `python -m tests.verification.nemesis.published [--layout actors] [KILLS [FILE [SEED]]]`.

Sixteen streams have one writer each, and those writers must never conflict.
"""

import json
import sys
import time
from argparse import ArgumentParser
from functools import partial
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

import redis

from tests.helpers.cluster import ACTORS, LAYOUTS, MEMBERS, NODES, Cluster, eventually
from tests.helpers.parts import Ended, parse_arguments, work_off
from tests.helpers.servers import RedisServer
from tests.verification.nemesis.published_streams import StreamPublisher

KILLS_PER_CLUSTER = 10


class Publisher:
    """Publishes each id as its own value, and checks that an id is always announced with the same revision."""

    def __init__(self, connection, subscription):
        self.connection = connection
        self.subscription = subscription
        self.revisions = {}
        self.unanswered = set()
        subscription.subscribe("redpaxos:test:chosen")

    def publish(self, ids):
        pipeline = self.connection.pipeline(transaction=False)
        for each in ids:
            pipeline.publish("redpaxos:test:propose", json.dumps({"value": each, "id": each}))
        pipeline.execute()
        self.unanswered.update(ids)

    def wait(self, left_count=0, unless=lambda: False):
        """Wait until at most this many ids are unanswered, and retry them after each silence."""
        deadline = time.monotonic() + 60
        while len(self.unanswered) > left_count and not unless():
            assert time.monotonic() < deadline, f"{len(self.unanswered)} ids got no answer"
            if not self.receive(0.3):
                self.publish(sorted(self.unanswered))

    def receive(self, timeout_seconds):
        """Take the next message, and return whether there was one."""
        message = self.subscription.get_message(timeout=timeout_seconds)
        if message is not None and message["type"] == "message":
            self._take(json.loads(message["data"]))
        return message is not None

    def _take(self, entry):
        if "stream" in entry:
            return
        assert entry["value"] == entry["id"], entry
        assert self.revisions.setdefault(entry["id"], entry["revision"]) == entry["revision"], entry
        self.unanswered.discard(entry["id"])


def check_logs(client, revisions, streams, first_revision, nodes=MEMBERS):
    """Require that the revisions have no gap or duplicate, and that every node has exactly these entries."""
    entries = [(revision, each) for each, revision in revisions.items()]
    entries += [(revision, value) for revision, (_, _, value, _) in streams.entries.items()]
    assert sorted(revision for revision, _ in entries) == list(range(1, len(entries) + 1))
    expected = sorted(entry for entry in entries if entry[0] >= first_revision)

    def has_log(node):
        return [(entry.revision, entry.value) for entry in client.log(first_revision, node=node)] == expected

    for node in nodes:
        eventually(partial(has_log, node), 60)
        streams.check_node(client, node, first_revision)


def kill_under_publisher(seed, kill_count, layout=NODES):
    """Run one cluster. Even seeds use the journal, and odd ones plain SQLite.

    Return the numbers of plain ids, of appends to streams, and of conflicts.
    """
    chance = Random(seed)
    options = ("--storage", ("journal", "sqlite")[seed % 2])
    with (
        TemporaryDirectory() as directory,
        RedisServer() as server,
        Cluster(server, Path(directory), layout=layout) as cluster,
        cluster.client() as client,
        redis.Redis.from_url(server.unix_url) as connection,
        connection.pubsub() as subscription,
        connection.pubsub() as replies,
    ):
        cluster.start(options=options)
        ephemeral = {"p3": "proposer", "l2": "learner"} if layout == ACTORS else {}
        publisher = Publisher(connection, subscription)
        streams = StreamPublisher(connection, replies, chance)
        nodes = list(cluster.roles)
        first_revision = 1
        for _ in range(kill_count):
            for name, role in ephemeral.items():
                cluster.start(name, roles=role, options=(*options, "--ephemeral"))
            leader = cluster.leader(client)
            lasting_leader = [leader] if leader in nodes else []
            victims = chance.choice([lasting_leader] * 2 + [[chance.choice(nodes)], nodes])
            ids = [chance.randbytes(16).hex() for _ in range(600)]
            ids += chance.choices([*publisher.revisions, *ids], k=200)
            chance.shuffle(ids)
            # Single proposals take the fast path, whose slots are written lazily.
            single_count = chance.randrange(50)
            appends = streams.draw()
            for each in ids[:single_count]:
                publisher.publish([each])
                publisher.wait()
            for each in appends[: single_count // 3]:
                streams.publish([each])
                streams.wait()
                # The purge after the last trim may still be running.
                streams.check_reads(client, first_revision)
            # The appends are spread among the other proposals, so that some are in flight at the kill.
            for index in range(10):
                publisher.publish(ids[single_count + index :: 10])
                streams.publish(appends[single_count // 3 + index :: 10])
            publisher.wait(left_count=chance.randrange(800))
            cluster.kill(*victims, *ephemeral)
            for victim in victims:
                cluster.start(victim, options=options)
            publisher.publish(ids[:single_count])
            publisher.wait()
            streams.publish(appends[: single_count // 3])
            streams.wait()
            check_logs(client, publisher.revisions, streams, first_revision, cluster.replicas)
            last_revision = len(publisher.revisions) + len(streams.entries)
            first_revision = client.trim(chance.randint(first_revision, last_revision), timeout=60)
        assert not cluster.ended()
    return len(publisher.revisions), len(streams.committed), streams.conflict_count


def part(seed, kill_count, layout=NODES):
    try:
        id_count, append_count, conflict_count = kill_under_publisher(seed, kill_count, layout)
    except AssertionError as error:
        return Ended(repr(error), is_wrong=True)
    return Ended(
        f"{kill_count} kills, {id_count} ids and {append_count} appends, each once, {conflict_count} conflicts"
    )


if __name__ == "__main__":
    parser = ArgumentParser(description=__doc__)
    parser.add_argument("--layout", choices=LAYOUTS, default=NODES)
    arguments = parse_arguments(parser, 100)
    parts = {
        f"{arguments.layout}, seed {seed}": partial(
            part, seed, min(KILLS_PER_CLUSTER, arguments.count - done_count), arguments.layout
        )
        for seed, done_count in enumerate(range(0, arguments.count, KILLS_PER_CLUSTER), arguments.seed)
    }
    sys.exit(bool(work_off(parts, arguments.kept, in_turn=True)))
