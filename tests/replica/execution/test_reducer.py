"""A truncated slot keeps only its entries, which read as before, and no replica executes what is left."""

import zlib

import pytest
from msgspec.structs import replace

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import Begin, Expired
from redpaxos.protocol.messages.replicas import SnapshotSaved
from redpaxos.protocol.messages.wire import AskChosen, Decided
from redpaxos.protocol.notes import decode_notes
from redpaxos.protocol.releases import REFUSED_VALUE_RELEASE
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.slots.batch import decode_batch, encode_batch
from redpaxos.protocol.slots.forms import Form, chosen_checksum, form_by_header
from redpaxos.protocol.slots.reading import chosen_slot, entries_from
from redpaxos.protocol.slots.rewriting import reduced
from redpaxos.protocol.slots.whole_slot import WholeSlot
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.store.records import Horizon, ReducedThrough, Truncated
from redpaxos.protocol.values import Append, Command, DigestRequest, Operations, Part, Trim, Upgrade
from redpaxos.replica.assembly import assemble_learner
from redpaxos.replica.execution.purge import PURGE
from redpaxos.replica.execution.reducer import Reducer
from redpaxos.replica.execution.replica import Replica
from tests.helpers.node_context import FIRST, context, empty_store, end_cycle, started

WASTE = b'"%b"' % (b"waste" * 40)
PUT = Operations(1, 1, 1, "kv", (WASTE,))
PLAIN = Command("", b'"plain"')


def event(name, version, *values):
    return Append(name, values, parts=(Part("seat", len(values), version),))


CONTESTED = (event("early", 5, WASTE, WASTE), event("a", 0, b"1", b"2"), event("late", 0, WASTE), event("b", 2, b"3"))


class Node:
    """A learner whose slot 0 is an upgrade, and whose later slots have these actions."""

    def __init__(self, *slots, release=RELEASE, **settings):
        self.store = empty_store()
        self.context = context("a1", settings=Settings(**settings))
        self.restart()
        for actions in [(Upgrade(release),), *slots]:
            self.execute(*actions)

    def restart(self):
        self.roles = assemble_learner(self.context, LOG, self.store)
        self.replica = self.roles.role(Replica)
        self.receive(Begin())

    def receive(self, message):
        effects = end_cycle(self.store, self.roles, self.roles.handle("p1", message))
        if PURGE in started(effects):
            self.receive(Expired(PURGE))
        return [send.message for send in effects.send]

    def execute(self, *actions):
        self.receive(Decided(FIRST, self.replica.next_slot, encode_batch(FIRST, actions, 5, 1000)))

    def truncate(self, end_slot):
        self.store.write([Truncated(LOG, end_slot)], sync=True)
        self.receive(SnapshotSaved(0, 0, 0))

    def learn_from(self, other):
        request = AskChosen(self.replica.next_slot, wants_numberings=self.replica.is_without_state)
        self.receive(other.receive(request)[0])

    def row(self, slot):
        return self.store.learned(LOG, slot, 0)[0]

    def entries(self, revision=1):
        return entries_from(LOG, revision, 1 << 20, self.store)


@pytest.mark.parametrize("page_bytes", [1, 10_000])
@pytest.mark.parametrize(
    "actions",
    [
        pytest.param(CONTESTED, id="refused"),
        pytest.param((Command("old", WASTE), PLAIN), id="id of an earlier slot"),
        pytest.param((Command("new", b"1"), Command("new", WASTE)), id="id of the same slot"),
        pytest.param((PUT, event("a", 0, b"1"), PUT), id="operations"),
        pytest.param((Command("new", b"1" * 3000), event("late", 9, WASTE)), id="small refusal"),
    ],
)
def test_a_truncated_slot_keeps_only_its_entries(actions, page_bytes):
    node = Node((Command("old", b"0"),), actions, (Command("late", b"4"),), page_bytes=page_bytes)
    entries, chosen = node.entries(), node.row(2)
    node.truncate(4)
    row = node.row(2)
    assert WASTE not in row.value
    assert node.entries() == entries
    assert WholeSlot(row).entries(decode_notes(row.notes).runs) == [entry for entry in entries if entry.stream]
    assert chosen_checksum(row.value, decode_batch(row.value)) == zlib.crc32(chosen.value)
    assert len(decode_batch(chosen_slot(row, node.store, ()).value).actions) == row.command_count
    assert reduced(row, node.store) is None


def test_a_slot_that_a_restart_may_replay_stays_whole():
    node = Node(CONTESTED, (PLAIN, PUT))
    node.truncate(2)
    assert [WASTE in node.row(slot).value for slot in (1, 2)] == [False, True]
    node.truncate(3)
    assert WASTE not in node.row(2).value


@pytest.mark.parametrize("actions", [(PLAIN,), (PLAIN, PLAIN), (Command("a", b"1" * 3000), DigestRequest(), PUT)])
def test_a_slot_is_not_rewritten_for_little_gain(actions):
    node = Node(actions)
    chosen = node.row(1)
    node.truncate(2)
    assert (node.row(1), node.store.reduced_end(LOG)) == (chosen, 2)


def test_nothing_is_dropped_unless_the_ids_account_for_every_entry():
    assert reduced(Node(CONTESTED).row(1), empty_store()) is None


def test_the_slots_of_an_old_log_are_reduced_too():
    node = Node(CONTESTED, release=REFUSED_VALUE_RELEASE - 1)
    node.truncate(2)
    node.receive(Expired(PURGE))
    assert WASTE not in node.row(1).value


def test_a_restart_does_not_read_the_log_again():
    node = Node(CONTESTED, (PUT,))
    node.truncate(3)
    assert Reducer(node.store, 1).next_records(Horizon(LOG)) == []


def test_a_reduced_slot_stays_reduced_when_it_is_partly_trimmed():
    node = Node(CONTESTED)
    kept = node.entries(3)
    node.truncate(2)
    node.execute(Trim(3, 1))
    assert form_by_header(node.row(1).value) is Form.REDUCED
    assert node.entries(3) == kept
    assert [entry.value for entry in node.replica.appender.find(CONTESTED[1])] == [b"1", b"2"]


def test_a_partly_trimmed_slot_is_left_to_the_trim():
    node = Node(CONTESTED, (Trim(3, 1),))
    trimmed = node.row(1)
    node.truncate(2)
    assert node.row(1) == trimmed


def test_a_replica_that_is_behind_takes_the_entries_of_a_reduced_slot_and_needs_a_snapshot():
    ahead, late = Node((PUT, *CONTESTED), (PLAIN,)), Node()
    ahead.truncate(2)
    late.learn_from(ahead)
    assert late.replica.next_slot == 1
    assert late.store.horizon(LOG).end_slot == 2, "a snapshot from just before the slot must not be used"
    late.restart()
    assert late.replica.is_without_state
    late.learn_from(ahead)
    assert late.store.truncated(LOG) == 2
    assert [late.store.revision_of(LOG, name) for name in ("early", "a", "late", "b")] == [None, 1, None, 3]
    assert late.store.last_version("seat") == 3
    ahead.execute(Command("a", b"0"), event("late", 3, b"4"))
    late.learn_from(ahead)
    assert late.entries() == ahead.entries()
    assert [entry.version for entry in late.entries()] == [1, 2, 3, 0, 4]


def test_only_the_slots_that_were_trimmed_before_the_start_are_repacked():
    store = Node((PLAIN,), (PLAIN,), (PLAIN,)).store
    horizon = Horizon(LOG, first_revision=2, purged_slot=2)
    store.write([horizon, Truncated(LOG, 3)], sync=True)
    reducer = Reducer(store, 1000)
    for expected in ([ReducedThrough(LOG, 2, repacks=True)], [ReducedThrough(LOG, 3)], []):
        assert reducer.next_records(replace(horizon, purged_slot=3)) == expected
        store.write(expected, sync=True)
