"""A holder learns that its lock is lost, before another caller has it."""

import asyncio
import sys
import threading
from contextlib import suppress
from queue import SimpleQueue

import pytest

import redpaxos.asyncio
from redpaxos import LockLostError, OutcomeUnknownError
from redpaxos.client import Client
from redpaxos.locks.holding import Holding
from redpaxos.locks.requests import ClaimRequests
from redpaxos.transport.memory import MemoryTransport
from tests.helpers.cluster import eventually

TTL = 0.9


def test_a_holder_that_is_cut_off_is_notified_before_the_next_one_has_the_lock(cluster, cable, connect):
    notified = threading.Event()
    lock = cluster.lock("job", ttl=TTL, on_lost=notified.set)
    lock.acquire()
    cable.is_cut = True
    assert connect().lock("job").acquire(60)
    assert notified.is_set()
    assert lock.lost.is_set()
    cable.is_cut = False
    with pytest.raises(LockLostError):
        lock.release()
    assert lock.lost.wait(0)


@pytest.mark.parametrize(("is_noticed", "error"), [(True, LockLostError), (False, OutcomeUnknownError)])
def test_a_release_during_which_the_session_expires_is_a_loss_if_the_holder_had_detected_one(
    cluster, monkeypatch, is_noticed, error
):
    """After a pause, the response to a keep-alive may end the session while the release is in flight."""

    async def end_session(claim, command, deadline):
        monkeypatch.undo()
        raise OutcomeUnknownError("the session has ended", "")

    lock = cluster.lock("job", ttl=600)
    lock.acquire()
    cluster.kv.delete_prefix("lock/job/")
    assert not (is_noticed and lock.holds())
    monkeypatch.setattr(ClaimRequests, "execute", end_session)
    with pytest.raises(error):
        lock.release()


def test_a_lock_is_not_lost_while_the_cluster_answers(cluster):
    """Two thirds of the ttl pass without a call."""
    lost = SimpleQueue()
    with cluster.lock("job", ttl=1.5, on_lost=lambda: lost.put(None)) as lock:
        assert not lock.lost.wait(1.2)
    assert not lock.lost.is_set()
    assert lost.empty()


def test_a_removed_claim_is_noticed_and_the_next_acquisition_starts_clean(cluster):
    lock = cluster.lock("job", ttl=TTL)
    first = lock.lost
    lock.acquire()
    cluster.kv.delete_prefix("lock/job/")
    assert first.wait(60)
    assert lock.acquire()
    assert (first.is_set(), lock.lost.is_set()) == (True, False)


def test_closing_the_client_loses_its_locks(cluster, threads):
    notified = threading.Event()
    lock = cluster.lock("job", ttl=600, on_lost=notified.set)
    lock.acquire()
    waiting = threads.submit(lock.lost.wait, 60)
    cluster.close()
    assert lock.lost.is_set()
    assert notified.wait(60)
    assert waiting.result(60)


def test_each_level_of_a_reentrant_lock_is_notified_once(cluster):
    notified = SimpleQueue()
    outer, inner = (
        cluster.lock("job", reentrant=True, on_lost=lambda name=name: notified.put(name)) for name in ("outer", "inner")
    )
    with suppress(LockLostError), outer, inner:
        cluster.kv.delete_prefix("lock/job/")
        assert not inner.holds()
    assert {notified.get(timeout=60), notified.get(timeout=60)} == {"outer", "inner"}
    assert notified.empty()


def test_a_callback_may_be_a_coroutine_function_in_asyncio_and_may_release_the_lock(cluster, loop):
    notified = threading.Event()

    def react():
        lock.release_nowait()
        notified.set()

    async def react_later():
        notified.set()

    lock = cluster.lock("job", on_lost=react if loop is None else react_later)
    lock.acquire()
    cluster.kv.delete_prefix("lock/job/")
    assert not lock.holds()
    assert notified.wait(60)


def test_only_locks_that_are_asked_about_are_watched_and_by_no_further_thread(cluster, monkeypatch, watch_threads):
    watched, watch = [], vars(Holding)["_watch"]
    monkeypatch.setattr(Holding, "_watch", lambda claim: watched.append(claim) or watch(claim))
    threads = watch_threads()
    locks = [cluster.lock(f"job {number}", ttl=600) for number in range(20)]
    assert all(lock.acquire() for lock in locks)
    assert not watched
    assert not any(lock.lost.is_set() for lock in locks * 2)
    assert locks[0].holds()
    assert len(watched) == 20
    assert not threads.running()


def test_a_callback_that_exits_is_logged_and_the_client_continues(hub, caplog):
    with Client(MemoryTransport(hub), "test") as client:
        lock = client.lock("exits", on_lost=lambda: sys.exit("it is lost"))
        lock.acquire()
        client.kv.delete_prefix("lock/exits/")
        assert not lock.holds()
        eventually(lambda: "SystemExit: it is lost" in caplog.text)
        assert lock.acquire()


def test_a_callback_that_exits_in_asyncio_is_logged_and_ends_the_loop(hub, caplog):
    async def main():
        lock = redpaxos.asyncio.Client(client).lock("ends", on_lost=lambda: sys.exit("it is lost"))
        await lock.acquire()
        client.kv.delete_prefix("lock/ends/")
        await lock.holds()
        await asyncio.sleep(60)

    with Client(MemoryTransport(hub), "test") as client, pytest.raises(SystemExit):
        asyncio.run(main())
    assert "SystemExit: it is lost" in caplog.text
