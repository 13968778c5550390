"""A snapshot is used only if it is complete and undamaged."""

from dataclasses import dataclass

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from redpaxos.protocol.store.snapshot import (
    PART_BYTES,
    SnapshotCopier,
    SnapshotPart,
    SnapshotWriter,
    Verdict,
    check_snapshot,
    origin_of,
    split_into_parts,
)

ORIGIN = origin_of("store-1", ("kv", "votes"))
SEAL = msgspec.msgpack.encode(ORIGIN)


@dataclass
class SnapshotSaved:
    """A snapshot of slot 7 that tests may damage."""

    parts: list[SnapshotPart]

    def problem(self, end_slot: int = 7) -> str:
        """The problem that the check finds."""
        verdict = check_snapshot(self.parts, end_slot, ORIGIN)
        assert (verdict.slot == 0) == bool(verdict.problem)
        return verdict.problem


def saved(*contents: bytes) -> SnapshotSaved:
    """The parts that a writer returns."""
    saver = SnapshotWriter(7, iter(contents), ORIGIN)
    parts = []
    while not saver.is_done:
        parts.append(saver.next_part())
    return SnapshotSaved(parts)


def test_a_snapshot_has_numbered_parts_and_a_digest_in_the_last() -> None:
    parts = saved(b"a", b"bc").parts
    assert [(part.slot, part.number, part.content, bool(part.digest)) for part in parts] == [
        (7, 0, b"a", False),
        (7, 1, b"bc", False),
        (7, 2, SEAL, True),
    ]
    assert check_snapshot(parts, 7, ORIGIN) == Verdict(7, 3 + len(SEAL), origin=ORIGIN)
    assert check_snapshot(parts, 7, origin_of("store-1", ("votes", "kv"))).slot == 7, (
        "the order of the machines does not matter"
    )


def test_a_snapshot_has_the_same_size_when_written_and_when_checked() -> None:
    saver = SnapshotWriter(7, iter((b"a", b"bc")), ORIGIN)
    parts = [saver.next_part() for _ in range(3)]
    assert saver.saved_bytes == check_snapshot(parts, 7, ORIGIN).saved_bytes


def test_a_missing_snapshot_is_not_a_problem() -> None:
    assert check_snapshot([], 7, ORIGIN) == Verdict()


@pytest.mark.parametrize("position", [0, 1, 2])
def test_a_snapshot_with_a_missing_part_is_not_used(position: int) -> None:
    snapshot = saved(b"a", b"b")
    del snapshot.parts[position]
    assert "missing" in snapshot.problem() or "incomplete" in snapshot.problem()


def test_a_snapshot_with_parts_of_another_one_is_not_used() -> None:
    snapshot = saved(b"a", b"b")
    snapshot.parts[1] = SnapshotPart(6, 1, b"b")
    assert "part 1 of the snapshot is missing" in snapshot.problem()
    snapshot = saved(b"a")
    snapshot.parts.append(SnapshotPart(7, 2, b"b"))
    assert "part 2 of the snapshot is missing" in snapshot.problem()


@given(st.lists(st.binary(max_size=8), min_size=1, max_size=4), st.data())
def test_a_snapshot_with_a_changed_byte_is_not_used(contents: list[bytes], data: st.DataObject) -> None:
    snapshot = saved(*contents, b"x")
    number = data.draw(st.sampled_from([number for number, part in enumerate(snapshot.parts) if part.content]))
    part = snapshot.parts[number]
    place = data.draw(st.integers(0, len(part.content) - 1))
    changed = bytes(byte ^ (index == place) for index, byte in enumerate(part.content))
    snapshot.parts[number] = SnapshotPart(7, number, changed, part.digest)
    assert "digest" in snapshot.problem()


def test_a_snapshot_ahead_of_the_log_is_not_used() -> None:
    assert saved(b"a").problem(6) == "the snapshot is of slot 7, and the log ends at 6"


@pytest.mark.parametrize("machines", [("kv",), ("kv", "polls"), ()], ids=" ".join)
def test_a_snapshot_with_a_missing_machine_is_not_used(machines: tuple[str, ...]) -> None:
    verdict = check_snapshot(saved(b"a").parts, 7, origin_of("store-1", machines))
    assert (verdict.slot, verdict.lacks_machines) == (0, True)
    assert (
        "the snapshot contains the state machines kv, votes, this node has " + ", ".join(sorted(machines))
        in verdict.problem
    )


def test_a_machine_may_be_added_to_those_of_a_snapshot() -> None:
    assert check_snapshot(saved(b"a").parts, 7, origin_of("store-1", ("kv", "locks", "votes"))).slot == 7


def test_a_copied_snapshot_belongs_to_the_store_that_copied_it() -> None:
    copier = SnapshotCopier(7, "store-2")
    copied = [copier.take(part) for part in saved(b"a", b"b").parts]
    parts = [part for part in copied if part is not None]
    assert check_snapshot(parts, 7, origin_of("store-2", ORIGIN.machines)).slot == 7
    assert [part.content for part in parts[:-1]] == [b"a", b"b"]


def test_a_damaged_snapshot_is_not_copied() -> None:
    first, second, last = saved(b"a", b"b").parts
    copier = SnapshotCopier(7, "store-2")
    assert copier.take(first) is not None
    assert copier.take(replace(second, content=b"c")) is not None
    assert copier.take(last) is None


def test_a_snapshot_of_another_store_is_not_used() -> None:
    verdict = check_snapshot(saved(b"a").parts, 7, origin_of("store-2", ORIGIN.machines))
    assert verdict == Verdict(problem="the snapshot belongs to store store-1, this one is store-2")


def test_values_are_encoded_in_lists_of_about_a_parts_size() -> None:
    assert [len(part) for part in split_into_parts([b"x" * 10] * 3, [PART_BYTES // 2] * 3)] == [25, 13]
    assert list(split_into_parts([], [])) == []
