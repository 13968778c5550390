"""No release is lost if a thread is descheduled in the middle of its own release."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import Context

import pytest

from redpaxos import RejectedError
from redpaxos.client import Client
from redpaxos.locks.holding import Holding
from redpaxos.rpc.thread import ClientThread
from redpaxos.transport.memory import MemoryTransport


@pytest.fixture
def client(hub):
    with Client(MemoryTransport(hub), "test") as client:
        client.kv.delete_prefix("")
        yield client


def is_unlock(act):
    return isinstance(getattr(act, "__self__", None), Holding) and act.__name__.startswith("_end")


@pytest.fixture
def during_next_unlock(monkeypatch, threads):
    """Return a function that suspends this thread's next unlock while another thread runs `work`."""
    post = ClientThread.post
    this_thread = threading.current_thread()

    def arrange(work, *, is_posted):
        waiting = [work]

        def suspending_post(self, act, *arguments, **options):
            if not (waiting and threading.current_thread() is this_thread and is_unlock(act)):
                return post(self, act, *arguments, **options)
            if is_posted:
                post(self, act, *arguments, **options)
            threads.submit(waiting.pop()).result(60)
            return is_posted or post(self, act, *arguments, **options)

        monkeypatch.setattr(ClientThread, "post", suspending_post)
        return waiting

    return arrange


def release(lock):
    lock.acquire()
    lock.release()


def release_nowait(lock):
    lock.acquire()
    lock.release_nowait()


def leave_with(lock):
    with lock:
        pass


def leave_with_by_exception(lock):
    with suppress(KeyError), lock:
        raise KeyError


@pytest.mark.parametrize("use", [release, release_nowait, leave_with, leave_with_by_exception])
def test_the_next_holder_releases_its_own_acquisition_from_another_context(client, during_next_unlock, use):
    """A Django request that is cancelled during `sync_to_async(lock.acquire)` releases in this way."""
    lock = client.lock("job")

    def next_holder():
        assert Context().run(lock.acquire, 60)
        Context().run(lock.release)

    waiting = during_next_unlock(next_holder, is_posted=True)
    use(lock)
    assert waiting == []
    assert lock.claims() == []


def test_an_owner_and_another_caller_that_release_together_free_two_permits(client, threads, during_next_unlock):
    permits = client.semaphore("exports", 2)
    permits.acquire()
    threads.submit(Context().run, permits.acquire).result(60)
    waiting = during_next_unlock(lambda: release_on_new_thread(permits), is_posted=False)
    permits.release()
    assert waiting == []
    assert permits.claims() == []


def test_an_owner_whose_permit_is_being_released_frees_another_one(client, threads, during_next_unlock):
    permits = client.semaphore("exports", 2)
    with ThreadPoolExecutor(1) as owner:
        owner.submit(permits.acquire).result(60)
        threads.submit(permits.acquire).result(60)
        waiting = during_next_unlock(lambda: owner.submit(permits.release).result(60), is_posted=False)
        permits.release()
    assert waiting == []
    assert permits.claims() == []


def test_a_failed_release_by_another_caller_leaves_the_owner_its_own_permit(client, threads):
    permits = client.semaphore("exports", 2)
    permits.acquire()
    token = permits.token
    threads.submit(permits.acquire).result(60)
    with pytest.raises(RejectedError, match="timeout must be"):
        release_on_new_thread(permits, timeout=-1)
    permits.release()
    assert [claim.token > token for claim in permits.claims()] == [True]


@pytest.mark.parametrize("make", [lambda client: client.lock("job"), lambda client: client.semaphore("exports", 2)])
@pytest.mark.parametrize("fail", [lambda lock: lock.release(timeout=-1), lambda lock: release_on_new_thread(lock, -1)])
def test_any_caller_can_release_after_a_failed_release(client, make, fail):
    lock = make(client)
    lock.acquire()
    with pytest.raises(RejectedError, match="timeout must be"):
        fail(lock)
    release_on_new_thread(lock)
    assert lock.claims() == []


def release_on_new_thread(lock, timeout=60):
    with ThreadPoolExecutor(1) as stranger:
        stranger.submit(lock.release, timeout=timeout).result(60)
