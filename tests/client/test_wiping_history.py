"""Only a wipe with `history` removes the former values of keys from the files."""

import asyncio
from contextlib import suppress

import pytest

import redpaxos.asyncio
from redpaxos import HistoryLostError
from tests.helpers.cluster import Cluster

pytestmark = [pytest.mark.slow, pytest.mark.server]

SECRETS = {"PARKED", "SKIPPED", "DELETED", "OVERWRITTEN", "QUEUED"}


def secrets_in(directory):
    found = set()
    for file in directory.rglob("*.sqlite3*"):
        with suppress(FileNotFoundError):
            content = file.read_bytes()
            found.update(secret for secret in SECRETS if f"{secret}-SECRET".encode() in content)
    return found


def test_former_values_and_errors_stay_for_watches_until_the_history_is_wiped(redis_server, tmp_path):
    def restart():
        cluster.kill("n1")
        cluster.start()

    with (
        Cluster(redis_server, tmp_path, ["n1"], "history") as cluster,
        redpaxos.connect(cluster.url, cluster="history", timeout=60) as client,
    ):
        cluster.start()
        kv, billing, queue = client.kv, client.consumer("billing", ttl=60), client.queue("jobs", ttl=60)
        kv.put("key/1", "OVERWRITTEN-SECRET")
        kv.put("key/1", "kept")
        kv.put("other", "DELETED-SECRET")
        kv.delete("other")
        queue.put("QUEUED-SECRET")
        with queue.get():
            pass
        client.append_to_streams({"ann": ["PARKED-SECRET"], "bob": ["SKIPPED-SECRET"]})
        billing.run(lambda entry: int(entry.value), attempts=1, follow=False)
        billing.skip(2)
        client.erase([1, 2])

        client.wipe()
        restart()
        assert secrets_in(tmp_path) == SECRETS
        assert next(kv.watch("key/", 1)).value == b"OVERWRITTEN-SECRET"

        running = kv.watch("key/")
        kv.put("key/2", "unread")
        asyncio.run(redpaxos.asyncio.Client(client).wipe(history=True))
        assert secrets_in(tmp_path) == set()
        assert next(running).value == b"unread"

        restart()
        assert [item.value for item in kv.items("key/")] == [b"kept", b"unread"]
        assert [each.error for each in billing.status().parked] == ["ValueError: <erased>"]
        with pytest.raises(HistoryLostError):
            next(kv.watch("key/", 1))
