"""A store with the records of producers answers other requests as a store without records would."""

from itertools import product

import pytest

from redpaxos.machines.kv.hidden import CONSUMER_PREFIX, RECORD_PREFIX
from redpaxos.machines.kv.items import counted_bytes
from redpaxos.machines.kv.store import KeyValue
from redpaxos.protocol.messages.keys import (
    Changes,
    Delete,
    Malformed,
    Put,
    Range,
    SetQuota,
    Transaction,
    decode_result,
    encode,
)
from redpaxos.protocol.store.formats import RELEASE

OWN = ["a", "ids/producer/#", "ids/producer/#0", "z"]
RECORDS = [RECORD_PREFIX + name for name in ("", "p", "\U0010ffff\U0010ffff")]


def store_with(keys, release=RELEASE):
    store = KeyValue()
    store.turn_to(release)
    store.execute_some([encode(Put(key, b"value")) for key in keys])
    return store


def execute(store, command):
    return decode_result(store.execute(encode(command)))


def ask(store, question):
    return decode_result(store.query(encode(question)))


def keys_of(store, prefix=""):
    return [item.key for item in ask(store, Range(prefix)).items]


def test_every_range_has_the_same_items_with_and_without_records():
    plain, mixed = store_with(OWN), store_with([*OWN, *RECORDS, CONSUMER_PREFIX + "c"])
    bounds = [None, *OWN, *RECORDS]
    for fields in product(["", "ids/", *OWN], bounds, bounds, [0, 1, 2, 9], [False, True]):
        question = Range(*fields)
        expected = ask(plain, question)
        for found in (ask(mixed, question), execute(mixed, Transaction((), (question,), ())).results[0]):
            assert (found.items, found.more) == (expected.items, expected.more), question


@pytest.mark.parametrize(("prefix", "expected"), [("", OWN), (RECORD_PREFIX, RECORDS)])
def test_ranges_and_watches_include_records_only_if_they_ask_for_them(prefix, expected):
    store = store_with(OWN + RECORDS)
    assert keys_of(store, prefix) == expected
    assert [change.key for change in ask(store, Changes(prefix, 1)).changes] == expected


@pytest.mark.parametrize("prefix", ["", "ids/", "ids/producer/#", "z"])
def test_deleting_a_prefix_neither_removes_nor_counts_records(prefix):
    store = store_with(OWN + RECORDS)
    deleted = [key for key in OWN if key.startswith(prefix)]
    assert execute(store, Delete(prefix, prefix=True)).count == len(deleted)
    assert keys_of(store) == [key for key in OWN if key not in deleted]
    assert keys_of(store, RECORD_PREFIX) == RECORDS
    assert execute(store, Delete(RECORD_PREFIX, prefix=True)).count == len(RECORDS)
    assert keys_of(store, RECORD_PREFIX) == []


@pytest.mark.parametrize(("release", "visible"), [(8, [CONSUMER_PREFIX + "c"]), (RELEASE, [])])
def test_the_keys_of_consumers_are_hidden_once_the_upgrade_is_finalized(release, visible):
    store = store_with([CONSUMER_PREFIX + "c", *RECORDS], release)
    assert keys_of(store) == visible
    assert [item.key for item in ask(store, Range(CONSUMER_PREFIX, "z")).items] == [CONSUMER_PREFIX + "c"]
    assert execute(store, Delete("", prefix=True)).count == len(visible)


def test_a_spared_ephemeral_key_still_ends_with_its_session():
    store = store_with(OWN)
    store.enter_session(1)
    execute(store, Put(RECORDS[1], b"", ephemeral=True))
    execute(store, Delete("", prefix=True))
    assert keys_of(store, RECORD_PREFIX) == [RECORDS[1]]
    store.end_session(1)
    assert keys_of(store, RECORD_PREFIX) == []


def test_the_quota_does_not_count_spared_records_as_freed():
    store = store_with(["a", *RECORDS], release=8)
    execute(store, SetQuota(sum(counted_bytes(key, b"value") for key in ["a", *RECORDS])))
    for value, is_rejected in ((b"longer", True), (b"other", False)):
        result = execute(store, Transaction((), (Delete("", prefix=True), Put("b", value)), ()))
        assert isinstance(result, Malformed) == is_rejected


def test_commands_before_the_upgrade_include_such_keys_because_an_older_replica_would():
    store = store_with(RECORDS, release=7)
    found, deleted = execute(store, Transaction((), (Range(""), Delete("", prefix=True)), ())).results
    assert len(found.items) == deleted.count == len(RECORDS)


def test_a_record_that_a_transaction_writes_before_a_deletion_needs_room():
    store = store_with([], release=8)
    execute(store, SetQuota(1000))
    writes = (Put(RECORDS[1], bytes(1000)), Delete("", prefix=True))
    assert isinstance(execute(store, Transaction((), writes, ())), Malformed)


def test_dropping_changes_to_records_fails_only_the_watches_of_records():
    store = KeyValue(history_count=4)
    store.turn_to(RELEASE)
    store.execute_some([encode(Put(key, b"")) for key in ["a", *RECORDS * 10]])
    assert [ask(store, Changes(prefix, 2)).lost for prefix in ("", "ids/", RECORD_PREFIX)] == [False, False, True]
    assert ask(store, Changes("", 1)).lost
