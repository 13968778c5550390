"""A handoff that did not call `on_lost` in 0.9.0 does not call it now."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from contextvars import Context, copy_context

import pytest

QUIET_SECONDS = 0.1


def test_a_lock_may_be_handed_to_a_thread_that_once_failed_to_acquire_it(redpaxos_cluster):
    called = threading.Event()
    lock = redpaxos_cluster.lock("report", on_lost=called.set)
    assert lock.acquire()
    with ThreadPoolExecutor(1) as pool:
        assert not pool.submit(lock.acquire, wait=0).result()
        pool.submit(lock.release).result()
    assert lock.lost.is_set()
    assert not called.wait(QUIET_SECONDS)


def test_the_handoff_of_one_of_several_permits_to_such_a_thread_is_no_loss(redpaxos_cluster):
    permits = redpaxos_cluster.semaphore("reports", 2)
    events = []
    for _ in range(2):
        assert permits.acquire()
        events.append(permits.lost)
    with ThreadPoolExecutor(1) as pool:
        assert not pool.submit(permits.acquire, wait=0).result()
        pool.submit(permits.release).result()
    assert [event.is_set() for event in events] == [False, False]


def test_a_wrapper_may_end_its_with_by_a_release_on_another_thread(redpaxos_cluster):
    called = threading.Event()
    lock = redpaxos_cluster.lock("report", on_lost=called.set)

    class Wrapper:
        def __enter__(self):
            lock.__enter__()

        def __exit__(self, *error):
            pool.submit(lock.release).result()

    with ThreadPoolExecutor(1) as pool, Wrapper():
        assert lock.holds()
    assert not called.wait(QUIET_SECONDS)


@pytest.mark.parametrize(("new_context", "is_lost"), [(Context, True), (copy_context, False)])
def test_a_job_may_release_a_lock_before_its_dispatcher_empties_an_exit_stack(redpaxos_cluster, new_context, is_lost):
    called = threading.Event()
    lock = redpaxos_cluster.lock("report", on_lost=called.set)
    with ThreadPoolExecutor(1) as pool, ExitStack() as stack:
        lost = stack.enter_context(lock).lost
        pool.submit(new_context().run, lock.release).result()
        stack.pop_all()
    assert lost.is_set() == is_lost
    assert not called.wait(QUIET_SECONDS)
