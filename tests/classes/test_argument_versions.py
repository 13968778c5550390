"""Arguments keep their meaning when the caller, the class and its state are of different versions."""

from dataclasses import field, make_dataclass
from datetime import date, datetime, timedelta, timezone
from typing import Annotated, NamedTuple, TypedDict

import pytest
from msgspec import Meta, defstruct
from msgspec.msgpack import decode

from redpaxos.classes.replicated import Answer, asking_for_details, methods_of
from redpaxos.classes.wrapping import as_machine
from redpaxos.protocol.store.formats import RELEASE
from tests.classes.classes import Host

MORNING = datetime(2030, 1, 1, 9, tzinfo=timezone(timedelta(hours=3)))
OLD = [("weight", int)]
NEW = [*OLD, ("unit", str, "kg")]
RECORDS = {
    "dataclass": lambda fields: make_dataclass("Parcel", fields, frozen=True),
    "struct": lambda fields: defstruct("Parcel", fields, frozen=True, tag=True),
    "array": lambda fields: defstruct("Parcel", fields, frozen=True, tag=True, array_like=True),
}
PLACES = {
    "alone": (lambda kind: kind, lambda row: row),
    "optional": (lambda kind: Annotated[kind, Meta(title="row")] | None, lambda row: row),
    "list": (lambda kind: list[kind], lambda row: [type(row)(1), row, type(row)(1)]),
    "set": (lambda kind: frozenset[kind], lambda row: frozenset([row])),
    "beside a zone": (lambda kind: tuple[datetime, kind], lambda row: (MORNING, row)),
    "key": (lambda kind: dict[kind, int], lambda row: {row: 1}),
    "value": (lambda kind: dict[int, kind] | list[int], lambda row: dict.fromkeys(range(20), row)),
    "nested": (lambda kind: NamedTuple("Box", [("row", kind)]) | dict[str, int], lambda row: (row,)),
}


def call(host, kind, name, *args):
    """Call a method as a proxy of this version of the class does."""
    method = methods_of(kind)[name]
    job = host.machine.job_for(host.runner.version, [], [asking_for_details(method.encode(*args))])
    _, (change,) = host.runner.run(job)
    answer = decode(host.machine.apply(change), type=Answer)
    return method.result.decode(answer) if isinstance(answer, bytes) else answer.reason


def depot(hint):
    class Depot:
        def take(self, parcel: hint) -> str:
            return "taken"

    return Depot


def send(value, sent_as, received_as):
    return call(Host(depot(received_as)), depot(sent_as), "take", value)


@pytest.mark.parametrize("record", RECORDS)
@pytest.mark.parametrize("place", PLACES)
def test_an_attribute_that_the_leader_lacks_is_rejected_unless_it_has_its_default(record, place):
    old, new = map(RECORDS[record], (OLD, NEW))
    hint, value = PLACES[place]
    name = "2" if record == "array" else "unit"
    assert f"{name}', which this node's version" in send(value(new(1, "lb")), hint(new), hint(old))
    assert send(value(new(1)), hint(new), hint(old)) == "taken"
    assert send(value(old(1)), hint(old), hint(new)) == "taken"


def test_a_key_that_the_leader_lacks_is_rejected():
    class Old(TypedDict):
        weight: int

    class New(Old, total=False):
        unit: str

    assert "'unit'" in send({"weight": 1, "unit": "lb"}, New, Old)
    assert send({"weight": 1}, New, Old) == "taken"


def test_only_a_default_that_is_always_the_same_may_be_dropped():
    old = make_dataclass("Parcel", OLD)
    constant = make_dataclass("Parcel", [*OLD, ("tags", list[str], field(default_factory=list)), ("fee", float, 0)])
    drawn = make_dataclass("Parcel", [*OLD, ("day", date, field(default_factory=date.today))])
    sentinel = make_dataclass("Parcel", [*OLD, ("note", str, object())])
    assert send(constant(1), constant, old) == "taken"
    assert "'day'" in send(drawn(1), drawn, old)
    assert "'note'" in send(sentinel(1, "fragile"), sentinel, old)


def test_the_other_members_of_a_union_do_not_count():
    parcel = RECORDS["struct"](NEW)
    hint = defstruct("Letter", [], tag=True) | parcel | list[int]
    assert send(parcel(1, "lb"), hint, hint) == send([1], hint, hint) == "taken"


class Diary:
    hour: int = 0

    def note(self, when: datetime) -> tuple[int, datetime]:
        self.hour = when.hour
        return self.hour, MORNING


class ZonedDiary(Diary):
    __redpaxos_time_zones__ = True


def hours(host):
    received, returned = call(host, Diary, "note", MORNING)
    return received, returned.hour


def test_a_converted_class_keeps_utc_until_it_opts_in():
    machine = as_machine("mine", Diary())
    machine.execute(methods_of(Diary)["note"].encode(MORNING))
    machine.turn_to(RELEASE)
    machine.apply(machine.converter()(), is_conversion=True)
    host = Host(Diary, machine)
    assert hours(host) == hours(host.restarted()) == (6, 6)
    assert hours(host.restarted(ZonedDiary)) == hours(Host(Diary)) == (9, 9)
