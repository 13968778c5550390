"""Several versions of a class share one stored state without losing each other's data."""

import sys
from dataclasses import dataclass, field, make_dataclass, replace
from datetime import datetime
from typing import Any
from zoneinfo import ZoneInfo

import pytest
from msgspec import Struct

from redpaxos.classes.changes import CHANGE_BYTES, FIRST_VERSION
from redpaxos.classes.replicated import methods_of, read
from redpaxos.classes.runner import FieldError
from redpaxos.classes.wrapping import as_machine
from redpaxos.protocol.errors import ConfigurationError
from tests.classes.classes import Host, stored

NOON = datetime(2030, 1, 1, 12, tzinfo=ZoneInfo("Europe/Berlin"))


def version(names=(), **fields):
    """Return a class with these fields, given as annotation and initial value, whose code can use `names`."""
    known = {"replace": replace, "NOON": NOON, **dict(names)}

    def do(self, code: str) -> None:
        exec(code, known | {"self": self})

    @read
    def show(self, code: str) -> str:
        return repr(eval(code, known | {"self": self}))

    members = {name: first for name, (_, first) in fields.items()}
    hints = {name: hint for name, (hint, _) in fields.items()}
    return type("Shop", (), {"do": do, "show": show, "__annotations__": hints, **members})


def with_rows(*attributes):
    """Return a class whose rows have these extra attributes, in every kind of container."""
    row = make_dataclass("Row", [("count", int), *attributes])
    return version(
        {"Row": row},
        rows=(dict[int, row], {}),
        queue=(list[row], []),
        groups=(dict[str, dict[str, list[row]]], {}),
        last=(row | None, None),
    )


OLD = with_rows()
NEW = with_rows(("note", datetime | None, None), ("tags", list[str], field(default_factory=list)))


def test_a_field_that_a_version_lacks_and_an_initial_value_are_preserved():
    new = Host(version(cents=(int, 0), limit=(int, 3)))
    old = Host(version(cents=(int, 0)), new.machine)
    old.call("do", "self.cents = 1")
    assert new.read("show", "self.limit") == "3"
    old.call("do", "self.cents = 2")
    follower = Host(new.kind, new.machine)
    follower.read("show", "0")
    new.call("do", "self.cents += 1")
    old.call("do", "self.cents += 1")
    assert follower.read("show", "self.cents, self.limit") == "(4, 3)"
    assert old.restarted(version(cents=(int, 0), limit=(int, 5))).read("show", "self.cents, self.limit") == "(4, 3)"


@pytest.mark.parametrize("note", ["None", "NOON"])
@pytest.mark.parametrize(
    ("step", "place"),
    [
        ("self.rows[1].count = 2", "self.rows[1]"),
        ("self.rows[1].count = 2**70", "self.rows[1]"),
        ("self.rows[2] = self.rows.pop(1)", "self.rows[2]"),
        ("self.rows = {key + 1: row for key, row in self.rows.items()}", "self.rows[2]"),
        ("self.queue.reverse()", "self.queue[1]"),
        ("self.groups['a']['b'].insert(0, Row(0))", "self.groups['a']['b'][1]"),
        ("self.last.count = 2", "self.last"),
    ],
)
def test_attributes_that_a_version_lacks_stay_with_their_record(note, step, place):
    new = Host(NEW)
    row = f"Row(1, {note}, ['x'])"
    new.call("do", f"self.rows[1] = {row}; self.queue += [{row}, Row(1)]; self.last = {row}")
    new.call("do", f"self.groups['a'] = {{'b': [{row}]}}")
    assert Host(OLD, new.machine).call("do", step) is None
    assert new.read("show", f"{place}.note, {place}.tags") == new.read("show", f"{note}, ['x']")


def test_an_old_follower_keeps_up_with_new_rows_and_a_new_version_fills_in_defaults():
    new = Host(NEW)
    old = Host(OLD, new.machine)
    for step in ("self.rows[1] = Row(1, None, ['x'])", "self.rows[1].count = 2", "self.rows[2] = self.rows.pop(1)"):
        new.call("do", step)
        assert old.read("show", "[row.count for row in self.rows.values()]") == new.read(
            "show", "[row.count for row in self.rows.values()]"
        )
    old.call("do", "self.rows[3] = Row(2**70); self.rows[4] = Row(4)")
    assert new.read("show", "self.rows[3].tags, self.rows[3].note, self.rows[4].tags") == "([], None, [])"


def test_an_attribute_that_a_method_has_added_may_be_declared_later():
    old = Host(OLD)
    old.call("do", "self.rows[1] = Row(1); self.rows[1].tags = ['x']")
    assert Host(NEW, old.machine).read("show", "self.rows[1].tags") == "['x']"


def test_a_tagged_struct_and_a_dict_with_records_as_keys_load_in_another_version():
    @dataclass(frozen=True)
    class Key:
        name: str

    class Cat(Struct, tag=True):
        homes: dict[Key, int]

    class LaterCat(Cat, tag="Cat"):
        age: int = 0

    new = Host(version({"Cat": LaterCat, "Key": Key}, cat=(LaterCat | None, None)))
    new.call("do", "self.cat = Cat({Key('a'): 1}, 7)")
    assert Host(version(cat=(Cat | None, None)), new.machine).call("do", "self.cat.homes.clear()") is None
    assert new.read("show", "self.cat.homes, self.cat.age") == "({}, 7)"


@pytest.mark.parametrize(("before", "after"), [(list, set), (set, list), (list, tuple), (tuple, list)])
def test_a_field_may_become_another_collection(before, after):
    def with_numbers(kind):
        return version(numbers=(tuple[int, ...] if kind is tuple else kind[int], kind()))

    first = Host(with_numbers(before))
    first.call("do", f"self.numbers = {before.__name__}([1, 0])")
    second = Host(with_numbers(after), first.machine)
    second.call(
        "do", {set: "self.numbers.add(5)", list: "self.numbers.append(5)", tuple: "self.numbers += (5,)"}[after]
    )
    assert second.restarted().read("show", "type(self.numbers).__name__, sorted(self.numbers)") == repr(
        (after.__name__, [0, 1, 5])
    )


@pytest.mark.parametrize("count", ["1", "2**70"])
@pytest.mark.parametrize("unfit", [with_rows(("needed", int)), version(rows=(list[int], []))])
def test_a_version_that_cannot_load_the_state_rejects_calls_and_harms_nothing(unfit, count):
    old = Host(OLD)
    broken = Host(unfit, old.machine)
    for step in ("pass", f"self.rows[1] = Row({count})"):
        old.call("do", step)
        broken.read("show", "0")
    digest = old.machine.digest()
    assert "field 'rows' cannot be loaded" in broken.call("do", "self.rows.clear()").reason
    assert broken.read("show", "self.rows").reason == broken.runner.problem
    assert old.machine.digest() == digest
    old.call("do", "self.rows.clear()")
    assert Host(with_rows(("needed", int)), old.machine).read("show", "self.rows") == "{}"


def test_a_runner_that_could_not_load_recovers_when_the_state_matches_again():
    old = Host(OLD)
    strict = Host(with_rows(("needed", int)), old.machine)
    old.call("do", "self.rows[1] = Row(1)")
    assert strict.read("show", "self.rows").reason
    old.call("do", "self.rows.clear()")
    assert (strict.read("show", "self.rows"), strict.runner.problem) == ("{}", "")


# ---- versions of the state -------------------------------------------------------------------------------------------

COUNTER = version(total=(int, 0), anything=(Any, None))


def test_a_deposed_leaders_second_change_is_stale_after_its_successors_first():
    successor = Host(COUNTER)
    deposed = Host(COUNTER)
    deposed.call("do", "self.total += 1")
    second = deposed.change("do", "self.total += 1")
    successor.call("do", "self.total += 10")
    assert successor.machine.apply(second) is None
    assert successor.read("show", "self.total") == "10"


def test_a_runner_discards_a_change_that_never_reached_the_log():
    host = Host(COUNTER)
    host.call("do", "self.total = 1")
    host.change("do", "self.total = 2")
    assert host.read("show", "self.total") == "1"


def test_a_runner_that_is_far_behind_gets_all_tables():
    leader = Host(COUNTER)
    follower = Host(COUNTER, leader.machine)
    for number in range(3):
        leader.call("do", f"self.anything = bytes([{number}]) * 2_000_000")
    assert leader.machine.job_for(follower.runner.version, [], []).tables is not None
    assert follower.read("show", "self.anything[0]") == "2"


def test_a_snapshot_is_point_in_time_and_requires_finalization():
    host = Host(COUNTER)
    host.call("do", "self.total = 1")
    parts = host.machine.snapshot()
    host.call("do", "self.total = 2")
    assert Host(COUNTER, stored(COUNTER, parts)).read("show", "self.total") == "1"
    with pytest.raises(ValueError, match="needs release 5"):
        as_machine("mine", COUNTER()).restore(host.machine.snapshot())


def test_a_class_that_was_never_called_has_the_same_digest_and_no_parts_in_every_version():
    old = as_machine("mine", COUNTER())
    machine = stored(COUNTER, old.snapshot())
    assert (machine.digest(), list(machine.snapshot()), machine.has_old_state) == (FIRST_VERSION, [], False)


def test_a_stored_class_runs_a_method_only_for_a_checker():
    host = Host(COUNTER)
    host.call("do", "self.total = 41")
    question = methods_of(COUNTER)["show"].encode("self.total + 1")
    assert b"42" in host.machine.query(question)
    assert b"does not run" in host.machine.waiter(question)()
    assert b"does not run" in host.machine.execute(methods_of(COUNTER)["do"].encode("self.total = 0"))


def old_state(code):
    machine = stored(COUNTER)
    machine.execute(methods_of(COUNTER)["do"].encode(code))
    return machine


def test_an_old_state_is_converted_whole_and_once():
    machine = old_state("self.total = 2**70; self.anything = {1: NOON}")
    outdated = machine.converter()()
    machine.execute(methods_of(COUNTER)["do"].encode("self.anything[2] = None"))
    assert machine.apply(machine.converter()()) == b""
    assert machine.apply(outdated) is None
    shown = Host(COUNTER, machine).restarted().read("show", "self.total, self.anything")
    assert shown == repr((2**70, {1: NOON, 2: None}))


@pytest.mark.parametrize("code", ["self.anything = [[]] * 2", f"self.anything = bytes({CHANGE_BYTES})"])
def test_an_old_state_that_cannot_be_stored_has_no_conversion(code):
    with pytest.raises(FieldError):
        old_state(code).converter()()


def test_an_initial_value_that_cannot_be_stored_is_rejected_at_startup():
    with pytest.raises(ConfigurationError, match="field 'lists' cannot be stored"):
        as_machine("mine", version(lists=(list[list[int]], [[]] * 2))())


class Lenient:
    level: int = 0

    def lower(self) -> int:
        self.level -= 1
        return self.level


class Strict(Lenient):
    def __setattr__(self, name, value):
        if value < -1:
            raise ValueError("too low")
        super().__setattr__(name, value)


@pytest.mark.parametrize("has_loaded", [False, True])
def test_a_version_whose_validator_refuses_the_stored_state_rejects_calls(has_loaded):
    lenient = Host(Lenient)
    strict = Host(Strict, lenient.machine)
    (strict if has_loaded else lenient).call("lower")
    lenient.call("lower")
    assert "field 'level' cannot be set (ValueError: too low)" in strict.call("lower").reason
    assert lenient.call("lower") == -3


def throw(error):
    raise error


class ExitingTextError(Exception):
    def __str__(self):
        raise SystemExit


class ExitingArgumentsError(Exception):
    @property
    def args(self):
        raise SystemExit


@pytest.mark.parametrize("error", [ExitingTextError, ExitingArgumentsError])
def test_an_exception_that_exits_when_it_is_described_is_a_result_like_any_other(error):
    host = Host(version({"error": error, "throw": throw}, total=(int, 0)))
    assert host.call("do", "self.total = 1; raise error").type_name == error.__name__
    assert host.read("show", "throw(error())").raised.type_name == error.__name__
    assert host.read("show", "self.total") == "1"


def test_a_class_that_exits_when_its_object_is_copied_rejects_its_calls(monkeypatch):
    host = Host(Lenient)
    monkeypatch.setattr(Lenient, "__copy__", lambda _: sys.exit(), raising=False)
    assert "its object cannot be copied (SystemExit)" in host.call("lower").reason
