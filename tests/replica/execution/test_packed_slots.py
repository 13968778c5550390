"""A packed slot has the effects of an unpacked one, and stays packed while it has readable entries."""

import random

import pytest
from msgspec.structs import replace

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import Chosen, Executed, Wipe
from redpaxos.protocol.messages.repair import AskCopy
from redpaxos.protocol.messages.wire import Decided, Heartbeat
from redpaxos.protocol.slots.batch import decode_batch, encode_batch
from redpaxos.protocol.slots.entries import entries_of
from redpaxos.protocol.slots.forms import Form, form_of
from redpaxos.protocol.slots.packs import Packs, is_packed, pack
from redpaxos.protocol.slots.reading import entry_at
from redpaxos.protocol.slots.rewriting import reduced
from redpaxos.protocol.store.damage import Damage, DamagedValueError
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.store.records import Learned, Truncated
from redpaxos.protocol.values import ERASED, Append, Batch, Command, DigestRequest, Erase, Part, Trim, Upgrade
from redpaxos.replica.assembly import assemble_proposer
from redpaxos.replica.execution.appender import Appender
from redpaxos.replica.execution.replica import Replica
from redpaxos.replica.requests.byte_limit import ByteLimit
from redpaxos.replica.scrub.repair import Repair
from redpaxos.replica.scrub.replies import send_learned
from tests.helpers.node_context import FIRST, context, empty_store, end_cycle, keep
from tests.helpers.packs import order, orders
from tests.replica.execution.stored_slots import rows
from tests.replica.requests.append_leader import Leader
from tests.replica.requests.retention_node import Node


def packed(*actions):
    return pack(Batch(FIRST, actions, 5, 1000))


def plain(*actions):
    return encode_batch(FIRST, actions, 5, 1000)


def learner(*values, **settings):
    node = Node(**settings)
    for slot, value in enumerate([plain(Upgrade(RELEASE)), *values]):
        node.receive(Decided(FIRST, slot, value))
    return node


def random_commands(rng, first_number):
    """Return a chain of commands. A few have a used id, several values, or a condition that may fail."""
    commands = []
    for number in range(first_number, first_number + rng.randint(1, 6)):
        stream = rng.choice(("a", "b"))
        append = Append(f"id{number}", (order(number),), after=rng.choice(("", f"id{number - 1}")))
        usual = [Command(append.id, order(number)), append, replace(append, parts=(Part(stream, 1),))]
        rare = [
            Command(f"id{rng.randrange(number + 1)}", b"1"),
            Command("", b"2"),
            Append("", (b"3", b"4"), if_last_revision=rng.randrange(9)),
            replace(append, values=(b"5", b"6"), parts=(Part("a", 1), Part("b", 1))),
            replace(append, is_batch=True),
            replace(append, after="unknown"),
            replace(append, if_last_revision=rng.randrange(9)),
            replace(append, parts=(Part(stream, 1, rng.randrange(3)),)),
            replace(append, parts=(Part(stream, 1, None, 50),)),
            replace(append, time=2000),
        ]
        commands.append(rng.choice(rare if rng.random() < 0.15 else usual))
    return commands


def effects_of(seed, encode):
    """Execute random slots, and return all that the replica reports, stores and finds."""
    rng, store = random.Random(seed), empty_store()
    replica = Replica(LOG, store)
    seen, number = [], 0
    for slot in range(8):
        commands = random_commands(rng, number)
        number += len(commands)
        effects = replica.handle("p1", Chosen(slot, FIRST, encode(*commands)))
        seen += [
            replace(each, entries=tuple(each.entries)) if isinstance(each, Executed) else each
            for each in effects.send_local
        ]
        seen += [replace(record, value=decode_batch(record.value)) for record in effects.persist]
        seen += map(replica.appender.find, commands)
        keep(store, effects)
        replica.flush()
        seen += map(replica.appender.find, commands)
    return seen + [tuple(entries_of(row, store)) for row in store.learned(LOG, 0, 1 << 20)]


@pytest.mark.parametrize("seed", range(60))
def test_neither_packing_nor_the_shortcut_for_bursts_changes_what_a_slot_does(seed, monkeypatch):
    results = effects_of(seed, packed), effects_of(seed, plain)
    monkeypatch.setattr(Appender, "_streams_if_all_succeed", lambda *_: None)
    assert results == (effects_of(seed, plain),) * 2


def test_a_follower_decompresses_nothing_even_to_measure_its_retention(monkeypatch):
    monkeypatch.setattr(Packs, "_pack_at", lambda *_: pytest.fail("a pack was decompressed"))
    node = Node(assemble_proposer, "p2", retention_bytes=1000)
    node.receive(Heartbeat(FIRST, 0))
    lists = Append("list", (b"1", b"2"))
    for slot, value in enumerate([plain(Upgrade(RELEASE)), packed(*orders(50)), packed(*orders(60), lists)]):
        node.receive(Decided(FIRST, slot, value))
    assert node.replica.next_revision == 63


def test_retention_counts_the_unpacked_size_of_each_value():
    node = learner(packed(*orders(10)))
    limit = ByteLimit(3 * len(order(0)), node.store, old_end=11)
    limit.measure(1)
    assert limit.first_kept == 8


def test_entries_that_are_not_written_yet_keep_their_packs():
    store = empty_store()
    replica = Replica(LOG, store)
    keep(store, replica.handle("p1", Chosen(0, FIRST, packed(*orders(2)))))
    later = Command("later", b"1")
    effects = replica.handle("p1", Chosen(1, FIRST, packed(later)))
    replica.flush()
    assert [replica.appender.find(each)[0].value for each in (*orders(2), later)] == [order(0), order(1), b"1"]
    keep(store, effects)
    replica.flush()
    assert not replica.appender.packs


@pytest.mark.parametrize(("release", "is_expected"), [(RELEASE - 1, False), (RELEASE, True)])
def test_a_leader_packs_a_burst_once_every_node_can_read_it(release, is_expected):
    leader = Leader(release)
    leader.publish(*({"id": f"id{number}", "value": order(number).decode()} for number in range(100)))
    while leader.replica.backlog:
        effects = end_cycle(leader.store, leader.roles, leader.roles.work())
    assert [is_packed(row.value) for row in rows(leader).values()] == [is_expected]
    assert sorted((each.json_channel, 1 + len(each.more)) for each in effects.announce) == [
        ("chosen", 100),
        ("reply:me", 100),
    ]
    assert all(b"order 0 " in each.payload for each in effects.announce)


def test_a_trim_and_an_erasure_leave_the_slot_packed_and_without_their_values():
    node = learner(packed(*orders(100)), plain(Trim(11, 1)), plain(Erase((50,))), plain(Erase(())))
    assert (form_of(rows(node)[1].value), is_packed(rows(node)[1].value)) == (Form.PURGED, True)
    assert [order(number) in node.stored() for number in (9, 10, 49)] == [False, True, True]
    node.store.write([Truncated(LOG, 4)], sync=True)
    node.receive(Wipe(1, 4))
    assert (form_of(rows(node)[1].value), is_packed(rows(node)[1].value)) == (Form.REDUCED, True)
    assert [order(number) in node.stored() for number in (9, 10, 49)] == [False, True, False]
    assert [entry_at(LOG, revision, node.store).value for revision in (49, 50)] == [order(48), ERASED]


def test_a_slot_whose_entries_are_all_trimmed_is_not_packed_and_keeps_its_digests():
    nodes = [learner(encode(*orders(20)), plain(Trim(21, 1))) for encode in (packed, plain)]
    assert not is_packed(rows(nodes[0])[1].value)
    assert len({decode_batch(rows(node)[1].value).actions[:-1] for node in nodes}) == 1


def test_a_packed_slot_is_reduced_only_if_that_drops_a_value():
    node = learner(packed(*orders(50), DigestRequest()), packed(*orders(60)))
    assert reduced(rows(node)[1], node.store) is None
    row = replace(rows(node)[2], value=reduced(rows(node)[2], node.store))
    assert (form_of(row.value), is_packed(row.value)) == (Form.REDUCED, True)
    entries = entries_of(row, node.store)
    assert ([entry.value for entry in entries], entries[0].id) == (list(map(order, range(50, 60))), "id50")


def test_a_row_with_an_invalid_pack_is_never_copied_and_is_repaired():
    good = Learned(LOG, 0, FIRST, packed(*orders(3)), 1, 3, ())
    store, peer = empty_store(), empty_store("a2")
    store.write([replace(good, value=good.value[:-1])], sync=True)
    peer.write([good], sync=True)
    with pytest.raises(DamagedValueError):
        entry_at(LOG, 1, store)
    assert send_learned("a2", AskCopy(LOG, 0), store).send[0].message.is_damaged
    repair = Repair(context(), store)
    repair.add(Damage("learned", LOG, 0))
    request = repair.expired().send[0].message
    keep(store, repair.take("a2", send_learned("p1", request, peer).send[0].message))
    repair.expired()
    assert (entry_at(LOG, 1, store).value, repair.damaged) == (order(0), {})
