"""Kill nodes under a publisher that repeats ids, some of them trimmed, and check that nothing is lost or doubled.

Run it as `python -m tests.nemesis.published [KILLS [FILE [SEED]]]`.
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

from tests.integration.cluster import MEMBERS, Cluster, eventually
from tests.parts import Ended, parse_arguments, work_off
from tests.servers import RedisServer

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

    def wait(self, left_count=0):
        """Wait until at most this many ids are unanswered, and retry them after each silence."""
        deadline = time.monotonic() + 60
        while len(self.unanswered) > left_count:
            assert time.monotonic() < deadline, f"{len(self.unanswered)} ids got no answer"
            message = self.subscription.get_message(timeout=0.3)
            if message is None:
                self.publish(sorted(self.unanswered))
            elif message["type"] == "message":
                entry = json.loads(message["data"])
                assert entry["value"] == entry["id"], entry
                assert self.revisions.setdefault(entry["id"], entry["revision"]) == entry["revision"], entry
                self.unanswered.discard(entry["id"])


def check_logs(client, revisions, first_revision):
    """Require that the revisions have no gap or duplicate, and that every node has exactly these entries."""
    assert sorted(revisions.values()) == list(range(1, len(revisions) + 1))
    expected = sorted((revision, each) for each, revision in revisions.items() if revision >= first_revision)

    def has_log(node):
        return [(entry.revision, entry.value) for entry in client.log(first_revision, node=node)] == expected

    for node in MEMBERS:
        eventually(partial(has_log, node), 60)


def kill_under_publisher(seed, kill_count):
    """Run one cluster. Even seeds use the journal, and odd ones plain SQLite."""
    chance = Random(seed)
    options = ("--storage", ("journal", "sqlite")[seed % 2])
    with (
        TemporaryDirectory() as directory,
        RedisServer() as server,
        Cluster(server, Path(directory)) as cluster,
        cluster.client() as client,
        redis.Redis.from_url(server.unix_url) as connection,
        connection.pubsub() as subscription,
    ):
        cluster.start(options=options)
        publisher = Publisher(connection, subscription)
        first_revision = 1
        for _ in range(kill_count):
            victims = chance.choice([[cluster.leader(client)]] * 2 + [[chance.choice(MEMBERS)], MEMBERS])
            ids = [chance.randbytes(16).hex() for _ in range(600)]
            ids += chance.choices([*publisher.revisions, *ids], k=200)
            chance.shuffle(ids)
            # Single proposals take the fast path, whose slots are written lazily.
            single_count = chance.randrange(50)
            for each in ids[:single_count]:
                publisher.publish([each])
                publisher.wait()
            publisher.publish(ids[single_count:])
            publisher.wait(left_count=chance.randrange(800))
            cluster.kill(*victims)
            cluster.start(*victims, options=options)
            publisher.publish(ids[:single_count])
            publisher.wait()
            check_logs(client, publisher.revisions, first_revision)
            first_revision = client.trim(chance.randint(first_revision, len(publisher.revisions)), timeout=60)
        assert not cluster.ended()
    return len(publisher.revisions)


def part(seed, kill_count):
    try:
        return Ended(f"{kill_count} kills, {kill_under_publisher(seed, kill_count)} ids, each once")
    except AssertionError as error:
        return Ended(repr(error), is_wrong=True)


if __name__ == "__main__":
    arguments = parse_arguments(ArgumentParser(description=__doc__), 100)
    parts = {
        f"seed {seed}": partial(part, seed, min(KILLS_PER_CLUSTER, arguments.count - done_count))
        for seed, done_count in enumerate(range(0, arguments.count, KILLS_PER_CLUSTER), arguments.seed)
    }
    sys.exit(bool(work_off(parts, arguments.kept, in_turn=True)))
