"""With one process for each role, a steady publisher is not disturbed by a replacement and a backup."""

import json
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
import redis

from tests.helpers.cluster import Cluster, eventually
from tests.helpers.readiness import run

pytestmark = [pytest.mark.slow, pytest.mark.server]

SECONDS = 120
OLD_COUNT = 300
# Old votes are deleted, and a page has one slot. A loaded machine causes no election, and no timeout at the leader.
SETTINGS = {
    "snapshot_bytes": 2000,
    "kept_log_bytes": 2000,
    "batch_bytes": 1,
    "page_bytes": 1,
    "election_timeout_seconds": 5,
    "request_timeout_seconds": 60,
}
# The copy outlasts many request timeouts, as that of a large log does.
REPLACEMENT_SETTINGS = SETTINGS | {"page_pause_seconds": 0.5, "retry_seconds": 1, "request_timeout_seconds": 2}


class Publisher:
    """Publishes each proposal once, and fails if any node rejects one."""

    def __init__(self, server, subscription):
        self._server = server
        self._subscription = subscription
        self.sent_count = 0
        self.chosen = set()
        subscription.subscribe("redpaxos:test:chosen", "redpaxos:test:rejected")
        assert [subscription.get_message(timeout=SECONDS)["type"] for _ in range(2)] == ["subscribe"] * 2

    def publish(self):
        proposal = {"id": f"payment-{self.sent_count}", "stream": "payments", "value": self.sent_count}
        self._server.publish("redpaxos:test:propose", json.dumps(proposal))
        self.sent_count += 1

    def await_chosen(self, count):
        while len(self.chosen) < count:
            answer = json.loads(self._subscription.get_message(timeout=SECONDS)["data"])
            assert "reason" not in answer, answer
            if answer.get("stream") == "payments":
                self.chosen.add(answer["id"])

    @contextmanager
    def steadily(self):
        """Publish 20 proposals a second during the block, and then wait until all are chosen."""
        stopped = threading.Event()

        def publish_until_stopped():
            while not stopped.wait(0.05):
                self.publish()

        with ThreadPoolExecutor(1) as pool:
            publishing = pool.submit(publish_until_stopped)
            try:
                yield
            finally:
                stopped.set()
        publishing.result()
        self.publish()  # Its answer comes after any rejection during the block.
        self.await_chosen(self.sent_count)


def entries_of(client):
    return [(each.revision, each.id, each.json, each.stream, each.version, each.time) for each in client.log()]


def succeed(cluster, *words):
    code, output = run(cluster, *words, "--timeout", str(SECONDS))
    assert code == 0, output


def test_no_proposal_is_rejected_and_the_backup_restores_whole(redis_server, tmp_path):
    backup = str(tmp_path / "backup")
    with (
        Cluster(redis_server, tmp_path / "main", ("a1", "a2", "a3")) as cluster,
        cluster.client() as client,
        redis.Redis.from_url(redis_server.url) as server,
        server.pubsub() as subscription,
    ):
        cluster.configure(**SETTINGS)
        cluster.start(roles="acceptor")
        cluster.start("p1", roles="proposer")
        cluster.start("l1", roles="learner")
        client.stream("setup").append("started", timeout=SECONDS)
        client.kv.put("owner", b"ann", timeout=SECONDS)
        cluster.start("p2", roles="proposer")
        eventually(lambda: client.end_revision(node="p2") > 1, SECONDS)
        assert cluster.leader(client) == "p1"
        publisher = Publisher(server, subscription)
        for _ in range(OLD_COUNT):
            publisher.publish()
        publisher.await_chosen(OLD_COUNT)

        with publisher.steadily():
            cluster.kill("p2")
            shutil.rmtree(cluster.data_directory("p2"))
            cluster.configure(**REPLACEMENT_SETTINGS)
            cluster.start("p3", roles="proposer")
            eventually(lambda: client.end_revision(node="p3") > 1, SECONDS)
            acknowledged_count = client.end_revision(needs_quorum=True, timeout=SECONDS) - 1
            succeed(cluster, "backup", backup)
            eventually(lambda: run(cluster, "status", "--check", "--node", "p3")[0] == 0, SECONDS)
        entries = entries_of(client)
        assert (len(entries), cluster.ended()) == (1 + publisher.sent_count, {})

    with Cluster(redis_server, tmp_path / "new", ("n1",), "new") as cluster, cluster.client() as client:
        cluster.start()
        client.end_revision(needs_quorum=True, timeout=SECONDS)
        succeed(cluster, "restore", backup)
        restored = entries_of(client)
        assert len(restored) >= acknowledged_count > OLD_COUNT
        assert restored == entries[: len(restored)]
        assert client.kv.get("owner").value == b"ann"
