"""Any damage to the snapshot is reported, and a new snapshot is saved."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from redpaxos.protocol.effects import NOTHING, Effects, StartTimer
from redpaxos.protocol.messages.local import Expired, SnapshotDamaged
from redpaxos.protocol.store.snapshot import Origin, SnapshotWriter
from redpaxos.replica.scrub.snapshot_check import CHECK_SNAPSHOT, NEXT_STEP, SnapshotCheck
from tests.helpers.node_context import started

SLOT = 5
_writer = SnapshotWriter(SLOT, iter([b"one", b"two"]), Origin("store", ()))
FIRST, SECOND, LAST = (_writer.next_part() for _ in range(3))


def check_of(parts, durable_slot=SLOT):
    store = SimpleNamespace(snapshot_file=SimpleNamespace(read_back=lambda: parts))
    saving = Effects(timers=(StartTimer("save", 0.0),))
    replica = SimpleNamespace(snapshots=SimpleNamespace(durable_slot=durable_slot), begin_saving=lambda: saving)
    return SnapshotCheck(store, replica)


def outcome(check):
    while (effects := check.handle("a1", Expired(CHECK_SNAPSHOT))) is NEXT_STEP:
        pass
    return effects


def test_each_check_reads_the_snapshot_again():
    parts = [FIRST, SECOND, LAST]
    check = check_of(parts)
    assert check.handle("a1", Expired("other")) is NOTHING
    assert outcome(check) is NOTHING
    parts.pop()
    assert outcome(check).send_local == (SnapshotDamaged(),)
    assert "check the disk" in str(SnapshotDamaged())


def test_a_replica_that_has_saved_no_snapshot_misses_none():
    assert outcome(check_of([], durable_slot=0)) is NOTHING


@pytest.mark.parametrize(
    "parts",
    [
        [],
        [FIRST, LAST],
        [FIRST, replace(SECOND, content=b"twp"), LAST],
        [FIRST, replace(SECOND, number=3), LAST],
        [FIRST, replace(SECOND, digest=b"x"), LAST],
        [replace(FIRST, slot=SLOT + 1), SECOND, LAST],
        [FIRST, SECOND, LAST, FIRST],
        [replace(part, slot=SLOT - 1) for part in (FIRST, SECOND, LAST)],
    ],
)
def test_a_damaged_snapshot_is_replaced_and_checked_again(parts):
    effects = outcome(check_of(parts))
    assert (effects.send_local, set(started(effects))) == ((SnapshotDamaged(),), {"save", CHECK_SNAPSHOT})
