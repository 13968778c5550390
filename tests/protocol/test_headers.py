"""Headers are parsed, stored with their value, and split off for each reader."""

import json
from enum import StrEnum

import pytest
from hypothesis import given
from hypothesis import strategies as st

from redpaxos.protocol.ballot import ZERO
from redpaxos.protocol.command_checks import rejection_reason
from redpaxos.protocol.errors import MalformedError
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.headers import HEADERS_BYTES, bare, headers_of, with_headers
from redpaxos.protocol.messages.local import Propose
from redpaxos.protocol.messages.wire import OutcomeKind, SubmitAppend
from redpaxos.protocol.published.announcements import chosen_text, chosen_texts
from redpaxos.protocol.published.parsing import parse_plain, parse_request
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.values import ERASED, Append, Command, Entry, Trim
from tests.replica.requests.append_leader import Leader

FIRST = {"try": "1"}
SECOND = {"try": "2"}
LARGEST = {"a": "x" * (HEADERS_BYTES - len('{"a":""}'))}
TOO_LARGE = {"ab": LARGEST["a"]}


def encoded(**request):
    return json.dumps(request).encode()


@pytest.mark.parametrize("headers", [{}, FIRST, LARGEST, {"\n": '<{\n"ü'}, {"type": StrEnum("Type", "placed").placed}])
def test_a_stored_value_splits_into_its_headers_and_its_exact_text(headers):
    (stored,) = with_headers([b"\n[1,\n2]"], headers)
    assert (headers_of(stored), bare(stored)) == (headers, b"\n[1,\n2]")


@pytest.mark.parametrize("headers", ["a", {"a": 1}, {1: "a"}, {"a": "\ud800"}, TOO_LARGE, [FIRST] * 2, [("a", "b")]])
def test_invalid_headers_are_refused_by_name(headers):
    with pytest.raises(MalformedError, match=r"^headers: "):
        with_headers([b"1"], headers)


@pytest.mark.parametrize(
    "fields", [{"decree": "d"}, {"read": 0}, {"lookup": "a"}, {"headers": {"a": None}}, {"headers": TOO_LARGE}]
)
def test_an_invalid_published_request_is_refused_by_both_parsers(fields):
    payload = encoded(**{"id": "a", "value": 1, "headers": FIRST} | fields)
    assert parse_plain([payload], 100_000) is None
    with pytest.raises(MalformedError, match="headers"):
        parse_request(payload)


def test_a_burst_with_headers_takes_the_fast_parser():
    payloads = [encoded(id="a", value=1, headers=FIRST, stream="s"), encoded(id="b", value=2)]
    commands = tuple(parse_request(each).command for each in payloads)
    assert parse_plain(payloads, 1000).commands == commands


_TEXT = st.text('a<{}\n"\\é\x00', max_size=4)
_MAPPINGS = st.dictionaries(_TEXT, _TEXT, max_size=2)
_HEADERS = _MAPPINGS | st.recursive(
    st.none() | _TEXT | _MAPPINGS, lambda inner: st.lists(inner, max_size=2), max_leaves=2
)


@given(_HEADERS, st.integers(0, 100), st.just(b"") | st.binary(max_size=2))
def test_both_parsers_agree_on_any_headers_and_accept_only_what_readers_can_decode(headers, place, noise):
    payload = encoded(headers=headers, id="a", value=1)
    payload = payload[:place] + noise + payload[place:]
    fast = parse_plain([payload], 1000)
    try:
        command = parse_request(payload).command
    except MalformedError:
        assert fast is None
        return
    assert fast is None or fast.commands == (command,)
    assert rejection_reason(command, Settings(), allows_headers=True) == ""
    shown = json.loads(chosen_text(LOG, Entry(1, 0, ZERO, "a", command.value))).get("headers", {})
    assert (json.loads(payload)["headers"] or {}) in (shown, [shown])


@pytest.mark.parametrize("stored", [b"<{}\n1", b'<{"a":1}\n1', b'<{"a":"b"}', b'<{"a":"b"}\n<erased>', b"<{\xff\n1"])
def test_a_leader_refuses_a_malformed_stored_value(stored):
    assert Leader().submit(Append("a", (stored,))).kind is OutcomeKind.REJECTED


def test_headers_count_against_the_size_limit_and_are_refused_by_default():
    command = Command("a", *with_headers([b"1"], LARGEST))
    assert "bytes with headers" in rejection_reason(command, Settings(value_bytes=8192), allows_headers=True)
    assert rejection_reason(command, Settings())


def test_a_published_retry_gets_the_first_headers():
    leader = Leader()
    (first,) = leader.publish({"id": "a", "value": 1, "headers": FIRST})
    assert (first["value"], first["headers"]) == (1, FIRST)
    assert leader.publish({"id": "a", "value": 1, "headers": SECOND}) == [first | {"repeated": True}]


def test_the_retry_of_a_partly_trimmed_batch_gets_only_the_headers_that_remain():
    leader = Leader()
    leader.submit(Append("a", with_headers([b"1", b"2"], FIRST), True))
    leader.receive(Propose((Trim(2, 1),)))
    outcome = leader.submit(Append("a", with_headers([b"1", b"2"], SECOND), True))
    assert tuple(entry.value for entry in outcome.entries) == with_headers([b"1", b"2"], [{}, FIRST])


ENTRIES = tuple(Entry(1, 0, ZERO, "", each) for each in (*with_headers([b"1", b"2"], [FIRST, {}]), ERASED))


def test_a_page_and_a_single_announcement_have_the_same_text():
    assert chosen_texts(LOG, ENTRIES) == [chosen_text(LOG, each) for each in ENTRIES]


@pytest.mark.parametrize("condition", [{}, {"if_last_revision": 1}])
def test_a_retry_with_other_headers_joins_the_pending_proposal(condition):
    leader = Leader()
    request = {"id": "a", "value": 1} | condition
    answers = leader.publish(request | {"headers": FIRST}, {"id": "b", "value": 2}, request | {"headers": SECOND})
    assert [("reason" in each) for each in answers if each["id"] == "a"] == [bool(condition)]


def test_a_clients_retry_with_other_headers_is_not_told_that_a_pending_append_is_not_done():
    leader = Leader()
    for client, headers in (("first", FIRST), ("second", SECOND)):
        request = SubmitAppend(Append("a", with_headers([b"1"], headers), if_last_revision=0), 1, 1)
        assert client not in [send.target for send in leader.roles.handle(client, request).send]
