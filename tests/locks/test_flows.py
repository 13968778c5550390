"""A caller keeps what it holds through any number of copies of its context, as `sync_to_async` makes them."""

import asyncio
import contextvars
import gc
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from unittest import mock

import pytest
import redis
from asgiref.sync import ThreadSensitiveContext, sync_to_async
from redis.exceptions import LockError

from redpaxos import RejectedError
from redpaxos.client import Client
from redpaxos.locks.callers import current_flows
from redpaxos.redis.lock import Lock as RedisLock
from redpaxos.transport.memory import MemoryTransport
from tests.helpers.cluster import eventually


class Request:
    """Runs each call in a copy of the context of the call before."""

    def __init__(self):
        self.context = contextvars.Context()

    def __call__(self, function, *args):
        self.context = self.context.copy()
        return self.context.run(function, *args)

    def use(self, locks):
        for lock in locks:
            assert self(lock.acquire)
            self(lock.release)


@pytest.fixture
def client(hub):
    with Client(MemoryTransport(hub), "test") as client:
        client.kv.delete_prefix("")
        yield client


@pytest.fixture
def rows(client):
    return [client.lock(f"row/{number}") for number in range(12)]


def tokens_of(lock):
    return [claim.token for claim in lock.claims()]


def test_a_request_releases_its_own_permit_after_any_number_of_other_locks(client, rows):
    permits, first, second = client.semaphore("exports", 2), Request(), Request()
    first(permits.acquire)
    second(permits.acquire)
    kept = tokens_of(permits)[:1]
    second.use(rows)
    assert second(permits.owned)
    second(permits.release)
    assert tokens_of(permits) == kept


def test_a_request_keeps_its_first_permit_while_it_takes_and_returns_others(client):
    permits, request = client.semaphore("exports", 2), Request()
    request(permits.acquire)
    request.use([permits] * 12)
    assert request(permits.owned)


def test_a_reentrant_lock_knows_its_holder_when_the_object_that_acquired_is_gone(client, rows):
    request = Request()
    request(lambda: client.lock("order", reentrant=True).acquire())
    request.use(rows)
    assert request(client.lock("order", reentrant=True).acquire, False)


def test_a_request_that_has_released_never_reads_the_token_of_its_successor(client, rows):
    lock, request = client.lock("order"), Request()
    request.use([lock, *rows])
    Request()(lock.acquire)
    assert request(lambda: lock.token) == 0


def test_a_request_whose_acquire_has_failed_never_ends_the_with_of_another(client, rows):
    request = Request()
    with client.lock("order") as lock:
        assert not request(lock.acquire, False)
        request.use(rows)
        with pytest.raises(RejectedError, match=r"its acquire\(\) failed"):
            request(lock.release)


def test_a_chain_of_contexts_keeps_only_the_flows_that_a_lock_needs(client):
    shared, busy, request = client.lock("shared"), client.lock("busy"), Request()
    Request()(busy.acquire)
    for number in range(20):
        request.use([shared, client.lock(f"row/{number}")])
        assert not request(busy.acquire, False)
    gc.collect(1)
    request.use([shared])
    assert len(request(current_flows)) <= 4


@pytest.mark.parametrize("make", [lambda c: c.semaphore("exports", 3), lambda c: c.read_write_lock("prices").read])
def test_a_release_whose_context_is_gone_spares_a_with_and_other_threads(client, make):
    shared = make(client)
    with shared, ThreadPoolExecutor(1) as other:
        other.submit(shared.acquire).result(60)
        kept = tokens_of(shared)
        Request()(shared.acquire)
        Request()(shared.release)
        assert tokens_of(shared) == kept


def test_a_view_that_is_cancelled_while_it_waits_releases_its_own_permit(client):
    permits, first, second = client.semaphore("exports", 2), Request(), Request()
    first(permits.acquire)
    kept = tokens_of(permits)
    second(permits.acquire)

    async def view():
        async with ThreadSensitiveContext():  # As Django gives each request one thread.
            try:
                await sync_to_async(permits.acquire)(wait=60)
            finally:
                second(permits.release)  # The view's release waits behind its acquisition, which needs a permit.
                await sync_to_async(permits.release)()

    async def disconnect():
        request = asyncio.create_task(view())
        await asyncio.to_thread(eventually, lambda: len(permits.claims()) == 3)
        request.cancel()
        with pytest.raises(asyncio.CancelledError):
            await request

    contextvars.Context().run(asyncio.run, disconnect())
    assert tokens_of(permits) == kept


def test_a_generator_that_is_closed_inside_another_holder_releases_only_its_own_permit(client):
    permits, request = client.semaphore("exports", 2), Request()

    def export():
        with permits:
            yield

    request(permits.acquire)
    with mock.patch.object(permits, "acquire", return_value=True):
        request(next, generator := export())
    with permits:
        generator.close()
        assert tokens_of(permits) == [permits.token]


def test_the_lock_of_redis_py_knows_its_holder_after_other_locks_and_a_failed_attempt(client, rows):
    lock, request = RedisLock(redis.Redis(), "order", cluster=client), Request()
    request(lock.acquire)
    assert not request(lambda: lock.acquire(blocking=False))
    request.use(rows)
    assert request(lock.owned)
    request(lock.release)
    Request()(lock.acquire)
    request.use(rows)
    with pytest.raises(LockError):
        request(lambda: lock.fencing_token)


def test_the_lock_of_redis_py_remembers_a_with_that_several_others_have_overtaken(client):
    lock = RedisLock(redis.Redis(), "order", cluster=client, raise_on_release_error=False)
    with ExitStack() as stack:
        Request()(stack.enter_context, lock)
        client.kv.delete_prefix("lock/order/")
        Request().use([lock])
        Request()(lock.acquire)
        gc.collect(1)
        with pytest.raises(LockError):
            Request()(lambda: lock.fencing_token)
