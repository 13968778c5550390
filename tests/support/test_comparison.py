"""Results compare and hash by their main fields."""

import pytest
from msgspec.structs import replace

from redpaxos.client.entries import Entry
from redpaxos.client.lookup import Lookup
from redpaxos.consumers import ConsumerStatus
from redpaxos.decisions import Decision
from redpaxos.protocol.ballot import Ballot
from redpaxos.rpc.log_reader import LoggedCommand
from redpaxos.tracing.events import ProtocolEvent

BALLOT = Ballot(1, "n1")
PLACE = {"stream": "a", "version": 2}


@pytest.mark.parametrize(
    ("plain", "ignored", "compared"),
    [
        (
            Decision(1, BALLOT, 0, 1, "id", True, b"1"),
            PLACE | {"count": 2, "is_repeat": True, "time_milliseconds": 5, "encoded_headers": b"x", "group": "g"},
            {"mine": False},
        ),
        (Entry(1, 0, BALLOT, "id", b"1"), PLACE | {"time": 5, "encoded_headers": b"x"}, {"count": 2}),
        (Lookup("id", "absent", None, False, 1), {"is_producer": True}, {"trimmed": True}),
        (ConsumerStatus("c", "", 1, 0, (), ()), {"trimmed": True, "blocked": True}, {"lag": 1}),
        (LoggedCommand(1, "id", b"1"), PLACE, {"json": b"2"}),
        (ProtocolEvent(0, "accept", "n1", "n2", "log", BALLOT), {"ids": ("a",), "conditional": True}, {"slot": 1}),
    ],
)
def test_only_the_main_fields_count(plain, ignored, compared):
    same, other = replace(plain, **ignored), replace(plain, **compared)
    assert (plain == same, plain != same, hash(plain) == hash(same)) == (True, False, True)
    assert (plain == other, plain != other, plain == "text") == (False, True, False)
