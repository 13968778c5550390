"""A copy of a row keeps the attributes that only another version declares, and a new row does not get them."""

import cProfile
import sys
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from types import SimpleNamespace

import pytest
from msgspec import structs

from redpaxos.paxos.machines.classes.copies import CopyWatch, replace_struct
from redpaxos.paxos.machines.classes.records import Mismatch
from tests.unit.machines.deploys import Deploy

BODY = "rows: dict[int, Row] = {}; queue: list[Row] = []"
DATACLASS = "@dataclass(frozen=True)\nclass Row:\n    visits: int = 0\n"
STRUCT = "import msgspec\nfrom msgspec.structs import replace\nclass Row(Struct, frozen=True):\n    visits: int = 0\n"
FAX = "    fax: str = ''"


@pytest.mark.parametrize("row", [DATACLASS, STRUCT], ids=["dataclass", "Struct"])
@pytest.mark.parametrize(
    ("step", "shown"),
    [
        ("self.rows[1] = replace(self.rows.get(1, Row()), visits=2)", "[(2, 'a'), (1, 'b')]"),
        ("self.rows[1] = replace(replace(self.rows[1]), visits=2)", "[(2, 'a'), (1, 'b')]"),
        ("self.rows = {key: replace(row, visits=2) for key, row in self.rows.items()}", "[(2, 'a'), (2, 'b')]"),
        ("self.queue.append(copy.deepcopy(self.rows[2]))", "[(1, 'a'), (1, 'b'), (1, 'b')]"),
        ("self.rows[1] = copy.copy(self.rows[2])", "[(1, 'b'), (1, 'b')]"),
        ("self.rows[1] = Row(1)", "[(1, ''), (1, 'b')]"),
        ("replace(self.rows[1]); self.rows[1] = replace(Row(), visits=2)", "[(2, ''), (1, 'b')]"),
    ],
)
def test_only_a_copy_keeps_a_removed_attribute(row, step, shown):
    first = Deploy(BODY, row + FAX).do("self.rows = {1: Row(1, 'a'), 2: Row(1, 'b')}")
    second = Deploy(BODY, row, first).do(step)
    third = Deploy(BODY, row + FAX, second)
    assert third.show("[(row.visits, row.fax) for row in [*self.rows.values(), *self.queue]]") == shown


def test_repeated_updates_keep_the_attribute_and_no_former_rows():
    first = Deploy(BODY, STRUCT + FAX).do("self.rows[1] = Row(0, 'a')")
    second = Deploy(BODY, STRUCT, first)
    second.do(*["self.rows[1] = msgspec.structs.replace(self.rows[1], visits=self.rows[1].visits + 1)"] * 5)
    assert len(second.runner._live.shared.unknown) == 1  # noqa: SLF001
    assert Deploy(BODY, STRUCT + FAX, second).show("self.rows") == "{1: Row(visits=5, fax='a')}"


def test_the_profile_function_follows_attrs_and_exposes_msgspec():
    """Coverage cannot see a profile function that the interpreter calls."""
    row_class = dataclass(type("Row", (), {}))
    original, copy = row_class(), row_class()
    unknown = {id(original): Mismatch(original, {"fax": b""}, [])}
    watch = CopyWatch(unknown)
    names = {"__name__": "attr._make", "replace": sys.modules["msgspec._core"].replace}
    code = SimpleNamespace(co_name="evolve", co_names=("replace", "structs", "len"))
    frame = SimpleNamespace(f_code=code, f_globals=names, f_locals={"inst": original})
    for event, result in [("call", None), ("c_call", len), ("return", None), ("return", copy)]:
        watch.on_event(frame, event, result)
    assert unknown.keys() == {id(original), id(copy)}
    assert names["replace"] is structs.replace is replace_struct
    assert replace_struct(Mismatch(1, {}, []), record=2).record == 2


def test_a_profiler_keeps_running_after_the_call():
    with cProfile.Profile():
        former = sys.getprofile()
        assert CopyWatch({}).run(lambda: structs.replace) is replace_struct
        assert sys.getprofile() is former


def test_a_profile_function_is_restored_after_a_call_that_raises():
    def profile(*_):
        pass

    former = sys.getprofile()
    sys.setprofile(profile)
    try:
        with pytest.raises(IndexError):
            CopyWatch({}).run([].pop)
        assert sys.getprofile() is profile
    finally:
        sys.setprofile(former)


def test_other_threads_are_not_profiled():
    with ThreadPoolExecutor(1) as pool:
        assert CopyWatch({}).run(lambda: pool.submit(sys.getprofile).result()) is None
