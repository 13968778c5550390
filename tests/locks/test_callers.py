"""Which holding a caller gets, when several threads or tasks use one object."""

import asyncio
import inspect
import os
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import pytest

import redpaxos.asyncio
from redpaxos import LockLostError, NotDoneError, RejectedError
from redpaxos.client import Client
from redpaxos.transport.memory import MemoryTransport
from tests.integration.cluster import eventually


@pytest.fixture
def run(hub):
    """Return a function that runs a coroutine function with a client of a cluster without keys."""
    with Client(MemoryTransport(hub), "test") as client:
        client.kv.delete_prefix("")
        yield lambda body: asyncio.run(body(redpaxos.asyncio.Client(client)))


@pytest.mark.parametrize("part", ["token", "guard", "lost"])
def test_a_helper_of_a_caller_that_lost_the_lock_gets_nothing_of_the_next_holder(cluster, threads, part):
    lock = cluster.lock("job")
    lock.acquire()
    cluster.kv.delete_prefix("lock/job/")
    with ThreadPoolExecutor(1) as other:
        assert other.submit(lock.acquire).result(60)
        with pytest.raises(RejectedError, match="several callers have acquired"):
            threads.submit(getattr, lock, part).result(60)


def test_a_helper_sees_the_holder_that_is_left(cluster, threads):
    permits = cluster.semaphore("exports", 2)
    with permits:
        token = permits.token
        with permits:
            assert permits.token > token
        assert threads.submit(lambda: permits.token).result(60) == token


def test_one_caller_takes_permits_and_others_give_them_back(cluster, threads):
    permits = cluster.semaphore("exports", 4)
    assert [permits.acquire(blocking=False) for _ in range(5)] == [True] * 4 + [False]
    for released in [threads.submit(permits.release) for _ in range(4)]:
        released.result(60)
    assert permits.claims() == []


def test_a_caller_that_gave_up_frees_nothing_when_it_cleans_up(cluster, threads):
    with cluster.lock("job") as lock:
        assert not threads.submit(lock.acquire, 0).result(60)
        threads.submit(lock.release_nowait).result(60)
        assert lock.holds()


def test_callers_that_join_together_leave_no_member_behind(cluster, threads):
    party = cluster.party("workers", holder="me")
    for joined in [threads.submit(party.join) for _ in range(4)]:
        joined.result(60)
    party.leave()
    eventually(lambda: party.members() == [])


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_fork_cannot_enter_the_reentrant_lock_of_its_parent(hub):
    with Client(MemoryTransport(hub), "test") as client, client.lock("forked", reentrant=True) as lock:
        if (child := os.fork()) == 0:
            try:
                lock.acquire()
            except RejectedError:
                os._exit(0)
            finally:
                os._exit(1)
        assert os.waitpid(child, 0)[1] == 0


@pytest.mark.parametrize("reentrant", [False, True])
def test_a_task_owns_what_another_task_acquires_for_it(run, reentrant):
    async def body(cluster):
        lock = cluster.lock("job", reentrant=reentrant)
        assert inspect.iscoroutinefunction(lock.acquire)
        assert await asyncio.shield(lock.acquire())
        assert await asyncio.shield(lock.owned())
        await asyncio.shield(lock.release())
        assert await lock.claims() == []

    run(body)


def test_a_task_that_lost_its_lock_acquires_it_again_through_another_task(run):
    async def body(cluster):
        lock = cluster.lock("job")
        await lock.acquire()
        await cluster.kv.delete_prefix("lock/job/")
        assert await asyncio.shield(lock.acquire())
        assert await lock.holds()
        await lock.release()

    run(body)


def test_async_with_goes_through_acquire(run):
    async def body(cluster):
        with mock.patch.object(redpaxos.asyncio.Lock, "acquire", side_effect=NotDoneError("away")), pytest.raises(NotDoneError):
            async with cluster.lock("job"):
                pytest.fail("entered")

    run(body)


def test_on_lost_is_not_called_after_the_block_has_ended(run):
    async def body(cluster):
        on_lost = mock.Mock()
        with pytest.raises(LockLostError):
            async with cluster.lock("job", on_lost=on_lost):
                await cluster.kv.delete_prefix("lock/job/")
        await cluster.kv.put("later", "")
        on_lost.assert_not_called()

    run(body)


def test_a_leader_whose_work_is_cancelled_by_mistake_campaigns_again(run, caplog):
    async def body(cluster):
        terms = []

        async def work(term):
            terms.append(term)
            if len(terms) == 1:
                raise asyncio.CancelledError

        async with cluster.lead("indexer", work) as leader:
            assert await leader.wait(60)
        assert len(terms) == 2

    run(body)
    assert "the work was cancelled" in caplog.text


def test_a_program_may_patch_the_token(hub):
    with Client(MemoryTransport(hub), "test") as client, client.lock("patched") as lock:
        token = lock.token
        with mock.patch.object(lock, "token", token + 7):
            assert lock.token == token + 7
        assert lock.token == token


def test_importing_everything_replaces_no_lock_or_client_of_the_program():
    assert {"Lock", "Client"}.isdisjoint(redpaxos.__all__)
    assert redpaxos.Client is Client
