"""A published delay or cancellation is parsed, or refused with its cause."""

import json

import pytest

from redpaxos.protocol.errors import MalformedError
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import JsonDelay
from redpaxos.protocol.messages.log import Delay
from redpaxos.protocol.published.announcements import malformed
from redpaxos.protocol.published.parsing import parse_plain, parse_proposal, parse_request

AT = 1_800_000_000_000
VALUE = {"id": "a", "value": 1}


def text(request):
    return json.dumps(request).encode()


@pytest.mark.parametrize(
    ("request_", "delay"),
    [
        (VALUE | {"delay_ms": 0, "at": None}, Delay(0, "a", b"1")),
        (VALUE | {"delay_ms": -5}, Delay(0, "a", b"1")),
        ({"id": "a", "value": None, "at": AT, "stream": "s"}, Delay(0, "a", b"null", "s", at=AT)),
        (VALUE | {"delay_ms": 5, "headers": {"k": "v"}}, Delay(0, "a", b'<{"k":"v"}\n1', milliseconds=5)),
        ({"cancel": "a", "value": None, "id": None}, Delay(0, "a")),
    ],
)
def test_a_valid_request_is_never_taken_for_an_ordinary_proposal(request_, delay):
    assert parse_request(text(request_ | {"reply": "me"})) == JsonDelay(delay, "me")
    assert parse_proposal(text(request_)) == (LOG, None)
    assert parse_plain([text(request_)], 1000) is None


@pytest.mark.parametrize(
    ("request_", "cause"),
    [
        (VALUE | {"delay_ms": -AT}, "expected within ten years of 0, found -1800000000000"),
        (VALUE | {"delay_ms": AT}, 'a time belongs in "at"'),
        (VALUE | {"delay_ms": 1.5}, '"delay_ms" must be an integer of milliseconds'),
        (VALUE | {"at": AT // 1000}, "expected Unix milliseconds, not seconds or microseconds"),
        (VALUE | {"at": AT * 1000}, "expected Unix milliseconds, not seconds or microseconds"),
        (VALUE | {"at": "2030-01-01T00:00"}, '"at" must be an integer of Unix milliseconds'),
        (VALUE | {"delay_ms": 1, "at": AT}, 'it does not go with "at"'),
        (VALUE | {"delay": 1}, 'did you mean "delay_ms"?'),
        ({"value": 1, "delay_ms": 1}, 'it needs an "id"'),
        ({"id": "a", "delay_ms": 1}, 'it needs a "value"'),
        ({"id": "a", "values": [1], "delay_ms": 1}, 'it does not go with "values"'),
        (VALUE | {"delay_ms": 1, "stream": "s", "if_version": 0}, 'it does not go with "if_version"'),
        (VALUE | {"at": AT, "if_last_revision": 0}, 'it does not go with "if_last_revision"'),
        (VALUE | {"at": AT, "after": "b"}, 'it does not go with "after"'),
        (VALUE | {"at": AT, "decree": "d"}, 'it does not go with "decree"'),
        (VALUE | {"at": AT, "stream": ""}, "stream"),
        ({"cancel": "a", "value": 1}, 'it does not go with "value"'),
        ({"cancel": "a", "id": "a"}, 'it does not go with "id"'),
        ({"cancel": ""}, "expected an id of 1 to 128 characters"),
        ({"cancel": 7}, '"cancel" must be a string'),
    ],
)
def test_an_invalid_request_is_refused_with_its_cause(request_, cause):
    with pytest.raises(MalformedError) as caught:
        parse_request(text(request_))
    assert cause in str(caught.value)


def test_the_refusal_of_a_cancellation_has_its_id_in_cancel():
    (refusal,) = malformed(text({"cancel": "a", "value": 1}), "why")
    assert json.loads(refusal.payload).keys() == {"reason", "proposal", "cancel"}
