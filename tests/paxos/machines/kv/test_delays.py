"""The keys of delayed values have a fixed layout, and stay out of the store's history."""

import pytest

from redpaxos.paxos.machines.kv.delays import Advance, Cancel, Delays, Held, Hold, Status, index_of, names_delay_key
from redpaxos.paxos.machines.kv.hidden import DELAY_PREFIX
from redpaxos.paxos.machines.kv.messages import (
    Delete,
    Expiring,
    Put,
    Range,
    Restore,
    SavedKey,
    Transaction,
    decode_result,
    encode,
)
from redpaxos.paxos.machines.kv.store import KeyValue
from redpaxos.paxos.storage.formats import RELEASE

HOLD = Hold("mail", 255, Held("ann", b'"PRIVATE"'))
KEY = DELAY_PREFIX + "totals"


def store_after(*steps):
    store = KeyValue()
    store.turn_to(RELEASE)
    for step in steps:
        Delays(store).execute(encode(step))
    return store


def items_of(store, prefix=DELAY_PREFIX):
    return {item.key: item.value for item in decode_result(store.query(encode(Range(prefix)))).items}


def test_the_stored_layout_never_changes():
    assert encode(HOLD) == b'\x94\x01\xa4mail\xcc\xff\x92\xa3ann\xc4\t"PRIVATE"'
    assert (encode(Cancel("a", 1)), encode(Advance(["a"], ["b"]))) == (
        b"\x93\x02\xa1a\x01",
        b"\x93\x03\x91\xa1a\x91\xa1b",
    )
    assert items_of(store_after(HOLD)) == {
        "ids/delayed/#/id/mail": b"\x93\x01\xcc\xff\x00",
        "ids/delayed/#/queue/0000000000ff0000000000000000mail": b'\x92\xa3ann\xc4\t"PRIVATE"',
        "ids/delayed/#/stream/3/ann/mail": b"",
        "ids/delayed/#/totals": b"\x93\x01\xcd\x03\x7d\x01",
    }


def test_the_index_of_a_stream_has_no_ids_of_a_longer_name():
    store = store_after(HOLD, Hold("b", 1, Held("ann/mail", b"1")))
    assert list(items_of(store, index_of("ann"))) == [index_of("ann") + "mail"]


def test_the_keys_are_hidden_survive_a_snapshot_and_use_no_quota():
    store = store_after(HOLD)
    store.execute(encode(Delete("", prefix=True)))
    assert (items_of(store, ""), store.revision, store.quota.charged_bytes) == ({}, 0, 0)
    copy = store_after()
    copy.restore(store.snapshot())
    assert (items_of(copy), copy.digest()) == (items_of(store), store.digest())


@pytest.mark.parametrize("steps", [[Cancel("mail", 0)], [Advance(["mail"]), Advance([], ["mail"])]])
def test_a_snapshot_has_no_value_that_is_gone(steps):
    assert b"PRIVATE" in b"".join(store_after(HOLD).snapshot())
    assert b"PRIVATE" not in b"".join(store_after(HOLD, *steps).snapshot())


@pytest.mark.parametrize(
    ("steps", "status"),
    [
        ([Advance(["mail"]), Cancel("mail", 0), HOLD], Status.RELEASED),
        ([Cancel("mail", 0), Advance(["mail"]), HOLD], Status.CANCELLED),
        ([Advance([], ["mail", "mail"]), Cancel("mail", 0)], Status.ABSENT),
    ],
)
def test_the_first_of_a_release_and_a_cancellation_wins(steps, status):
    assert Delays(store_after(HOLD, *steps)).ticket("mail").status is status


@pytest.mark.parametrize(
    ("command", "is_refused"),
    [
        (Put(KEY, b""), True),
        (Delete(DELAY_PREFIX, prefix=True), True),
        (Transaction((), (), (Expiring(Put(KEY, b""), 1.0),)), True),
        (Put("key", KEY.encode()), False),
        (Restore("x", 1, (SavedKey(KEY, b"", 1, 1, 1, 0),)), False),
        (KEY, False),
    ],
)
def test_only_a_restore_may_name_the_keys(command, is_refused):
    assert names_delay_key(encode(command)) is is_refused
