"""A wipe removes the former values of keys from the files and from watches, and running programs continue."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from queue import Queue

import pytest

import redpaxos.asyncio
from redpaxos import HistoryLostError
from tests.helpers.cluster import Cluster
from tests.helpers.packs import readable_content

pytestmark = [pytest.mark.slow, pytest.mark.server]

SECRETS = {"PARKED", "SKIPPED", "DELETED", "OVERWRITTEN", "QUEUED"}


def secrets_in(directory):
    found = set()
    for file in directory.rglob("*.sqlite3*"):
        with suppress(FileNotFoundError):
            content = readable_content(file)
            found.update(secret for secret in SECRETS if f"{secret}-SECRET".encode() in content)
    return found


def test_former_values_and_errors_stay_for_watches_until_a_wipe(redis_server, tmp_path):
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

        restart()
        assert secrets_in(tmp_path) == SECRETS
        assert next(kv.watch("key/", 1)).value == b"OVERWRITTEN-SECRET"

        running = kv.watch("key/")
        asyncio.run(redpaxos.asyncio.Client(client).wipe())
        assert secrets_in(tmp_path) == set()
        for prefix in ("", "key/", "other"):
            with pytest.raises(HistoryLostError):
                next(kv.watch(prefix, 1))
        kv.put("key/2", "unread")
        assert next(running).value == b"unread"

        restart()
        assert [item.value for item in kv.items("key/")] == [b"kept", b"unread"]
        assert not billing.status().parked
        with pytest.raises(HistoryLostError):
            next(kv.watch("key/", 1))


def test_watches_locks_queues_and_workers_continue_through_a_wipe(redis_server, tmp_path):
    names = ["n1", "n2", "n3"]
    with (
        ThreadPoolExecutor() as pool,
        Cluster(redis_server, tmp_path, names, "running") as cluster,
        redpaxos.connect(cluster.url, cluster="running", timeout=60) as client,
    ):
        cluster.start()
        kv, handled = client.kv, Queue()
        kv.put("key", "OVERWRITTEN-SECRET")
        kv.put("key", "kept")
        consumer, lock = client.consumer("billing", ttl=60), client.lock("lock", ttl=60)
        worker = pool.submit(consumer.run, lambda entry: handled.put(entry.value))
        client.propose("before")
        assert handled.get(timeout=60) == "before"
        lock.acquire()
        next_holder = pool.submit(client.lock("lock", ttl=60).acquire)
        item = pool.submit(client.queue("jobs", ttl=60).get)
        idle, busy = kv.watch("idle"), kv.watch("busy")

        wiping = pool.submit(client.wipe, timeout=120)
        while not wiping.done():
            assert kv.put("busy", "").revision == next(busy).revision
        assert (wiping.result(), secrets_in(tmp_path)) == (names, set())
        for node in names:
            with pytest.raises(HistoryLostError):
                next(kv.watch("key", 1, node=node))

        assert kv.put("idle", "").revision == next(idle).revision
        assert not lock.lost.is_set()
        lock.release()
        assert next_holder.result(60)
        client.queue("jobs").put("job")
        assert item.result(60).value == b"job"
        client.propose("after")
        assert handled.get(timeout=60) == "after"
        consumer.stop()
        worker.result(60)
