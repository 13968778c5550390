"""Reply names, reads and null fields of published requests, and what a rejection reports about an invalid request."""

import json

import pytest

from redpaxos.protocol.errors import MalformedError
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import JsonRead
from redpaxos.protocol.messages.log import Selection
from redpaxos.protocol.published.address import Address, address_of
from redpaxos.protocol.published.announcements import malformed
from redpaxos.protocol.published.parsing import Proposal, parse_request
from redpaxos.protocol.values import Command

PLAIN = Proposal(LOG, Command("", b"1"))


@pytest.mark.parametrize(
    ("payload", "parsed"),
    [
        *((b'{"value": 1, "%b": null}' % key, PLAIN) for key in (b"id", b"decree", b"reply", b"read")),
        (b'{"value": 1, "id": "x", "reply": "A_z.0-9"}', Proposal(LOG, Command("x", b"1"), "x", "A_z.0-9")),
        (b'{"decree": "d", "id": "x", "reply": "me"}', Proposal("decree:d", None, "x", "me")),
        (b'{"read": 7, "reply": "me", "id": "x", "value": null}', JsonRead(Selection(7), "me", "x")),
    ],
)
def test_a_request_may_have_a_reply_a_read_and_null_for_an_absent_field(payload, parsed):
    assert parse_request(payload) == parsed


@pytest.mark.parametrize("name", ["", "a:from:n1", "a*", "a b", "a\n", "é", "a" * 129, 7])
def test_an_invalid_reply_name_is_refused_by_id_and_reaches_no_channel(name):
    payload = json.dumps({"value": 1, "id": "x", "reply": name}).encode()
    with pytest.raises(MalformedError, match="reply"):
        parse_request(payload)
    (refusal,) = malformed(payload, "reason")
    assert (refusal.json_channel, json.loads(refusal.payload)["id"]) == ("rejected", "x")


@pytest.mark.parametrize("fields", [{"reply": None}, {"read": -1}, {"read": 2**62}, {"value": 1}, {"decree": "d"}])
def test_an_invalid_read_is_refused_with_its_revision(fields):
    request = {"read": 1, "reply": "me"} | fields
    payload = json.dumps(request).encode()
    with pytest.raises(MalformedError, match=r"^read"):
        parse_request(payload)
    assert json.loads(malformed(payload, "reason")[-1].payload)["read"] == request["read"]


@pytest.mark.parametrize(
    "value",
    [
        b"NaN",
        b'"\\ud83d"',
        b'"\xff"',
        b'1, "\xff": 2',
        b'1, "extra": 2',
        b'{"id": "]\\"",}',
        b"[" * 50_000 + b"]" * 50_000,
    ],
    ids=lambda value: ascii(value[:20]),
)
def test_the_id_and_the_reply_name_are_found_on_either_side_of_an_invalid_value(value):
    assert address_of(b'{"id": "x", "value": %b, "reply": "me"}' % value) == Address("x", reply="me")
    assert address_of(b'{"reply": "me", "value": %b, "id": "x"}' % value) == Address("x", reply="me")


@pytest.mark.parametrize("payload", [b'{"value": {"id": "x"}', b'[{"id": "x"}]', b'{"id": "x', b'{"id": "\xff"}'])
def test_no_id_is_invented(payload):
    assert address_of(payload) == Address()


def test_the_id_is_found_behind_a_long_invalid_value_but_broken_syntax_is_scanned_only_briefly():
    pairs = b"[1, 2]," * 10_000
    assert address_of(b'{"value": [%b NaN], "id": "x"}' % pairs).id == "x"
    assert address_of(b'{"id": "x", "value": [%b ?]}' % pairs).id == "x"
    assert address_of(b'{"value": [%b ?], "id": "x"}' % pairs).id == ""
