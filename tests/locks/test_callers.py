"""Which acquisition a caller gets when several threads or tasks use one object."""

import asyncio
import inspect
import multiprocessing
import os
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from unittest import mock

import pytest

import redpaxos.asyncio
from redpaxos import LockLostError, NotDoneError, RejectedError
from redpaxos.client import Client
from redpaxos.node import Node, NodeConfig
from redpaxos.storage.memory import MemoryStorage
from redpaxos.transport.memory import MemoryHub, MemoryTransport
from tests.helpers.cluster import eventually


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


def test_one_caller_acquires_permits_and_others_release_them(cluster, threads):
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


def test_a_caller_that_gave_up_cannot_release_the_lock_of_another(cluster, threads):
    def fail_and_release():
        assert not lock.acquire(0)
        lock.release()

    with cluster.lock("job") as lock:
        with pytest.raises(RejectedError, match=r"its acquire\(\) failed"):
            threads.submit(fail_and_release).result(60)
        assert lock.holds()
    lock.acquire()
    with pytest.raises(RejectedError, match="release only what was acquired"):
        threads.submit(fail_and_release).result(60)
    assert lock.holds()
    lock.release()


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
        with (
            mock.patch.object(redpaxos.asyncio.Lock, "acquire", side_effect=NotDoneError("away")),
            pytest.raises(NotDoneError),
        ):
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


def test_a_decorated_function_holds_the_lock_during_each_call(hub):
    with Client(MemoryTransport(hub), "test") as client:
        lock = client.lock("decorated")

        @lock
        def work(number):
            return number, lock.owned()

        assert (work(1), work(number=2), work.__name__, lock.locked()) == ((1, True), (2, True), "work", False)
        with pytest.raises(RejectedError, match="returns before its work begins"):
            lock(asyncio.sleep)


def test_a_decorated_coroutine_function_holds_the_lock_during_each_call(run):
    async def body(cluster):
        lock = cluster.lock("decorated")

        @lock
        async def work():
            await asyncio.sleep(0)
            return lock.token

        assert len(set(await asyncio.gather(work(), work(), work())) - {0}) == 3
        assert not await lock.locked()
        with pytest.raises(RejectedError, match="can only decorate an `async def`"):
            lock(print)

    run(body)


def test_an_exit_stack_releases_its_own_permit_on_any_thread(hub, threads):
    with Client(MemoryTransport(hub), "test") as client, (permits := client.semaphore("stacked", 2)):
        token, stack = permits.token, ExitStack()
        threads.submit(stack.enter_context, permits).result(60)
        stack.close()
        assert [claim.token for claim in permits.holders()] == [token]


def test_an_exit_stack_that_is_emptied_and_dropped_keeps_the_lock(hub):
    with Client(MemoryTransport(hub), "test") as client:
        with ExitStack() as stack:
            lock = stack.enter_context(client.lock("kept"))
            stack.pop_all()
        assert lock.holds()


def test_a_waiter_that_is_closed_in_the_middle_of_a_holder_releases_nothing(run):
    async def body(cluster):
        lock, other = cluster.lock("job"), cluster.lock("job")
        await other.acquire()
        entering = lock.__aenter__()  # As a task does that is collected later.
        waiter = asyncio.create_task(queue_up_last(entering, other))
        async with lock:
            await waiter
            entering.close()
            assert await lock.holds()

    async def queue_up_last(coroutine, holder):
        while len(await holder.claims()) < 2:
            pass
        coroutine.send(None)
        await holder.release()

    run(body)


def test_a_task_whose_loop_is_always_late_gets_a_free_lock(run, monkeypatch):
    monkeypatch.setattr("redpaxos.locks.holding._PROMPT_SECONDS", 0)

    async def body(cluster):
        lock = cluster.lock("job")
        assert await asyncio.wait_for(lock.acquire(False), 20)
        assert await lock.holds()

    run(body)


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_child_of_multiprocessing_keeps_a_lock_for_its_thread_that_still_works():
    def work():
        hub = MemoryHub()
        Node(
            NodeConfig("n1", "test", ("n1",)), MemoryTransport(hub), lambda _: MemoryStorage(cluster="test", node="n1")
        ).start()
        lock = Client(MemoryTransport(hub), "test").lock("job")
        lock.acquire()

        def resume():
            threading.main_thread().join()
            os._exit(0 if lock.holds() else 1)

        threading.Thread(target=resume).start()

    child = multiprocessing.get_context("fork").Process(target=work)
    child.start()
    child.join(60)
    assert child.exitcode == 0


def test_a_with_calls_a_patched_acquire_and_release(hub):
    with (
        Client(MemoryTransport(hub), "test") as client,
        mock.patch.multiple(redpaxos.Lock, acquire=mock.DEFAULT, release=mock.DEFAULT) as put,
    ):
        with client.lock("patched"):
            put["release"].assert_not_called()
        put["release"].assert_called_once_with()


def test_a_test_can_patch_the_exit_of_a_with(run):
    async def body(cluster):
        with mock.patch.object(redpaxos.asyncio.Lock, "__aexit__") as end:
            async with cluster.lock("patched"):
                pass
        end.assert_awaited_once()

    run(body)
    with mock.patch.object(redpaxos.Lock, "__exit__", autospec=True) as end:
        assert callable(end)


def test_a_thread_of_the_program_may_have_any_name(hub):
    with Client(MemoryTransport(hub), "test") as client, ThreadPoolExecutor(1, "transport of orders") as pool:
        assert pool.submit(client.kv.get, "missing").result() is None
