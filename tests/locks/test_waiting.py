"""Locks follow the conventions of threading and redis-py."""

import threading
import time

import pytest

from redpaxos import LockLostError, LockTimeoutError, NotDoneError, OutcomeUnknownError, RejectedError
from tests.helpers.cluster import eventually
from tests.helpers.logs import records_of
from tests.helpers.stopwatch import within


@pytest.mark.parametrize(
    "options", [{"wait": 0.05}, {"wait": 0}, {"blocking_timeout": 0.05}, {"blocking": False}], ids=str
)
def test_a_with_holds_the_lock_or_raises(cluster, options):
    with cluster.lock("job", **options) as held:
        with pytest.raises(LockTimeoutError, match="lock 'job' was not free") as raised, cluster.lock("job", **options):
            pytest.fail("two holders")
        assert isinstance(raised.value, NotDoneError)
        assert isinstance(raised.value, TimeoutError)
        assert not cluster.lock("job", **options).acquire()
        assert not cluster.lock("job").acquire(**options)
        eventually(lambda: len(held.claims()) == 1)


def test_a_caller_waits_for_the_time_that_it_specified(cluster):
    with cluster.lock("job"):
        started = time.monotonic()
        assert not cluster.lock("job").acquire(blocking_timeout=0.1)
        assert time.monotonic() - started >= 0.1


@pytest.mark.parametrize("call", [{"blocking": True}, {"wait": 60}], ids=str)
def test_the_arguments_of_acquire_replace_those_of_the_lock(cluster, threads, call):
    with cluster.lock("job") as held:
        waiting = threads.submit(cluster.lock("job", blocking=False).acquire, **call)
        eventually(lambda: len(held.claims()) == 2)
    assert waiting.result(60)


def test_locked_is_about_any_caller_and_owned_about_this_one(cluster, threads):
    lock, other = cluster.lock("job"), cluster.lock("job")
    assert (lock.locked(), lock.owned()) == (False, False)
    with lock:
        assert (lock.locked(), lock.owned(), other.locked(), other.owned()) == (True, True, True, False)
        assert not threads.submit(lock.owned).result(60)
        assert not lock.acquire(blocking=False)
    assert (lock.locked(), lock.owned()) == (False, False)


def test_callers_may_share_one_object(cluster, threads):
    lock, inside, tokens = cluster.lock("job"), threading.Lock(), []

    def work():
        for _ in range(5):
            with lock:
                assert inside.acquire(blocking=False)
                tokens.append(lock.token)
                inside.release()

    for done in [threads.submit(work) for _ in range(4)]:
        done.result(60)
    assert len(tokens) == 20
    assert tokens == sorted(set(tokens))


def test_a_caller_that_lost_a_shared_object_gets_nothing_of_the_next_holder(cluster, threads):
    lock = cluster.lock("job")
    lock.acquire()
    cluster.kv.delete_prefix("lock/job/")
    assert threads.submit(lock.acquire).result(60)
    assert not cluster.kv.txn([lock.guard], []).succeeded
    with pytest.raises(LockLostError):
        lock.release()
    assert lock.locked()


def test_another_caller_may_use_and_release_a_lock(cluster, threads):
    lock = cluster.lock("job")
    lock.acquire()
    assert threads.submit(lambda: lock.guard).result(60) == lock.guard
    threads.submit(lock.release).result(60)
    assert (lock.locked(), lock.token) == (False, 0)
    assert lock.acquire(0)


def test_a_timeout_without_a_wait_keeps_its_meaning_and_is_explained_once(cluster, caplog):
    lock = cluster.lock("job")
    for options in ({"wait": 9, "timeout": 60}, {"blocking": False, "timeout": 60}, {}):
        assert lock.acquire(**options)
        lock.release()
    assert records_of(caplog, "redpaxos.locks") == []
    for name in ("a", "b"):
        assert cluster.lock(name).acquire(timeout=60)
    (record,) = records_of(caplog, "redpaxos.locks")
    assert record.getMessage().endswith("not the wait for lock 'a': to give up, pass wait=60")


def test_a_reentrant_lock_is_held_until_the_outermost_release(cluster):
    lock = cluster.lock("job", reentrant=True)
    with lock:
        token = lock.token
        with lock, cluster.lock("job", reentrant=True) as inner:
            assert inner.token == token
            assert len(lock.claims()) == 1
        with pytest.raises(ZeroDivisionError), lock:
            raise ZeroDivisionError
        assert lock.owned()
    assert not lock.locked()
    with pytest.raises(RejectedError, match="not held"):
        lock.release()


def test_a_reentrant_lock_keeps_other_callers_out(cluster, connect, threads):
    with cluster.lock("job", reentrant=True) as lock:
        assert not threads.submit(lock.acquire, 0.05).result(60)
        assert not connect().lock("job", reentrant=True).acquire(0)
        with pytest.raises(RejectedError, match="not held by this caller"):
            threads.submit(lock.release).result(60)


def test_a_reentrant_lock_that_is_lost_cannot_be_entered_again(cluster):
    lock = cluster.lock("job", reentrant=True)
    lock.acquire()
    cluster.kv.delete_prefix("lock/job/")
    assert not lock.holds()
    for use in (lock.acquire, lock.release):
        with pytest.raises(LockLostError):
            use()
    assert lock.acquire()


def test_a_mistaken_argument_says_what_to_write(cluster):
    for make, reason in [
        (lambda: cluster.lock("job", wait=False), "write blocking=False"),
        (lambda: cluster.lock("job", wait=1, blocking_timeout=1), "pass one of them"),
        (lambda: cluster.lock("job", wait=-1), "wait must be a number of seconds"),
        (lambda: cluster.lock("job").acquire(blocking_timeout="1"), "blocking_timeout must be a number of seconds"),
        (lambda: cluster.lock("job", on_lost=1), "on_lost must be a function"),
        (lambda: cluster.lead("job", None), "work must be a"),
        (lambda: cluster.kv.put("a", 1), r"found 1: write str\(value\)"),
        (lambda: cluster.kv.put("a", {}), r"write json.dumps\(value\)"),
    ]:
        with pytest.raises(RejectedError, match=reason):
            make()


def test_acquire_takes_the_arguments_of_threading(cluster, threads):
    with cluster.lock("job") as held:
        assert not held.acquire(False)
        assert not cluster.lock("job").acquire(False)
        waiting = threads.submit(cluster.lock("job", wait=0).acquire, wait=None)
        eventually(lambda: len(held.claims()) == 2)
    assert waiting.result(60)
    assert cluster.lock("other", blocking=False, wait=None).acquire(True)


@pytest.mark.parametrize("recipe", ["barrier", "queue", "lock"])
def test_a_wait_ends_a_round_trip_after_its_limit_if_the_cluster_goes_down(connect, cable, monkeypatch, recipe):
    for module in ("locks.holding", "recipes.keys"):
        monkeypatch.setattr(f"redpaxos.{module}.ROUND_TRIP_SECONDS", 0.1)
    cluster = connect(cable, timeout=60)
    waits = {
        "barrier": cluster.barrier("b", 2).wait,
        "queue": cluster.queue("q").get,
        "lock": cluster.lock("job", wait=0.1).acquire,
    }
    cable.is_cut = True
    with within(5), pytest.raises((NotDoneError, OutcomeUnknownError)):
        waits[recipe](timeout=60 if recipe == "lock" else 0.1)
    cable.is_cut = False
