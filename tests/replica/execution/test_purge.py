"""A trimmed slot keeps only what deduplication needs, and lagging replicas still converge on the same log."""

import zlib

import pytest

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import Expired, Propose
from redpaxos.protocol.messages.log import ReadSlots, TrimLog
from redpaxos.protocol.messages.replicas import SnapshotSaved
from redpaxos.protocol.messages.wire import AskChosen, Decided, Outcome, Submit
from redpaxos.protocol.slots import rewriting
from redpaxos.protocol.slots.batch import decode_batch
from redpaxos.protocol.slots.forms import chosen_checksum, keeps_commands
from redpaxos.protocol.slots.placeholders import NO_DIGEST, trimmed_value, trimmed_values
from redpaxos.protocol.slots.reading import PAGE_ENTRY_COUNT, chosen_slot, entries_from
from redpaxos.protocol.slots.tombstones import revisions_in
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.store.records import ReducedThrough, Truncated
from redpaxos.protocol.values import Append, Command, Trim, Upgrade
from redpaxos.replica.execution.purge import PURGE, Purge
from tests.helpers.node_context import FIRST
from tests.replica.execution.stored_slots import number_from_store, rows
from tests.replica.requests.retention_node import Node, command, leading

PLAIN = Command("", b'"secret"')
VALUES = tuple(b'"secret %d"' % number for number in range(1000))
MANY = Append("", VALUES)


def log_of(*slots, **settings):
    """Return a leader whose slots from 2 on have these actions."""
    leader = leading(**settings)
    for actions in [(Upgrade(RELEASE),), *slots]:
        leader.receive(Propose(actions))
    return leader


def trim(leader, before=None, *, truncates=True):
    if truncates:
        leader.store.write([Truncated(LOG, leader.replica.next_slot)], sync=True)
    leader.receive(TrimLog(7, before or leader.replica.next_revision, False), "c")


def answer(leader, append):
    (outcome,) = (one for one in leader.receive(Submit((append,), 1, 1), "c") if isinstance(one, Outcome))
    return outcome.entries


def test_tombstones_name_the_revision_of_each_id():
    pair = Append("b", VALUES[:2], is_batch=True)
    leader = log_of((PLAIN,), (PLAIN, command("a"), command("a"), PLAIN, pair, command("c"), PLAIN), (PLAIN,))
    trim(leader)
    assert revisions_in(rows(leader)[3].value) == [(name, leader.store.revision_of(LOG, name)) for name in "abc"]


def test_trimmed_slots_without_ids_are_removed_except_the_last_which_has_the_next_revision():
    leader = log_of((PLAIN,), (command("a"),), (MANY,), (PLAIN,))
    trim(leader)
    assert list(rows(leader)) == [3, 5]
    assert b"secret" not in leader.stored()
    leader.restart()
    assert leader.replica.next_revision == 1004


def test_entries_without_ids_take_no_space_beside_ids_or_in_a_batch():
    leader = log_of((MANY, command("a"), Append("b", VALUES, is_batch=True), MANY), (PLAIN,))
    chosen = rows(leader)[2].value
    trim(leader)
    value = rows(leader)[2].value
    assert len(value) < 80
    assert chosen_checksum(value, decode_batch(value)) == zlib.crc32(chosen)
    assert [entry.revision for entry in answer(leader, command("a"))] == [1001]


@pytest.mark.parametrize("truncates", [False, True])
@pytest.mark.parametrize("count", [1, 2, 3, 5])
def test_a_retry_of_a_trimmed_batch_is_distinguished_from_any_other_batch(count, truncates):
    values = VALUES[:count]
    leader = log_of((PLAIN, Append("a", values, is_batch=True)), (PLAIN,))
    trim(leader, 3, truncates=False)
    trim(leader, truncates=truncates)
    assert keeps_commands(rows(leader)[2].value) != truncates
    entries = answer(leader, Append("a", values, is_batch=True))
    assert [(entry.revision, entry.value) for entry in entries] == list(enumerate(values, 2))
    assert entries[0].count == count
    others = [(*values[:place], b"0", *values[place + 1 :]) for place in range(count)]
    for other in [*others, (*values, b"0")]:
        found = tuple(entry.value for entry in answer(leader, Append("a", other, is_batch=True)))
        assert (len(found), found == other, all(found)) == (count, False, True)


def test_digests_from_a_backup_are_trimmed_to_themselves():
    kept = trimmed_values(VALUES)
    assert trimmed_values(tuple(map(trimmed_value, kept))) == kept


def test_the_next_trim_drops_the_values_of_a_refused_append_and_its_slot_is_not_sent_as_a_decision():
    leader = log_of((command("a"),), (Append("b", VALUES[:2], if_last_revision=9),))
    trim(leader, truncates=False)
    assert b"secret" not in leader.stored()
    (page,) = leader.receive(AskChosen(3), "a1")
    assert [numbering.is_trimmed for numbering in page.numberings] == [True, False]
    purged = chosen_slot(leader.store.learned(LOG, 3, 0)[0], leader.store, ())
    assert [action.value for action in decode_batch(purged.value).actions] == [NO_DIGEST, NO_DIGEST]


def test_compaction_resumes_after_a_restart_without_reading_the_tombstones_again(monkeypatch):
    leader = log_of(*((command(str(number)),) for number in range(200)), page_bytes=1000)
    trim(leader, 151)
    leader.receive(Propose((Trim(201, 1),)))
    assert [slot for slot, row in rows(leader).items() if keeps_commands(row.value)] == [201]
    fresh, read, learned = Purge(leader.context, leader.store, leader.replica), [], leader.store.learned
    monkeypatch.setattr(leader.store, "learned", lambda *asked: read.append(asked) or learned(*asked))
    assert [type(record) for record in fresh.handle("p1", Expired(PURGE)).persist] == [ReducedThrough]
    assert len(read) < 15


def test_tombstones_are_removed_when_their_ids_expire():
    leader = log_of((command("a"),), (command("b"), command("c")), (command("d"),), (PLAIN,))
    leader.store.write([Truncated(LOG, 6)], sync=True)
    leader.receive(Propose((Trim(6, 3),)))
    assert {slot: not keeps_commands(row.value) for slot, row in rows(leader).items()} == {3: False, 4: True, 5: False}
    assert b"secret" not in leader.stored()
    leader.receive(Propose((Trim(6, 5),)))
    assert [leader.store.revision_of(LOG, name) for name in "abcd"] == [None] * 4


def test_removed_entries_do_not_hold_back_the_first_id():
    leader = log_of((PLAIN,), (PLAIN,), (command("a"),), (PLAIN,), (PLAIN,))
    trim(leader)
    leader.wait()
    assert leader.replica.horizon.first_id_revision == 3


@pytest.mark.parametrize("first", [PLAIN, command("z")], ids=["removed", "compacted"])
def test_a_replica_that_is_behind_does_not_execute_what_is_left_and_gets_the_same_revisions(first):
    leader, late = log_of(page_bytes=1), Node()
    for _ in range(2):
        late.learn_from(leader)
    for actions in [(first,), (PLAIN, command("a"), PLAIN), (MANY,), (command("b"),)]:
        leader.receive(Propose(actions))
    chosen = {slot: row.value for slot, row in rows(leader).items()}
    trim(leader, 1005)
    late.learn_from(leader)
    assert late.replica.next_slot == 2
    assert not late.replica.resume_with(late.store)
    late.restart()
    assert late.replica.is_without_state
    next_slot = late.replica.next_slot
    late.receive(Decided(FIRST, next_slot, chosen[next_slot]))
    assert late.replica.next_slot == next_slot, "only a page says which revisions the gap had"
    while late.replica.next_slot < 4:
        late.learn_from(leader)
    assert late.store.truncated(LOG) == 4, "no snapshot from before a compacted slot may be used"
    for _ in range(2):
        late.learn_from(leader)
    number_from_store(late, command("a"), command("c"))
    assert late.read(1005) == [(1005, "b"), (1006, "c")]
    assert [late.store.revision_of(LOG, name) for name in "abc"] == [3, 1005, 1006]


def test_a_backup_reads_consecutive_revisions_across_removed_slots():
    leader = log_of((PLAIN,), (command("a"),), *[(MANY,)] * 11, (command("b"),))
    trim(leader, 11_003)
    entries = []
    while page := entries_from(LOG, len(entries) + 1, 1 << 20, leader.store):
        assert len(page) <= PAGE_ENTRY_COUNT
        entries += page
    assert [entry.revision for entry in entries] == list(range(1, 11_004))
    assert [(entry.revision, entry.id) for entry in entries if entry.id] == [(2, "a"), (11_003, "b")]


def test_a_page_of_tiny_entries_ends_at_a_count():
    leader = log_of(*[(Append("", (b"1",) * 1000),)] * 11)
    assert len(leader.read(1)) == PAGE_ENTRY_COUNT
    assert len(leader.receive(ReadSlots(1, 2), "c")[0].slots) == len(leader.receive(AskChosen(2), "a1")[0].values) == 10


@pytest.mark.parametrize("source", ["p1", "l1"])
def test_a_snapshot_report_starts_the_purge_only_after_a_truncation(source):
    leader = log_of((PLAIN,), (PLAIN,))
    trim(leader, truncates=False)
    purge = leader.roles.role(Purge)
    assert not purge.handle(source, SnapshotSaved(4, 0, 0)).timers
    leader.store.write([Truncated(LOG, 4)], sync=True)
    assert list(rows(leader)) == [2, 3]
    leader.receive(SnapshotSaved(4, 4, 4), source)
    assert list(rows(leader)) == [3]
    assert not purge.handle(source, SnapshotSaved(4, 4, 4)).timers
    assert not purge.handle("p2", SnapshotSaved(3, 0, 0)).timers


def test_a_truncation_repeats_no_work_on_a_partly_trimmed_slot(monkeypatch):
    leader = log_of((MANY,), *[(PLAIN,)] * 50)
    trim(leader, 500)
    leader.receive(Propose((PLAIN,)))
    leader.store.write([Truncated(LOG, leader.replica.next_slot)], sync=True)
    learned, slots = leader.store.learned, []

    def counting(*arguments):
        page = learned(*arguments)
        slots.extend(page)
        return page

    monkeypatch.setattr(leader.store, "learned", counting)
    monkeypatch.setattr(rewriting, "decode_stored", lambda *_: pytest.fail("the slot is rewritten again"))
    leader.receive(Expired(PURGE))
    assert 0 < len(slots) < 10
    monkeypatch.undo()
    trim(leader, 600)
    assert b'"secret 598"' not in leader.stored()
    assert b'"secret 599"' in leader.stored()
