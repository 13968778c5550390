"""The semaphore and the read-write lock."""

import pytest

from redpaxos import LockLostError, LockTimeoutError, RejectedError
from redpaxos.kv import Put
from tests.helpers.cluster import eventually


def names(claims):
    return [claim.holder for claim in claims]


def queued(threads, lock):
    """Let a thread acquire the lock, and return its future once its claim is in the queue."""
    before = len(lock.claims())
    future = threads.submit(lock.acquire)
    eventually(lambda: len(lock.claims()) > before)
    return future


def test_a_semaphore_admits_as_many_as_it_has_permits(cluster):
    ann, bob, eve = (cluster.semaphore("s", 2, holder=f"{name} 1") for name in ("ann", "bob", "eve"))
    assert (ann.permits, ann.acquire(0), eve.locked(), bob.acquire(0), eve.locked()) == (2, True, False, True, True)
    assert not eve.acquire(blocking=False)
    with pytest.raises(LockTimeoutError, match="semaphore 's'"), cluster.semaphore("s", 2, wait=0.01):
        pass
    assert names(eve.holders()) == ["ann 1", "bob 1"]
    assert 0 < ann.token < bob.token
    assert cluster.semaphore("s/other", 1).acquire(0)


@pytest.mark.parametrize("leaving", range(3))
def test_the_first_waiter_immediately_gets_the_permit_of_any_holder(cluster, threads, leaving):
    permits = [cluster.semaphore("s", 3, holder=str(number)) for number in range(5)]
    assert all(permit.acquire() for permit in permits[:3])
    first, second = queued(threads, permits[3]), queued(threads, permits[4])
    permits[leaving].release()
    # Without being woken, it would look again after ten seconds.
    assert first.result(8)
    assert names(permits[0].holders()) == [name for name in "0123" if name != str(leaving)]
    assert names(permits[0].claims())[-1] == "4"
    assert not second.done()


def test_callers_that_disagree_get_the_smallest_number_of_permits(cluster, threads):
    strict, generous = cluster.semaphore("s", 1, holder="strict"), cluster.semaphore("s", 5, holder="generous")
    with strict:
        assert not generous.acquire(0.01)
    with generous:
        waiting = queued(threads, strict)
        assert not cluster.semaphore("s", 5).acquire(0.01)
        assert names(strict.holders()) == ["generous"]
    assert waiting.result(20)


def test_a_permit_ends_with_its_holder(cluster, connect):
    other = connect()
    gone = other.semaphore("s", 1)
    assert gone.acquire()
    guard, lost = gone.guard, gone.lost
    other.close()
    with cluster.semaphore("s", 1, wait=20) as permit:
        assert lost.is_set()
        assert [cluster.kv.txn([one], [Put("a", b"")]).succeeded for one in (guard, permit.guard)] == [False, True]


def test_callers_that_share_a_semaphore_get_a_permit_each(cluster, threads):
    shared, inside, counts = cluster.semaphore("s", 3), set(), []

    def use(_):
        with shared:
            inside.add(token := shared.token)
            cluster.kv.put("a", "b")
            counts.append(len(inside))
            inside.remove(token)
        return token

    assert len(set(threads.map(use, range(40)))) == 40
    assert max(counts) <= 3
    assert shared.claims() == []


@pytest.mark.parametrize("permits", [0, -1, 1.5, "2", True, None])
def test_permits_are_a_whole_number_above_zero(cluster, permits):
    with pytest.raises(RejectedError, match="permits must be a whole number"):
        cluster.semaphore("s", permits)


def test_readers_share_and_a_writer_is_alone(cluster):
    ann, bob = (cluster.read_write_lock("rw", holder=name) for name in ("ann", "bob"))
    with ann.read, bob.read:
        assert names(ann.holders()) == names(bob.write.holders()) == ["ann", "bob"]
        assert not cluster.read_write_lock("rw").write.acquire(0.01)
    with ann.write:
        assert names(bob.holders()) == ["ann"]
        assert (bob.read.acquire(0.01), bob.write.acquire(0.01)) == (False, False)
    assert ann.holders() == []


def test_a_later_reader_does_not_pass_a_waiting_writer(cluster, threads):
    ann, bob, eve, joe = (cluster.read_write_lock("rw", holder=name) for name in ("ann", "bob", "eve", "joe"))
    with ann.read:
        writing, *reading = queued(threads, bob.write), queued(threads, eve.read), queued(threads, joe.read)
        assert names(ann.holders()) == ["ann"]
    assert writing.result(20)
    assert not any(future.done() for future in reading)
    bob.write.release()
    assert all(future.result(20) for future in reading)
    assert names(ann.holders()) == ["eve", "joe"]


def test_a_reader_that_lost_the_lock_is_notified(cluster):
    with pytest.raises(LockLostError, match="read lock 'rw'"), cluster.read_write_lock("rw").read:
        cluster.kv.delete_prefix("rwlock/rw/")
