"""A `datetime` keeps its zone as an argument and as a result, and release 4 still gets the same instant in UTC."""

from dataclasses import dataclass, make_dataclass
from datetime import UTC, datetime, timedelta, timezone
from typing import Any, NamedTuple
from zoneinfo import ZoneInfo

import pydantic
import pytest
from msgspec import Struct
from msgspec.msgpack import decode

from redpaxos.classes.passing import Passed
from redpaxos.classes.replicated import ReplicatedClass, asking_for_details, methods_of
from redpaxos.classes.zones import without_zones
from redpaxos.machine import read
from tests.classes.classes import Host

BERLIN = datetime(2030, 7, 1, 0, 30, tzinfo=ZoneInfo("Europe/Berlin"))
TOKYO = BERLIN.astimezone(ZoneInfo("Asia/Tokyo"))
IN_UTC = BERLIN.astimezone(UTC)


@dataclass(frozen=True)
class Flight:
    departure: datetime
    arrival: datetime


class Alarm(Struct, frozen=True):
    at: datetime | None


class Span(NamedTuple):
    begin: datetime
    days: int


class Diary:
    last: datetime | None = None

    def note(self, at: datetime, until: datetime = TOKYO) -> datetime:
        self.last = at
        return at

    @read
    def same(self, at: datetime) -> datetime:
        return at


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (datetime, BERLIN),
        pytest.param(datetime, BERLIN.replace(month=10, day=27, hour=2, fold=1), id="the hour that comes twice"),
        pytest.param(datetime, BERLIN.replace(month=3, day=31, hour=2), id="the hour that is skipped"),
        (datetime, BERLIN.replace(tzinfo=timezone(timedelta(hours=-3), "ART"))),
        (list[datetime], [BERLIN, IN_UTC, TOKYO, BERLIN.replace(tzinfo=None)]),
        (dict[datetime, datetime], {BERLIN: TOKYO}),
        (frozenset[tuple[datetime, int]], frozenset({(TOKYO, 1)})),
        (Flight, Flight(BERLIN, TOKYO)),
        (Alarm, Alarm(BERLIN)),
        (Span, Span(BERLIN, 2)),
        (Any, {"at": [BERLIN]}),
    ],
)
def test_a_time_keeps_its_zone_and_its_plain_bytes_are_those_of_release_4(hint, value):
    passed = Passed("it", hint)
    encoded = passed.encode(value)
    assert repr(passed.decode(encoded)) == repr(value)
    assert without_zones(encoded) == passed.encode_unchecked(value)


def test_a_zone_of_another_library_arrives_as_its_offset():
    parsed = pydantic.TypeAdapter(datetime).validate_python("2030-07-01T00:30:00+02:00")
    passed = Passed("it", datetime)
    assert passed.decode(passed.encode(parsed)).isoformat() == "2030-07-01T00:30:00+02:00"


def test_a_zone_is_restored_in_another_version_of_a_record():
    earlier = make_dataclass("Flight", [("arrival", datetime)])
    flight = Passed("it", earlier).decode(Passed("it", Flight).encode(Flight(BERLIN, TOKYO)))
    assert repr(flight.arrival) == repr(TOKYO)


def test_a_zone_that_the_host_lacks_is_refused():
    passed = Passed("it", datetime)
    with pytest.raises(TypeError, match="install the package tzdata"):
        passed.decode(passed.encode(BERLIN).replace(b"Berlin", b"Nilreb"))


def test_a_method_gets_the_zone_and_only_a_caller_that_asks_for_details_gets_it_back():
    host = Host(Diary)
    assert repr(host.call("note", BERLIN)) == repr(IN_UTC)
    assert repr(host.read("same", BERLIN)) == repr(IN_UTC)
    same = methods_of(Diary)["same"]
    job = host.machine.job_for(host.runner.version, [asking_for_details(same.encode(BERLIN))], [])
    (answer,), _ = host.runner.run(job)
    assert repr(same.result.decode(decode(answer))) == repr(BERLIN)


def test_a_replica_that_runs_the_call_gets_utc_as_its_peers_of_release_4_do():
    note = methods_of(Diary)["note"]
    command = asking_for_details(note.encode(BERLIN))
    _, arguments, *_ = decode(command)
    assert {name: decode(encoded) for name, encoded in arguments.items()} == {"at": IN_UTC}
    diary = Diary()
    ReplicatedClass(diary).execute(command)
    assert repr(diary.last) == repr(IN_UTC)
