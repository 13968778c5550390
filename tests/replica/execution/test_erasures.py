"""The bitmap of erased revisions behaves like a set, survives a snapshot, and detects a flipped bit."""

import random

import pytest
from msgspec.structs import replace

from redpaxos.protocol.errors import DamagedStateError
from redpaxos.protocol.messages.local import Erased
from redpaxos.protocol.values import Batch, Erase, Upgrade
from redpaxos.replica.execution.erasures import Erasures
from redpaxos.replica.execution.executor import Executor
from tests.helpers.node_context import FIRST
from tests.replica.execution.execution import new_executor


def executed(*actions):
    executor = new_executor({})
    for slot, action in enumerate(actions):
        executor.execute(slot, Batch(FIRST, (action,)))
    return executor


def test_the_bitmap_equals_a_set_before_and_after_a_snapshot():
    choose = random.Random(0)
    batches = [(1, 1, 4095, 4096, 2**60), *(tuple(choose.sample(range(1, 20_000), 500)) for _ in range(5))]
    wanted = sorted(set().union(*batches))
    original = executed(*map(Erase, batches))
    copy = Executor({})
    copy.restore(original.snapshot(5))
    for erasures in (original.erasures, copy.erasures):
        assert list(erasures.revisions()) == wanted
        assert [revision for revision in [None, *range(30_000)] if revision in erasures] == wanted[:-1]
        assert (erasures.count, erasures.last_revision(), erasures.end_slot) == (len(wanted), 2**60, 6)
        assert (erasures.digest, len(list(erasures.verify()))) == (original.erasures.digest, 6)


def test_a_snapshot_and_a_check_ignore_later_erasures():
    erasures = executed(Erase((1,))).erasures
    parts, sizes = erasures.snapshot(), erasures.verify()
    erasures.add((2, 9000), 1)
    copy = Erasures()
    copy.restore(parts)
    assert (list(copy.revisions()), copy.end_slot, len(list(sizes))) == ([1], 1, 1)


def test_an_erasure_without_new_revisions_makes_no_replica_wait():
    assert executed(Erase((1,)), Erase((1,)), Erase(()), Upgrade(1)).erasures.end_slot == 1
    empty = executed(Erase(())).erasures
    assert (empty.end_slot, empty.last_revision(), list(empty.snapshot())) == (0, 0, [])


def test_the_digest_tells_repeated_erasures_of_different_revisions_apart():
    assert len({executed(Erase(own), Erase(own)).digest for own in [(), (1,), (2,), (4097,)]}) == 4


@pytest.mark.parametrize(
    "use",
    [
        lambda executor: 2 in executor.erasures,
        lambda executor: next(executor.erasures.revisions()),
        lambda executor: executor.erasures.add((5,), 1),
        lambda executor: list(executor.verify()),
        lambda executor: list(executor.snapshot(0)),
    ],
)
def test_every_use_detects_a_flipped_bit(use):
    executor = executed(Erase((1,)))
    chunks = executor.erasures._chunks  # noqa: SLF001
    chunks[0] = replace(chunks[0], bits=b"\x06" + chunks[0].bits[1:])
    with pytest.raises(DamagedStateError):
        use(executor)


def test_a_lost_or_renumbered_chunk_is_detected():
    erasures = executed(Erase((1,))).erasures
    chunk = erasures._chunks.pop(0)  # noqa: SLF001
    with pytest.raises(DamagedStateError):
        list(erasures.verify())
    erasures._chunks[1] = chunk  # noqa: SLF001
    with pytest.raises(DamagedStateError):
        list(erasures.revisions())


def test_the_log_line_of_an_erasure_is_short():
    texts = [str(Erased(tuple(range(1, end)))).removeprefix("erases ") for end in (1, 2, 3, 100)]
    assert texts == ["nothing", "revision 1", "revisions 1, 2", "99 revisions between 1 and 99"]
