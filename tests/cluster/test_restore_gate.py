"""A trim, a backup and a restore with one node or actor for each role, while a publisher keeps retrying."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
import redis

from redpaxos.admin.backup.file import BackupFile
from redpaxos.admin.backup.restore import restore_backup
from redpaxos.admin.backup.source import take_backup
from redpaxos.admin.health import Health
from redpaxos.errors import NotDoneError, OutcomeUnknownError
from tests.helpers.cluster import LAYOUTS, Cluster, eventually

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.slow]

COUNT = 40
PADDING = "x" * 10_000


@contextmanager
def separate_roles(server, directory, layout):
    """Yield a cluster, a client, and a function that publishes a proposal and returns its reply, if any."""
    name = f"{directory.name}-{layout}"
    with Cluster(server, directory, ("a1", "a2", "a3"), name, layout=layout) as nodes, nodes.client() as client:
        nodes.start(*nodes.members, roles="acceptor")
        nodes.start("p1", "p2", roles="proposer")
        nodes.start("l1", roles="learner")
        nodes.leader(client)
        with redis.Redis.from_url(server.unix_url) as connection, connection.pubsub() as replies:
            replies.subscribe(f"redpaxos:{name}:reply:me")
            assert replies.get_message(timeout=20)

            def publish(number):
                proposal = {"id": f"p-{number}", "value": [number, PADDING], "stream": "account", "reply": "me"}
                connection.publish(f"redpaxos:{name}:propose", json.dumps(proposal))
                while message := replies.get_message(timeout=1):
                    if (reply := json.loads(message["data"]))["id"] == proposal["id"]:
                        return reply
                return {}

            yield nodes, client, publish


def interrupt_halfway(stage, count, total):
    if stage == "restoring log entries" and count == COUNT - 5:
        raise KeyboardInterrupt


def require_closed(client, publish):
    eventually(lambda: publish(COUNT + 1).get("reason") == "unknown: a backup is being restored into this cluster")
    requests = (
        lambda: client.propose("early", id="early", timeout=3),
        lambda: client.decide("colour", "red", timeout=3),
        lambda: client.decision("colour", timeout=3),
        lambda: list(client.decrees(timeout=3)),
        lambda: list(client.log(timeout=3)),
        lambda: list(client.log(node="l1", timeout=3)),
        lambda: list(client.stream("account").read(timeout=3)),
        lambda: client.lookup(f"p-{COUNT}", timeout=3),
        lambda: client.trim(2, timeout=3),
        lambda: client.kv.get("key", timeout=3),
        lambda: client.kv.put("key", "early", timeout=3),
    )
    with ThreadPoolExecutor(len(requests)) as threads:
        errors = [future.exception() for future in [threads.submit(request) for request in requests]]
    for error in errors:
        # The outcome of a write is unknown if its timeout ends while an attempt is in flight.
        assert isinstance(error, NotDoneError | OutcomeUnknownError), errors
        assert "a backup is being restored" in str(error), errors
    assert "to abandon it" in Health(client.status()).line


@pytest.mark.parametrize("layout", LAYOUTS)
def test_a_publisher_retries_through_an_interrupted_restore_and_a_new_leader(redis_server, tmp_path, layout):
    with separate_roles(redis_server, tmp_path / "old", layout) as (nodes, client, publish):
        for number in range(1, COUNT + 1):
            eventually(lambda number=number: publish(number).get("revision") == number)
        client.decide("colour", "blue", timeout=30)
        client.kv.put("key", "saved", timeout=30)
        client.trim(11, timeout=30)
        take_backup(client, nodes.name, tmp_path / "saved", timeout=30)

    with (
        separate_roles(redis_server, tmp_path / "new", layout) as (nodes, client, publish),
        (tmp_path / "saved").open("rb") as file,
    ):
        backup = BackupFile(file)
        with nodes.client() as restorer, pytest.raises(KeyboardInterrupt):
            restore_backup(restorer, backup, timeout=30, progress=interrupt_halfway)
        require_closed(client, publish)
        nodes.kill("p1", "p2")
        nodes.start("p1", "p2", roles="proposer")
        nodes.leader(client)
        require_closed(client, publish)

        with nodes.client() as restorer, ThreadPoolExecutor(1) as threads:
            restored = threads.submit(restore_backup, restorer, backup, timeout=30)
            eventually(lambda: publish(COUNT + 1).get("revision") == COUNT + 1)
            assert restored.result()
        eventually(lambda: publish(COUNT).get("repeated"))
        entries = client.log(11, node="l1", needs_quorum=True, timeout=30)
        assert [(entry.version, entry.value[0]) for entry in entries] == [(n, n) for n in range(11, COUNT + 2)]
        assert (client.decision("colour").value, client.kv.get("key").value) == ("blue", b"saved")
