"""A holder learns that someone else has released its lock, and a deliberate handoff keeps working."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, nullcontext
from contextvars import Context, copy_context
from queue import SimpleQueue

import pytest

import redpaxos.asyncio
import redpaxos.redis.lock
from redpaxos import LockLostError, RejectedError
from redpaxos.client import Client
from redpaxos.transport.memory import MemoryTransport

KINDS = {
    "lock": lambda client, **options: client.lock("job", **options),
    "semaphore": lambda client, **options: client.semaphore("job", 2, **options),
    "read": lambda client, **options: client.read_write_lock("job", **options).read,
    "write": lambda client, **options: client.read_write_lock("job", **options).write,
}


@pytest.fixture(params=KINDS)
def make(request):
    return KINDS[request.param]


@pytest.fixture
def client(hub):
    with Client(MemoryTransport(hub), "test") as client:
        client.kv.delete_prefix("")
        yield client


@pytest.fixture
def callbacks(monkeypatch):
    """The started `on_lost` callbacks. The client starts them before it sends the unlock."""
    started = []
    monkeypatch.setattr("redpaxos.locks.holding._start", started.append)
    return started


@pytest.fixture
def frequent_checks(monkeypatch):
    monkeypatch.setattr("redpaxos.locks.holding._LAST_READ_SECONDS", 0.01)


def elsewhere(function, *arguments):
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(Context().run, function, *arguments).result(60)


def test_a_release_during_the_with_of_another_thread_is_a_loss(client, make):
    notified = threading.Event()
    lock = make(client, on_lost=notified.set)

    @lock
    def work():
        elsewhere(lock.release)
        assert lock.lost.is_set()
        assert elsewhere(lambda: bool(lock.lost))
        assert notified.wait(60)

    with pytest.raises(RejectedError, match="is not held"):
        work()
    with lock:
        assert not lock.lost.is_set()


def test_a_release_during_an_exit_stack_is_a_loss(client, make):
    stack = ExitStack()
    lock = stack.enter_context(make(client))
    elsewhere(lock.release)
    assert lock.lost.is_set()
    with pytest.raises(RejectedError, match="is not held"):
        stack.close()


@pytest.mark.parametrize("passes_stack", [False, True])
def test_a_handoff_out_of_an_exit_stack_is_no_loss(client, make, passes_stack):
    with ExitStack() as stack:
        lock = stack.enter_context(make(client))
        lost = lock.lost
        release = stack.pop_all().close if passes_stack else lock.release
        stack.pop_all()
    elsewhere(release)
    assert (lost.is_set(), lock.claims()) == (False, [])


def test_a_release_during_the_with_of_another_task_is_a_loss(client, make):
    async def main():
        notified = asyncio.Event()
        lock = make(redpaxos.asyncio.Client(client), on_lost=notified.set)

        async def release():
            await lock.release()

        async with lock:
            await asyncio.create_task(release())
            assert lock.lost.is_set()
            await asyncio.wait_for(notified.wait(), 60)

    with pytest.raises(RejectedError, match="is not held"):
        asyncio.run(main())


@pytest.mark.parametrize("read_at", ["before", "during", "after"])
def test_a_handoff_sets_no_event_and_calls_no_callback(client, make, callbacks, read_at):
    lock = make(client, on_lost=print)
    for _ in range(2):
        events = [lock.lost] if read_at == "before" else []
        lock.acquire()
        events += [lock.lost] if read_at == "during" else []
        assert not any(events)
        elsewhere(lock.release)
        events += [lock.lost] if read_at == "after" else []
        assert [event.is_set() for event in events] == [False]
        assert not elsewhere(lambda: bool(lock.lost))
    assert (callbacks, lock.claims()) == ([], [])


def test_a_loop_of_handoffs_gets_a_new_event_before_each_acquisition(client, make):
    lock = make(client)
    for _ in range(2):
        lost = lock.lost
        lock.acquire()
        assert (lost.is_set(), lock.lost.is_set()) == (False, False)
        elsewhere(lock.release)
        assert lock.lost is not lost
        assert not lost.is_set()


@pytest.mark.parametrize("is_entered", [False, True])
def test_a_program_that_acquires_and_releases_on_pool_threads_sees_no_loss(client, make, callbacks, is_entered):
    lock = make(client, on_lost=print)
    lost = lock.lost
    elsewhere(lock.__enter__ if is_entered else lock.acquire)
    assert lock.lost is lost
    elsewhere(lambda: lock.__exit__(None, None, None) if is_entered else lock.release())
    assert (lost.is_set(), lock.lost.is_set(), callbacks, lock.claims()) == (False, False, [], [])


def test_a_thread_with_the_context_of_the_holder_releases_on_its_behalf(client, make):
    lock = make(client)
    lock.acquire()
    lost = lock.lost
    elsewhere(copy_context().run, lock.release)
    assert (lost.is_set(), lock.lost.is_set(), lock.claims()) == (False, False, [])


def test_an_unconfirmed_handoff_does_not_wait_for_the_cluster(cable):
    with Client(cable, "test") as client:
        lock = client.lock("unconfirmed", confirm_release=False)
        lock.acquire()
        lost = lock.lost
        cable.is_cut = True
        elsewhere(lock.release)
        cable.is_cut = False
        assert not lost.is_set()


def test_a_rejected_release_notifies_nobody(client):
    with client.lock("job") as lock:
        with pytest.raises(RejectedError, match="timeout must be"):
            elsewhere(lambda: lock.release(timeout=-1))
        assert not lock.lost.is_set()


@pytest.mark.parametrize("is_noticed", [False, True])
def test_a_handoff_does_not_hide_an_earlier_loss(client, is_noticed):
    lock = client.lock("job")
    elsewhere(lock.acquire)
    client.kv.delete_prefix("")
    assert not (is_noticed and lock.holds())
    with pytest.raises(LockLostError):
        lock.release()
    assert lock.lost.is_set()


def test_deleting_the_key_from_another_client_is_a_loss(cluster, connect, make, frequent_checks):
    lock = make(cluster, ttl=600)
    lock.acquire()
    connect().kv.delete_prefix("")
    assert lock.lost.wait(60)


def test_a_leader_stops_when_a_drop_in_lock_releases_its_token(client, frequent_checks):
    terms = SimpleQueue()
    with client.lead("job", lambda term: (terms.put(term), term.stop.wait()), holder="ann", ttl=600):
        term = terms.get(timeout=60)
        redpaxos.redis.lock.Lock(None, "job", cluster=client).do_release("ann")
        assert term.stop.wait(60)


EXCLUSIVE = [KINDS["lock"], lambda client, **options: client.semaphore("job", 1, **options)]
each_exclusive = pytest.mark.parametrize("make", EXCLUSIVE, ids=["lock", "semaphore"])


@each_exclusive
@pytest.mark.parametrize("new_context", [Context, copy_context])
@pytest.mark.parametrize("has_helper", [False, True])
def test_a_release_after_a_failed_acquire_leaves_the_holder_its_lock(client, make, new_context, has_helper):
    lock = make(client)

    def careless():
        assert not lock.acquire(blocking=False)
        with pytest.raises(RejectedError, match=r"its acquire\(\) failed"):
            elsewhere(copy_context().run, lock.release) if has_helper else lock.release()

    lock.acquire()
    elsewhere(new_context().run, careless)
    assert (lock.holds(), lock.lost.is_set()) == (True, False)
    lock.release()


@each_exclusive
def test_a_release_after_a_cancelled_acquire_leaves_the_holder_its_lock(client, make):
    async def careless(lock):
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0):
                await lock.acquire()
        with pytest.raises(RejectedError, match=r"its acquire\(\) failed"):
            await lock.release()

    async def main():
        lock = make(redpaxos.asyncio.Client(client))
        await lock.acquire()
        await asyncio.create_task(careless(lock))
        return await lock.holds()

    assert asyncio.run(main())


def test_a_dispatcher_that_finds_no_free_permit_causes_no_loss_for_its_job(client):
    permits = client.semaphore("job", 1)
    permits.acquire()
    lost = permits.lost
    assert not permits.acquire(blocking=False)
    elsewhere(copy_context().run, permits.release)
    assert (lost.is_set(), permits.claims()) == (False, [])


@each_exclusive
@pytest.mark.parametrize("tries_first", [False, True])
def test_a_task_that_gets_a_lock_through_a_queue_releases_it_unless_its_acquire_failed(client, make, tries_first):
    async def work(jobs):
        lock = await jobs.get()
        assert not (tries_first and await lock.acquire(blocking=False))
        with pytest.raises(RejectedError) if tries_first else nullcontext():
            await lock.release()

    async def main():
        jobs = asyncio.Queue()
        worker = asyncio.create_task(work(jobs))
        lock = make(redpaxos.asyncio.Client(client))
        await lock.acquire()
        lost = lock.lost
        jobs.put_nowait(lock)
        await worker
        return lost.is_set(), await lock.holds()

    assert asyncio.run(main()) == (False, tries_first)


def at_depth(depth, function):
    return at_depth(depth - 1, function) if depth else function()


@pytest.mark.parametrize("depth", [0, 9])
def test_an_entered_lock_is_lost_at_any_depth_of_the_call(client, make, callbacks, depth):
    lock = make(client, on_lost=print)
    lost = at_depth(depth, lock.__enter__).lost
    elsewhere(lock.release)
    assert (lost.is_set(), callbacks) == (True, [])


@pytest.mark.parametrize("is_exit", [False, True])
def test_an_entered_asyncio_lock_is_lost_unless_the_other_task_exits_it(client, make, is_exit):
    async def end(lock):
        await (lock.__aexit__(None, None, None) if is_exit else lock.release())

    async def main():
        lock = await make(redpaxos.asyncio.Client(client)).__aenter__()
        lost = lock.lost
        await asyncio.create_task(end(lock), context=Context())
        return lost.is_set()

    assert asyncio.run(main()) != is_exit


@pytest.mark.parametrize("error", [(None, None, None), (KeyError, KeyError(), None)], ids=["return", "raise"])
def test_an_exit_on_another_thread_is_no_loss_and_hides_none_of_another_permit(client, error):
    permits = client.semaphore("job", 2)
    events = [elsewhere(lambda: permits.__enter__().lost) for _ in range(2)]
    elsewhere(permits.__exit__, *error)
    elsewhere(permits.release)
    events.append(permits.__enter__().lost)
    elsewhere(permits.__exit__, *error)
    assert [event.is_set() for event in events] == [False, True, False]


@each_exclusive
def test_the_late_exit_of_a_former_holder_is_a_loss_for_its_successor(client, make):
    lock = make(client).__enter__()
    elsewhere(lock.release)
    lost = elsewhere(lambda: lock.__enter__().lost)
    lock.__exit__(None, None, None)
    assert (lost.is_set(), lock.claims()) == (True, [])


@each_exclusive
def test_a_thread_that_has_once_lost_the_lock_can_later_exit_it_for_another(client, make):
    lock = make(client).__enter__()
    elsewhere(lock.release)
    lock.__exit__(KeyError, KeyError(), None)
    lost = elsewhere(lambda: lock.__enter__().lost)
    lock.__exit__(None, None, None)
    assert (lost.is_set(), lock.claims()) == (False, [])
