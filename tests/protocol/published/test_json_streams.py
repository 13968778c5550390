"""Each combination of the fields of streams either works or is refused by name."""

import json

import pytest

from redpaxos.protocol.errors import MalformedError
from redpaxos.protocol.messages.log import Selection
from redpaxos.protocol.published.parsing import parse_plain, parse_request
from redpaxos.protocol.values import Append, Part

PART = {"stream": "a", "values": [1]}
READ = {"read": 0, "reply": "me"}


def parse(request):
    return parse_request(json.dumps(request).encode())


@pytest.mark.parametrize(
    ("request_", "append"),
    [
        ({"stream": "a", "value": 1}, Append("", (b"1",), parts=(Part("a", 1),))),
        ({"stream": "a", "value": None, "if_version": 0}, Append("", (b"null",), parts=(Part("a", 1, 0),))),
        ({"stream": "a" * 256, "values": [1, 2]}, Append("", (b"1", b"2"), True, parts=(Part("a" * 256, 2),))),
        ({"stream": "a", "value": 1, "if_last_revision": 3}, Append("", (b"1",), False, 3, parts=(Part("a", 1),))),
        (
            {"id": "x", "after": "w", "value": None, "stream": None, "appends": [PART, PART | {"stream": "b"}]},
            Append("x", (b"1", b"1"), True, None, "w", (Part("a", 1), Part("b", 1))),
        ),
    ],
)
def test_a_proposal_names_its_streams(request_, append):
    assert parse(request_).command == append


def test_null_stands_for_an_absent_field():
    absent = dict.fromkeys(("stream", "if_version", "appends", "backwards", "prefix", "since"))
    assert parse({"value": 1} | absent) == parse({"value": 1})
    assert parse(READ | absent) == parse(READ)


@pytest.mark.parametrize(
    ("fields", "selection"),
    [
        ({"stream": "a", "read": 3, "limit": 2, "backwards": True}, Selection(3, 2, "a", is_backwards=True)),
        ({"prefix": "a", "since": 5, "backwards": False}, Selection(0, prefix="a", since=5)),
    ],
)
def test_a_read_selects_entries(fields, selection):
    assert parse(READ | fields).selection == selection


@pytest.mark.parametrize(
    ("request_", "reason"),
    [
        ({"stream": "", "value": 1}, "stream: expected 1 to 256 characters, found 0"),
        ({"stream": "a" * 257, "value": 1}, "stream: expected 1 to 256 characters, found 257"),
        ({"stream": 1, "value": 1}, '"stream" must be a string'),
        ({"stream": "a"}, 'it needs a "value"'),
        ({"stream": "a", "decree": "d", "value": 1}, 'a "decree" has no "stream"'),
        ({"if_version": 0, "value": 1}, 'if_version: it needs a "stream"'),
        ({"stream": "a", "if_version": -1, "value": 1}, "if_version: expected a version"),
        ({"stream": "a", "if_version": 2**62, "value": 1}, "if_version: expected a version"),
        ({"stream": "a", "if_version": "1", "value": 1}, '"if_version" must be an integer'),
        ({"appends": []}, "expected 1 to 1000 values in all, found 0"),
        ({"appends": [PART | {"stream": str(number)} for number in range(1001)]}, "found 1001"),
        ({"appends": [PART, {"stream": "b", "values": []}]}, "each part needs at least one value"),
        ({"appends": [PART, PART]}, "a stream occurs twice"),
        ({"appends": [{"values": [1]}]}, '"appends" must be an array of objects'),
        ({"appends": [PART | {"if_versoin": 1}]}, '"appends" must be an array of objects'),
        ({"appends": [PART], "value": 1}, "it takes the place of"),
        ({"appends": [PART], "if_version": 1}, "it takes the place of"),
        ({"appends": [PART], "decree": "d"}, '"appends" goes with neither'),
        ({"value": 1, "prefix": "a"}, '"prefix" goes only with "read"'),
        ({"value": 1, "stream": "a", "backwards": True}, '"backwards" goes only with "read"'),
        (READ | {"stream": "a", "if_version": 1}, '"if_version" goes with neither'),
        (READ | {"stream": "a", "read": -1}, "expected a version below"),
        (READ | {"stream": "a", "since": 1}, '"since" goes with a read of the whole log'),
        (READ | {"stream": "a", "prefix": "a"}, '"prefix" goes with a read of the whole log'),
        (READ | {"stream": ""}, "stream: expected 1 to 256"),
        (READ | {"backwards": True}, '"backwards" needs a "stream"'),
        (READ | {"prefix": ""}, "prefix: expected 1 to 256"),
        (READ | {"since": -1}, "since: expected Unix milliseconds"),
        (READ | {"since": 1.5}, '"since" must be an integer'),
    ],
)
def test_an_invalid_request_is_refused_with_the_name_of_its_field(request_, reason):
    with pytest.raises(MalformedError) as refused:
        parse(request_)
    assert reason in str(refused.value)


def test_the_list_parser_agrees_with_the_single_one_or_declines():
    payloads = [b'{"id":"1","value":1}', b'{"id":"2","stream":"a","if_version":4,"value":2}']
    expected = tuple(parse_request(payload).command for payload in payloads)
    assert parse_plain(payloads, 100).commands == expected
    assert parse_plain([b'{"id":"3","if_version":4,"value":2}'], 100) is None
