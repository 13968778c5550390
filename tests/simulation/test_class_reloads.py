"""`simulate` reloads a replicated class between calls, and reports what a restart would lose."""

import logging
import threading
from collections import OrderedDict, deque
from dataclasses import dataclass
from functools import cached_property
from types import SimpleNamespace

import pytest

from redpaxos.machine import read
from redpaxos.simulation import Simulate
from redpaxos.simulation.checkers.objects import first_difference


@dataclass(eq=False)
class Meter:
    unit: str = "kWh"

    def __post_init__(self):
        self._reading = 0
        self._lock = threading.Lock()

    def advance(self):
        self._reading += 1

    def reading(self):
        return self._reading

    @cached_property
    def label(self):
        return self.unit.upper()


USED_METERS = []


class Meters:
    log = logging.getLogger("meters")
    BARE = 0
    rows: dict[str, Meter]

    def __init__(self) -> None:
        self.rows = {"gas": Meter()}

    def tick(self) -> str:
        meter = self.rows["gas"]
        USED_METERS.append(meter)
        meter.advance()
        self.log.debug("tick")
        return meter.label

    def tick_unnoticed(self) -> None:
        dict.get(self.rows, "gas").advance()

    def tick_bare(self) -> None:
        Meters.BARE += 1

    @read
    def reading(self) -> int:
        return self.rows["gas"].reading()


def violation_of(call):
    return Simulate().run(1, Meters, [call], [lambda meters: meters.reading()]).violation


def test_each_call_gets_a_newly_loaded_object():
    USED_METERS.clear()
    assert violation_of(lambda meters: meters.tick()) is None
    assert len(set(USED_METERS)) == len(USED_METERS)
    assert max(meter.reading() for meter in USED_METERS) > 3


def test_a_lost_change_is_reported_with_its_path():
    violation = violation_of(lambda meters: meters.tick_unnoticed())
    assert "rows['gas']._reading is 1, and 0 after a reload" in violation.text


def test_a_change_that_cannot_be_stored_is_reported():
    violation = violation_of(lambda meters: meters.tick_bare())
    assert "a call was rejected" in violation.text
    assert "Meters.BARE" in violation.text


@dataclass(slots=True)
class Slotted:
    value: object


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (1, True),
        ([1], (1,)),
        ([1], [1, 2]),
        ([10**5000], [10**5001]),
        ({1: 0, 2: 0}, {2: 0, 1: 0}),
        (OrderedDict(a=1), OrderedDict(a=2)),
        (deque(maxlen=2), deque()),
        ({Meter("a")}, {Meter("b")}),
        ({Meter("a"): 0}, {Meter("b"): 0}),
        (Slotted(1), Slotted(2)),
    ],
)
def test_values_that_a_method_can_tell_apart_differ(before, after):
    assert first_difference(SimpleNamespace(x=before), SimpleNamespace(x=after)).startswith("field 'x'")


def test_cycles_locks_and_set_order_do_not_count_as_differences():
    one, other = [{0, 8}, Meter()], [{8, 0}, Meter()]
    one.append(one)
    other.append(other)
    assert first_difference(SimpleNamespace(x=one), SimpleNamespace(x=other)) == ""
