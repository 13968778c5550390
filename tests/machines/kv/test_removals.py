"""A large deletion leaves garbage for a while, and is recorded as a batch. Neither affects results."""

from redpaxos.machines.kv.history import CHANGE_BYTES, History
from redpaxos.machines.kv.items import Items
from redpaxos.protocol.messages.keys import Change, Item

KEYS = [f"k{number:02}" for number in range(50)]


def full():
    return Items(Item(key, b"old", 1, 1, 1) for key in KEYS)


def test_a_key_that_is_rewritten_before_its_garbage_is_freed_stays_and_counts_once():
    items, new = full(), Item(KEYS[-1], b"new", 3, 3, 1)
    items.discard(items.keys.remove_prefix("k"))
    assert new.key in items.by_key
    items.put(new)
    items.free_leftovers(items.leftover_count)
    assert (items.snapshot(), items.used_bytes) == ([new], Items([new]).used_bytes)


def test_deletions_that_fill_the_history_by_bytes_leave_what_single_ones_would():
    together, singly = (History(10, 4 * CHANGE_BYTES) for _ in range(2))
    together.record_deletions(2, full().keys.remove_prefix("k"))
    for key in KEYS:
        singly.record(Change(2, key, None))
    assert (together.changes, together.start, together.kept_bytes) == (singly.changes, singly.start, singly.kept_bytes)
