"""A wipe truncates the log, and leaves in its rows only the values of the entries that can be read."""

import pytest

from redpaxos.protocol.disks import Disk
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import Wipe
from redpaxos.protocol.messages.replicas import SnapshotSaved
from redpaxos.protocol.messages.wire import Decided
from redpaxos.protocol.slots.batch import decode_batch, encode_batch
from redpaxos.protocol.slots.entries import entries_of
from redpaxos.protocol.slots.forms import Form, form_of, purge_mark
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.store.records import Purged, Truncated
from redpaxos.protocol.values import ERASED, Append, Command, Erase, Trim, Upgrade
from redpaxos.replica.execution.purge import Purge
from tests.helpers.node_context import FIRST
from tests.replica.execution.stored_slots import rows
from tests.replica.requests.retention_node import Node

SECRET = Command("id", b'"secret"')
KEPT = Command("", b'"kept"')


def log_of(*slots, **settings):
    """Return a learner whose slots from 1 on have these actions, followed by the empty slot that a wipe commits."""
    node = Node(**settings)
    for slot, actions in enumerate([(Upgrade(RELEASE),), *slots, (Erase(()),)]):
        node.receive(Decided(FIRST, slot, encode_batch(FIRST, actions, 5, 1000)))
    return node


def wipe(node, number=1, end_slot=None):
    request = Wipe(number, end_slot or node.replica.next_slot - 1)
    node.store.write([Truncated(LOG, request.end_slot)], sync=True)
    node.receive(request)
    return node.roles.role(Purge).wiper.has_finished(request)


def entries(node):
    return [(one.revision, one.id, one.value) for row in rows(node).values() for one in entries_of(row, node.store)]


@pytest.mark.parametrize("page_bytes", [1, 100_000])
def test_only_the_erased_values_and_their_duplicates_go(page_bytes):
    pair = Append("pair", (b'"secret"', b"2"), is_batch=True)
    node = log_of((KEPT, SECRET, SECRET), (SECRET, KEPT), (pair,), (KEPT,), (Erase((2, 4)),), page_bytes=page_bytes)
    expected = [(revision, name, ERASED if revision in (2, 4) else value) for revision, name, value in entries(node)]
    assert wipe(node)
    assert (entries(node), b"secret" in node.stored()) == (expected, False)
    assert [form_of(row.value) for row in rows(node).values()] == [Form.REDUCED] * 3 + [Form.CHOSEN]
    assert [purge_mark(decode_batch(rows(node)[slot].value)) for slot in (1, 3)] == [0, 0]
    stored = node.stored()
    assert wipe(node, number=2)
    assert node.stored() == stored


def test_the_next_pass_cleans_the_rows_that_have_come_back():
    slots = (SECRET,), (SECRET, KEPT), (Command("other", b'"secret"'),)
    node = log_of(*slots, (Trim(2, 1),), (Erase((3,)),))
    assert wipe(node)
    originals = [Purged(LOG, slot, encode_batch(FIRST, actions, 5, 1000)) for slot, actions in enumerate(slots, 1)]
    node.store.write(originals, sync=True)
    assert wipe(node)
    assert node.stored().count(b"secret") == 3, "a repeated request begins no pass"
    assert wipe(node, number=2)
    assert (b"secret" in node.stored(), b"kept" in node.stored()) == (False, True)


def test_a_partly_trimmed_slot_keeps_its_readable_entry():
    node = log_of((SECRET, KEPT, Command("", b'"secret"')), (Trim(2, 2),), (Erase((1, 3)),))
    assert wipe(node)
    assert entries(node)[-2:] == [(2, "", KEPT.value), (3, "", ERASED)]
    assert b"secret" not in node.stored()


def test_a_slot_that_may_still_be_executed_is_not_rewritten():
    node = log_of((KEPT,), (SECRET,), (Erase((2,)),))
    node.receive(Wipe(1, 4))
    assert not node.roles.role(Purge).wiper.has_finished(Wipe(1, 4))
    assert wipe(node, end_slot=2)
    assert form_of(rows(node)[2].value) is Form.CHOSEN


def test_a_replica_that_has_skipped_slots_may_lack_an_erasure_and_does_not_finish():
    assert not wipe(log_of((SECRET,)), end_slot=9)


def test_a_wipe_truncates_only_what_two_snapshots_cover_and_never_the_last_slot():
    node = log_of((SECRET,), (Erase((1,)),))
    assert not node.roles.handle("a1", Wipe(1, 4)).save
    parts = list(node.roles.handle("a1", Wipe(1, 3)).save)
    while not parts[-1].digest:
        parts += node.replica.snapshots.save_more().save
    for part in parts:
        node.store.snapshot_file.save(part)
    node.receive(Wipe(1, 3))
    assert node.store.truncated(LOG) == 0
    node.receive(SnapshotSaved(4, 0, 0, disk=Disk("a2")), "a2")
    node.receive(Wipe(1, 3))
    assert node.store.truncated(LOG) == 3
    assert node.receive(Wipe(1, 3)) == []
    node.context.time.milliseconds += 1000
    assert node.receive(Wipe(1, 3)) == [SnapshotSaved(4, 3, 3, disk=Disk("a1"))]
