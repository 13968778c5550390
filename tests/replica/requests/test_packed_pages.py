"""A page carries a packed slot only to a reader that wants most of it, and that may read all of it."""

import pytest
from msgspec.structs import replace

from redpaxos.machines.kv.consumers import SHARD_COUNT, shard_of
from redpaxos.protocol.errors import MalformedError
from redpaxos.protocol.messages.codec import FRAME_BYTES
from redpaxos.protocol.messages.log import ReadSelection, Selection
from redpaxos.protocol.messages.wire import Decided
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.slots.packed_pages import unpacked
from redpaxos.protocol.slots.packs import pack
from redpaxos.protocol.slots.rewriting import without_values
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.values import ERASED, Batch, Command, Erase, Trim, Upgrade
from tests.helpers.node_context import FIRST
from tests.helpers.packs import order, orders
from tests.replica.execution.stored_slots import rows
from tests.replica.requests.retention_node import Node

# Each has entries of the streams customer/0 to customer/9.
BURSTS = [orders(60)[start : start + 20] for start in (0, 20, 40)]
FEW_SHARDS = tuple({shard_of("customer/1"), shard_of("customer/2")})


class Learner(Node):
    def __init__(self, *slots, **settings):
        super().__init__(**settings)
        for actions in [(Upgrade(RELEASE),), *slots]:
            self.learn(*actions)

    def learn(self, *actions):
        """Execute a slot, which is packed if it has several actions."""
        value = pack(Batch(FIRST, actions, 0, 9)) if len(actions) > 1 else encode_batch(FIRST, actions, 0, 9)
        return self.receive(Decided(FIRST, self.replica.next_slot, value))

    def page(self, position=1, **fields):
        """Return a page, after checking that it has the entries that a client gets without packed slots."""
        selection = Selection(position, **fields)
        (page,) = self.receive(ReadSelection(1, replace(selection, takes_slots=True)), "c")
        (plain,) = self.receive(ReadSelection(1, selection), "c")
        assert not plain.slots
        assert unpacked(page).entries == tuple(each for each in plain.entries if each.revision < page.next_position)
        return page

    def hold(self, position, **fields):
        assert not self.receive(ReadSelection(1, Selection(position, takes_slots=True, **fields), waits=True), "c")


def shape(page):
    return [slot.slot for slot in page.slots], len(page.entries), page.next_position


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({}, ([1, 2, 3], 0, 61)),
        ({"position": 10}, ([1, 2, 3], 0, 61)),
        ({"position": 11}, ([2, 3], 10, 61)),
        ({"limit": 40}, ([1, 2], 0, 41)),
        ({"limit": 45}, ([1, 2], 0, 41)),
        ({"limit": 5}, ([], 5, 6)),
        ({"prefix": "customer/"}, ([1, 2, 3], 0, 61)),
        ({"prefix": "customer/1"}, ([], 6, 61)),
        ({"unwanted_shards": FEW_SHARDS}, ([1, 2, 3], 0, 61)),
        ({"unwanted_shards": (1, 2), "shards_by_revision": True}, ([1, 2, 3], 0, 61)),
        ({"unwanted_shards": tuple(range(1, SHARD_COUNT)), "shards_by_revision": True}, ([], 60 // SHARD_COUNT, 61)),
    ],
)
def test_a_reader_gets_the_slots_of_which_it_wants_most(fields, expected):
    assert shape(Learner(*BURSTS).page(**fields)) == expected


def test_the_size_of_a_page_counts_its_slots_unpacked():
    node = Learner(*BURSTS, page_bytes=20 * len(order(0)))
    assert sum(len(row.value) for row in rows(node).values()) < 20 * len(order(0))
    assert shape(node.page()) == ([1], 0, 21)


def test_a_slot_with_an_erased_trimmed_or_refused_value_is_sent_as_entries():
    node = Learner(*BURSTS, (Erase((40,)),))
    assert (shape(node.page()), node.page().entries[-1].value) == (([1, 3], 20, 61), ERASED)
    node = Learner(*BURSTS, (Trim(2, 1),))
    assert shape(node.page(2)) == ([2, 3], 19, 61)
    node = Learner(BURSTS[0], (*BURSTS[1], Command("id0", b'"a duplicate"')))
    assert shape(node.page()) == ([1], 20, 41)


@pytest.mark.parametrize(
    ("fields", "more", "expected"),
    [
        ({}, (), ([1], 0, 21)),
        ({"limit": 15}, (), ([1], 0, 16)),
        ({"prefix": "customer/"}, (Command("plain", b"1"),), ([1], 0, 22)),
        ({"prefix": "customer/1"}, (), ([], 2, 21)),
        ({}, (Command("id0", b'"a duplicate"'),), ([], 20, 21)),
    ],
)
def test_a_long_poll_gets_the_new_slot_by_the_same_rules(fields, more, expected):
    node = Learner()
    node.hold(1, **fields)
    (page,) = node.learn(*BURSTS[0], *more)
    assert shape(page) == expected
    assert unpacked(page).entries == unpacked(node.page(**fields)).entries


def test_a_long_poll_does_not_get_a_slot_that_was_purged_before_it_was_executed():
    source, node = Learner(BURSTS[0]), Learner()
    node.hold(5)
    (page,) = node.receive(Decided(FIRST, 1, without_values(rows(source)[1], 2, source.store))) or [node.page(5)]
    assert shape(page) == ([], 16, 21)


def test_a_client_rejects_a_damaged_or_oversized_slot():
    page = Learner(*BURSTS).page()
    slot = page.slots[0]
    large = slot.value[:2] + (FRAME_BYTES // 2 + 1).to_bytes(4) + slot.value[6:]
    miscounted = slot.value[:6] + (19).to_bytes(4) + slot.value[10:]
    for values in ([slot.value[:-1]], [large, large], [miscounted], [b""], [encode_batch(FIRST, ())]):
        with pytest.raises(MalformedError):
            unpacked(replace(page, slots=tuple(replace(slot, value=value) for value in values)))
    with pytest.raises(MalformedError):
        unpacked(replace(page, slots=(replace(slot, notes=b"no notes"),)))
