"""The last version of a stream and the last time outlive their entries, also on a new node and in a repair."""

import pytest
from msgspec.structs import replace

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import Chosen
from redpaxos.protocol.messages.repair import AskCopy
from redpaxos.protocol.messages.wire import Decided
from redpaxos.protocol.notes import decode_notes
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.slots.forms import Form, form_of
from redpaxos.protocol.store.damage import Damage
from redpaxos.protocol.store.records import Horizon, Truncated
from redpaxos.protocol.values import Append, Batch, Command, Trim
from redpaxos.replica.execution.digests import Digests
from redpaxos.replica.scrub.repair import Repair
from redpaxos.replica.scrub.replies import send_learned
from tests.helpers.node_context import FIRST, keep
from tests.replica.execution.stored_slots import number_from_store, rows
from tests.replica.requests.retention_node import Node
from tests.replica.requests.stream_leader import NOON, StreamLeader, entries_of, places, to

PLAIN = Command("", b"0")


def trim_all(leader, *, ids=True):
    end = leader.replica.next_revision
    leader.store.write([Truncated(LOG, leader.replica.next_slot)], sync=True)
    leader.write(Trim(end, end if ids else 1))


def heads(node):
    """Return the last version of each stored run."""
    return [(run.stream, run.last_version) for row in rows(node).values() for run in decode_notes(row.notes).runs]


def catch_up(node, leader):
    while node.replica.next_slot < leader.replica.next_slot:
        node.learn_from(leader)
        if not node.replica.is_without_state and node.store.truncated(LOG):
            node.restart()


@pytest.mark.parametrize("ids", [False, True])
def test_only_the_last_versions_stay_and_a_stub_goes_when_its_streams_resume(ids):
    leader = StreamLeader()
    for actions in [(to("a", 1),), (to("a", 2, 3), to("b", 1)), (to("c", 1),), (PLAIN,)]:
        leader.write(*actions)
    trim_all(leader, ids=ids)
    assert heads(leader) == [("a", 3), ("b", 1), ("c", 1)]
    for actions in [(to("a", 4, if_version=3),), (to("c", 2),), (PLAIN,)]:
        leader.write(*actions)
    trim_all(leader, ids=ids)
    assert heads(leader) == [("b", 1), ("a", 4), ("c", 2)]
    assert len(rows(leader)) == 4


def test_stubs_do_not_pile_up_while_one_stream_is_written_and_trimmed_forever():
    leader = StreamLeader(page_bytes=200)
    for number in range(8):
        leader.write(to(f"idle {number}", 1))
    for number in range(100):
        leader.write(to("busy", number, id=str(number)))
        trim_all(leader)
    assert all(form_of(row.value) is Form.STUB for row in rows(leader).values())
    assert len(rows(leader)) < 20


def test_a_retry_of_a_trimmed_append_still_gets_its_versions_and_time():
    leader = StreamLeader()
    request = {"id": "x", "stream": "a", "values": [1, 2]}
    (answer,) = leader.publish(request)
    leader.write(to("a", 3))
    trim_all(leader, ids=False)
    assert leader.publish(request) == [answer | {"repeated": True}]


@pytest.mark.parametrize("last", [PLAIN, to("c", 1)])
def test_a_new_node_continues_the_versions_and_the_time_of_a_log_without_entries(last):
    leader, new = StreamLeader(page_bytes=1), Node()
    for actions in [(to("a", 1, id="1"),), (to("a", 2, id="2"), to("b", 1, id="3"))]:
        leader.write(*actions)
    leader.context.time.unix_milliseconds = NOON - 1000
    leader.write(last)
    trim_all(leader)
    catch_up(new, leader)
    new.restart()
    actions = to("a", 0, if_version=0, id="4"), to("a", 3, id="5"), to("b", 2, if_version=1, id="6")
    number_from_store(new, *actions, time=NOON - 5000)
    assert [(entry.stream, entry.version, entry.time) for entry in entries_of(new, 5)] == [
        ("a", 3, NOON),
        ("b", 2, NOON),
    ]


def next_time_on(node, clock):
    """Return the time that the node gives to an entry from a leader with this clock."""
    revision = node.replica.next_revision
    number_from_store(node, PLAIN, time=clock)
    (entry,) = entries_of(node, revision)
    return entry.time


def test_a_new_node_continues_the_time_of_restored_entries_and_not_the_time_of_their_restore():
    leader, new = StreamLeader(page_bytes=1), Node()
    leader.write(Append("", (b"0",), time=0))
    leader.write(replace(to("a", 1), time=NOON - 9000), replace(to("b", 1), time=NOON - 8000))
    trim_all(leader)
    catch_up(new, leader)
    new.restart()
    assert next_time_on(new, NOON - 5000) == NOON - 5000


def test_a_new_node_continues_the_time_of_a_slot_whose_ids_its_peer_has_dropped(monkeypatch):
    leader, new = StreamLeader(page_bytes=1), Node()
    leader.store.write([Truncated(LOG, leader.replica.next_slot)], sync=True)
    leader.write(to("a", 1, id="1"), to("a", 1, if_version=0, id="refused"))
    leader.write(Trim(2, 2))
    monkeypatch.setattr(leader.store, "revision_of", lambda *_: 0)
    catch_up(new, leader)
    new.restart()
    assert next_time_on(new, NOON - 5000) == NOON


def test_a_new_node_derives_no_version_before_it_has_passed_the_slot_that_superseded_a_removed_one():
    leader, new = StreamLeader(page_bytes=1), Node()
    for actions in [(to("a", 1),), (PLAIN,), (to("a", 2),)]:
        leader.write(*actions)
    last = rows(leader)[3]
    leader.store.write([Truncated(LOG, 2)], sync=True)
    leader.write(Trim(2, 1))
    while new.replica.next_slot < last.slot:
        new.learn_from(leader)
        if not new.replica.is_without_state and new.store.truncated(LOG):
            new.restart()
    new.receive(Decided(FIRST, last.slot, last.value))
    catch_up(new, leader)
    assert places(new, 2) == [("", 0), ("a", 2)]


def test_the_log_hash_covers_the_notes():
    leader = StreamLeader()
    leader.write(to("a", 1))
    (row,) = rows(leader).values()
    hashes = set()
    for notes in (row.notes, row.notes.replace(b"\xa1a\x01", b"\xa1a\x02")):
        digests = Digests({}, {})
        digests.of_log = 0
        digests.add_slot(replace(row, notes=notes), Batch(FIRST, ()))
        hashes.add(digests.of_log)
    assert len(hashes) == 2


def repair(node, peer, slot):
    """Damage a slot, offer the peer's copy, and return whether the node has written anything."""
    damage = Damage("learned", LOG, slot)
    node.store.flip_bit(damage)
    role = Repair(peer.context, node.store)
    role.add(damage)
    role.expired()
    (answer,) = send_learned("a1", AskCopy(LOG, slot), peer.store).send
    return bool(keep(node.store, role.take("p1", answer.message)).persist)


def test_a_repair_restores_the_notes():
    leader, node = StreamLeader(), Node()
    leader.write(to("a", 1, 2))
    catch_up(node, leader)
    assert repair(node, leader, 1)
    assert places(node) == [("a", 1), ("a", 2)]


@pytest.mark.parametrize("first", [(to("a", 1),), (to("a", 1), to("b", 1))], ids=["removed", "stub"])
def test_a_repair_drops_a_last_version_only_when_this_log_has_the_next_one(first):
    leader, node = StreamLeader(), Node()
    leader.write(*first)
    catch_up(node, leader)
    end = leader.replica.next_revision
    leader.write(to("a", 2))
    later = rows(leader)[2]
    leader.store.write([Truncated(LOG, 2)], sync=True)
    leader.write(Trim(end, 1))
    node.store.write([Truncated(LOG, 2), Horizon(LOG, first_revision=end)], sync=True)
    assert not repair(node, leader, 1)
    for slot, value in ((2, later.value), (3, encode_batch(FIRST, ()))):
        keep(node.store, node.replica.handle("p1", Chosen(slot, FIRST, value)))
    assert repair(node, leader, 1)
    assert heads(node) == heads(leader)
    assert node.store.horizon(LOG).end_slot == 4
