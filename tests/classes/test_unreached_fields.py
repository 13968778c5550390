"""A field that a method does not access costs nothing, and indirect access does not hide a change."""

import copy
import dataclasses
import pickle
import sys
import weakref
from dataclasses import dataclass, field
from typing import Any

import msgspec
import pytest

from redpaxos.classes.replicated import read
from tests.classes.classes import Host

KEPT = {}
NAMES = {"copy": copy, "dataclasses": dataclasses, "pickle": pickle, "weakref": weakref, "msgspec": msgspec}


@dataclass
class Row:
    count: int = 0
    tags: list[str] = field(default_factory=list)


@dataclass
class WiderRow(Row):
    note: str = "wide"


class Methods:
    __slots__ = ()

    def do(self, code: str) -> None:
        exec(code, globals() | NAMES | {"self": self})

    def add(self, row: Row) -> None:
        self.log.append(row)

    @read
    def look(self, code: str) -> str:
        return repr(eval(code, {"self": self}))


@dataclass
class Book[T](Methods):
    log: list[Row] = field(default_factory=list)
    rows: dict[int, Row] = field(default_factory=dict)
    other: Any = None


@dataclass
class WiderBook(Methods):
    log: list[WiderRow] = field(default_factory=list)
    rows: dict[int, WiderRow] = field(default_factory=dict)


@dataclass(slots=True)
class SlimBook(Methods):
    log: list[Row] = field(default_factory=list)
    rows: dict[int, Row] = field(default_factory=dict)
    other: Any = None


class StructBook(msgspec.Struct, Methods):
    log: list[Row] = []
    rows: dict[int, Row] = {}
    other: Any = None


class RegisteredBook(Book):
    def __init_subclass__(cls):
        raise AssertionError("the runner has made a subclass")


SHOWN = "self.log, self.rows, self.other"


def fill(count, row="Row"):
    return f"self.log = [{row}(n) for n in range({count})]; self.rows = {{n: {row}(n) for n in range({count})}}; " + (
        f"self.other = ([Row(n) for n in range({count})],)" if row == "Row" else ""
    )


def require_found(kind, *steps):
    """After each step, check that a follower and a restarted node match an ordinary object."""
    plain = kind()
    expected = []
    for step in (fill(3), *steps):
        plain.do(step)
        expected.append((step, plain.look(SHOWN)))
    leader = Host(kind)
    follower = Host(kind, leader.machine)
    for step, shown in expected:
        assert leader.call("do", step) is None, step
        assert follower.read("look", SHOWN) == leader.restarted().read("look", SHOWN) == shown, step


@pytest.mark.parametrize("kind", [Book, SlimBook, StructBook, RegisteredBook])
@pytest.mark.parametrize(
    ("keeping", "change"),
    [
        ("self.log", "it.append(Row())"),
        ("self.log.append", "it(Row())"),
        ("self.log[1]", "it.count += 1"),
        ("self.log[1].tags", "it.append('a')"),
        ("self.log[:]", "it[2].count += 1"),
        ("weakref.ref(self.log[1])", "it().count += 1"),
        ("vars(self.log[1])", "it['count'] += 1"),
        ("self.rows[1]", "it.count += 1"),
        ("self.rows[1].tags", "it.append('a')"),
        ("self.rows.values()", "list(it)[1].count += 1"),
        ("self.other", "it[0].append(Row())"),
        ("self.other[0][1]", "it.count += 1"),
        ("self", "it.log[0].count += 1"),
        ("copy.copy(self)", "it.log[0].count += 1"),
    ],
)
def test_a_change_through_an_alias_is_found(kind, keeping, change):
    step = f"it = KEPT['it']; {change}"
    require_found(kind, f"KEPT['it'] = {keeping}", "pass", step, "pass", step)


@pytest.mark.parametrize(
    ("kind", "step"),
    [
        (Book, "vars(self)['log'][0].count += 1"),
        (Book, "self.__dict__['log'].pop()"),
        (Book, "self.other = pickle.loads(pickle.dumps(self)).log"),
        (Book, "assert self.__class__ is Book and type(self).__name__ == 'Book'"),
        (Book, "dataclasses.replace(self).log.pop()"),
        (SlimBook, "copy.copy(self).log.pop()"),
        (SlimBook, "getattr(self, 'l' + 'og').pop()"),
        (StructBook, "msgspec.structs.asdict(self)['log'].pop()"),
    ],
)
def test_a_change_is_found_however_the_method_gets_the_field(kind, step):
    require_found(kind, "pass", step, step)


def test_a_change_through_the_kept_attributes_of_the_object_is_found():
    require_found(Book, "KEPT['it'] = vars(self)", "pass", "KEPT['it']['log'].pop()")


def test_a_change_through_an_alias_of_a_new_row_is_found():
    added = "KEPT['it'] = [Row(), Row()]; self.log.append(KEPT['it'][0]); self.rows[9] = KEPT['it'][1]"
    replaced = "KEPT['it'] = [Row(), Row()]; self.log = KEPT['it'][:1]; self.rows = {1: KEPT['it'][1]}"
    change = "for row in KEPT['it']: row.count += 1"
    require_found(Book, added, change, replaced, change)


def test_a_follower_follows_both_ends_of_a_list():
    steps = ["self.log.pop(0); self.log.pop()", "self.log += [Row(7), Row(8)]; del self.log[0]", "self.log.clear()"]
    require_found(Book, *steps, "self.log.append(Row(4))", "self.log[0] = Row(5)")


def step_count(work):
    events = []
    tracer = sys.getprofile()
    sys.setprofile(lambda *_: events.append(None))
    try:
        work()
    finally:
        sys.setprofile(tracer)
    return len(events)


@pytest.mark.slow
@pytest.mark.parametrize(("writer", "kind"), [(Book, Book), (SlimBook, SlimBook), (WiderBook, Book)])
@pytest.mark.parametrize(
    "before",
    [
        ("add", Row()),
        ("do", "self.log.pop(0)"),
        ("do", "log = self.log; self.rows[-1]"),
        ("do", "for row in self.rows.values(): row.count += 1"),
        ("do", "len(dataclasses.asdict(self))"),
    ],
)
def test_one_row_takes_the_same_steps_however_large_the_other_fields_are(writer, kind, before):
    def steps(count):
        first = Host(writer)
        first.call("do", fill(count, "WiderRow" if writer is WiderBook else "Row"))
        leader = Host(kind, first.machine)
        follower = Host(kind, first.machine)
        leader.call("do", "self.other = self.other")
        follower.read("look", "self.rows[5]")
        leader.call(*before)
        changing = step_count(lambda: leader.call("do", "self.rows[5].count += 1"))
        if "values()" in str(before):
            follower.read("look", "0")
        return changing, step_count(lambda: follower.read("look", "self.rows[5]"))

    steps(10)
    assert steps(10) == steps(200)


def test_a_full_comparison_finds_a_change_that_bypassed_the_runner():
    host = Host(Book)
    assert host.runner.field_that_differs() == ""
    host.call("do", fill(3))
    assert host.runner.field_that_differs() == ""
    host.call("do", "dict.get(self.rows, 1).count += 1")
    assert host.runner.field_that_differs() == "rows"
