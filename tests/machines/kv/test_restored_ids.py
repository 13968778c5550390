"""After a restore, id generators continue above the revision to which the restore advanced the store."""

import pytest
from msgspec.msgpack import decode

from redpaxos.machines.kv.store import KeyValue
from redpaxos.protocol.messages.keys import BoundedRestore, Branch, Get, Put, Restore, SavedKey, Transaction, encode
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.recipes.keys import prefix_of

KNOWN = prefix_of("ids", "known")
LATER = prefix_of("ids", "used\nlater")


def restored(release=RELEASE):
    store = KeyValue()
    store.turn_to(release)
    keys = tuple(SavedKey(key, b"", 9, 2, 5, 0) for key in (KNOWN, "ids/mine"))
    store.execute_some([encode(Restore("x", 0, revision=1000)), encode(Restore("x", 1, keys, is_last=True))])
    return store


def next_id(store, key):
    branch = decode(store.execute(encode(Transaction((), (Put(key, b""), Get(key)), ()))), type=Branch)
    return branch.results[1].items[0].version


@pytest.mark.parametrize("key", [KNOWN, LATER])
def test_ids_jump_once_whether_or_not_the_backup_has_their_generator(key):
    store = restored()
    assert [next_id(store, key) for _ in range(2)] == [1001, 1002]


def test_other_keys_keep_counting_their_writes():
    store = restored()
    assert [next_id(store, key) for key in ("ids/mine", prefix_of("counter", "a"))] == [6, 1]


def test_a_replica_that_starts_from_a_snapshot_issues_the_same_ids():
    store = restored()
    next_id(store, LATER)
    copy = KeyValue()
    copy.turn_to(RELEASE)
    copy.restore(store.snapshot())
    assert [next_id(each, key) for each in (store, copy) for key in (KNOWN, LATER)] == [1001, 1002] * 2
    assert copy.digest() == store.digest()


def test_a_restore_before_the_upgrade_never_changes_ids_because_an_older_replica_would_not():
    store = restored(7)
    assert next_id(store, KNOWN) == 6
    store.turn_to(RELEASE)
    assert next_id(store, KNOWN) == 7


@pytest.mark.parametrize("bounds", [(50,), (50, None), (None, 50), (20, 50), (70, 50)])
def test_ids_continue_above_the_last_bound_of_a_resumed_restore_while_revisions_jump(bounds):
    store = KeyValue()
    store.turn_to(RELEASE)
    for bound in bounds:
        first = BoundedRestore("x", 0, revision=1000, ids_above=bound) if bound else Restore("x", 0, revision=1000)
        store.execute(encode(first))
    store.execute(encode(BoundedRestore("another backup", 0, ids_above=7)))
    copy = KeyValue()
    copy.turn_to(RELEASE)
    copy.restore(store.snapshot())
    copy.execute(encode(Restore("x", 1, (SavedKey(KNOWN, b"", 9, 2, 5, 0),), is_last=True)))
    assert [next_id(copy, key) for key in (KNOWN, LATER, KNOWN)] == [51, 51, 52]
    assert copy.revision == 1003


def test_a_bound_does_not_change_a_finished_restore():
    store = restored()
    store.execute(encode(BoundedRestore("x", 0, ids_above=7)))
    assert next_id(store, KNOWN) == 1001
