"""The fields of an append on the JSON channel, and the parser for many plain proposals."""

import json

import pytest

from redpaxos.protocol.errors import MalformedError
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import JsonCommands, JsonRead
from redpaxos.protocol.messages.log import Selection
from redpaxos.protocol.published.parsing import parse_plain, parse_proposal, parse_request
from redpaxos.protocol.values import MAX_VALUE_COUNT, Append, Command

DEEP = b"[" * 101 + b"]" * 101


@pytest.mark.parametrize(
    ("payload", "command"),
    [
        (b'{"values": [1.0, {"a": 2}], "id": "x"}', Append("x", (b"1.0", b'{"a": 2}'), True)),
        (b'{"values": [null], "value": null}', Append("", (b"null",), True)),
        (b'{"value": null, "if_last_revision": 0, "values": null}', Append("", (b"null",), False, 0)),
        (b'{"values": [1], "if_last_revision": 7, "after": "w"}', Append("", (b"1",), True, 7, "w")),
        (b'{"value": 1, "values": null, "if_last_revision": null, "after": null}', Command("", b"1")),
    ],
)
def test_the_fields_combine_and_values_keep_their_text(payload, command):
    assert parse_proposal(payload) == (LOG, command)


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"values": []}, "expected 1 to 1000 values, found 0"),
        ({"values": [0] * (MAX_VALUE_COUNT + 1)}, "found 1001"),
        ({"values": [1, json.loads(DEEP)]}, "nested more than 100 deep"),
        ({"values": [1], "value": 1}, "not both"),
        ({"after": "a"}, 'needs a "value" or "values"'),
        ({"value": 1, "if_last_revision": -1}, "at least 0"),
        ({"value": 1, "if_last_revision": 2**62}, "below 2"),
        ({"value": 1, "if_last_revision": True}, "must be an integer"),
        ({"value": 1, "after": ""}, "1 to 128 characters"),
        ({"value": 1, "after": "a" * 129}, "1 to 128 characters"),
        ({"value": 1, "after": "a", "id": "a"}, "its own id"),
        ({"value": 1, "if_last_revision": 0, "decree": "d"}, "neither"),
        ({"read": 1, "reply": "me", "after": "a"}, "neither"),
        ({"value": 1, "limit": 5}, "only with"),
        ({"read": 1, "reply": "me", "limit": 0}, "1 to 10000 entries"),
        ({"read": 1, "reply": "me", "limit": 10_001}, "1 to 10000 entries"),
    ],
)
def test_an_invalid_append_is_refused_with_its_reason(fields, reason):
    with pytest.raises(MalformedError, match=reason):
        parse_request(json.dumps(fields).encode())


def test_a_read_may_start_at_the_oldest_entry():
    assert parse_request(b'{"read": 0, "reply": "me"}') == JsonRead(Selection(0), "me")
    assert parse_proposal(b'{"read": 0, "reply": "me"}') == (LOG, None)


def test_plain_proposals_are_parsed_together():
    payloads = ['{"id": "a", "value": "é"}'.encode(), b'{"value": [1], "id": "b", "reply": "me"}']
    commands = tuple(parse_request(payload).command for payload in payloads)
    assert parse_plain(payloads, 100) == JsonCommands(commands, ("", "me"))


@pytest.mark.parametrize(
    "payload",
    [
        b'{"value": 1}',
        b'{"id": "", "value": 1}',
        b'{"id": "b", "value": 1, "if_last_revision": 0}',
        b'{"id": "b", "value": 1, "decree": "d"}',
        b'{"id": "b", "value": 1, "reply": "a:b"}',
        b'{"id": "b", "value": 1, "reply": ""}',
        b'{"id": "b", "value": "\xff"}',
        b'{"id": "b", "value": %b}' % DEEP,
        b'{"id": "b", "value": "%b"}' % (b"x" * 1000),
    ],
)
def test_any_other_payload_leaves_all_to_the_full_parser(payload):
    assert parse_plain([b'{"id": "a", "value": 1}', payload], 1000) is None
