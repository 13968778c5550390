"""The keys of delayed values have a fixed layout, and stay out of the store's history."""

import pytest
from msgspec.msgpack import decode

from redpaxos.machines.kv.delays import Advance, Cancel, Delays, Held, Hold, Status, index_of, names_delay_key
from redpaxos.machines.kv.hidden import DELAY_PREFIX
from redpaxos.machines.kv.store import KeyValue
from redpaxos.protocol.messages.keys import (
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
from redpaxos.protocol.store.formats import RELEASE

HOLD = Hold("mail", 255, Held("ann", b'"PRIVATE"'))
KEY = DELAY_PREFIX + "totals"
DIGEST = 612_924_305_647_004_201


def store_after(*steps, release=RELEASE):
    store = KeyValue()
    store.turn_to(release)
    for step in steps:
        Delays(store).execute(encode(step), release)
    return store


def items_of(store, prefix=DELAY_PREFIX):
    return {item.key: item.value for item in decode_result(store.query(encode(Range(prefix)))).items}


def test_the_stored_layout_never_changes():
    assert decode(b'\x94\x01\xa4mail\xcc\xff\x92\xa3ann\xc4\t"PRIVATE"', type=Hold) == HOLD  # As of release 15.
    assert encode(HOLD) == b'\x95\x01\xa4mail\xcc\xff\x92\xa3ann\xc4\t"PRIVATE"\x00'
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


@pytest.mark.parametrize(
    ("release", "waiting", "cancelled"),
    [(15, [1, 255, 0], [3, 86_400_255, 0]), (16, [1, 255, 0, 7, 0], [3, 86_400_255, 0, 7, DIGEST])],
)
def test_a_ticket_keeps_the_request_only_from_release_16_on(release, waiting, cancelled):
    hold = Hold("mail", 255, Held("ann", b'{"b": [1.0, "1"], "a": null}'), at=7)
    for steps, ticket in (([hold], waiting), ([hold, Cancel("mail", 0)], cancelled)):
        assert decode(items_of(store_after(*steps, release=release))[DELAY_PREFIX + "id/mail"]) == ticket
    assert items_of(store_after(hold, Cancel("mail", 0), Advance([], ["mail"]), release=release)) == {}


def test_the_ids_of_a_snapshot_or_a_backup_are_found():
    store = store_after(HOLD)
    copy, restored = store_after(), store_after()
    views = [Delays(copy), Delays(restored)]
    assert [view.tickets_of(["mail"]) for view in views] == [{}, {}]
    copy.restore(store.snapshot())
    keys = [SavedKey(key, value, 1, 1, 1, 0) for key, value in reversed(items_of(store).items())]
    for step, page in enumerate([(), *zip(keys, strict=True)]):
        restored.execute(encode(Restore("x", step, page)))
        assert views[1].tickets_of(["mail"]) == {}
    restored.execute(encode(Restore("x", len(keys) + 1, is_last=True)))
    assert [list(view.tickets_of(["other", "mail"])) for view in views] == [["mail"], ["mail"]]


def test_digests_differ_exactly_where_a_retry_does():
    values = [b"1", b"1.0", b'"1"', b"true", b'{"a":1}', b'[["a",1]]', b"{}", b"[]", b"<erased>"]
    assert len({Held(stream, value).digest() for value in values for stream in ("", "s")}) == 2 * len(values)
    assert Held("s", b'<{"k":"v"}\n{"b": 2, "a": "\\u0041"}').digest() == Held("s", b'{"a":"A","b":2}').digest()


def test_a_large_value_is_digested_without_parsing_it():
    """Each replica computes this for a cancellation, between two heartbeats."""
    value = b'{"a":"%s","b":2}' % (b"x" * 4096)
    assert Held("s", value).digest() == Held("s", b'<{"k":"v"}\n' + value).digest()
    assert Held("s", value).digest() not in (Held("t", value).digest(), Held("s", value + b" ").digest())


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
