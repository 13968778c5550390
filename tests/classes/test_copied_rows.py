"""A copy of a row keeps the attributes that only another version declares, and a new row does not get them."""

import copy
import pickle
import sys
from types import ModuleType

import pytest

from tests.classes.deploys import Deploy

BODY = "rows: dict[int, Row] = {}; queue: list[Row] = []"
DATACLASS = "@dataclass(frozen=True)\nclass Row:\n    visits: int = 0\n"
STRUCT = "import msgspec\nfrom msgspec.structs import replace\nclass Row(Struct, frozen=True):\n    visits: int = 0\n"
SLOTS = DATACLASS.replace("frozen=True", "slots=True")
METACLASS = """
class Sealed(type):
    def __call__(cls, *arguments, **named): return super().__call__(*arguments, **named)
    def __setattr__(cls, name, value):
        if name == "__reduce_ex__": raise TypeError("sealed")
        super().__setattr__(name, value)
""" + DATACLASS.replace("Row", "Row(metaclass=Sealed)")
OWN_COPIES = (
    DATACLASS
    + "    def __copy__(self): return Row(self.visits)\n    def __deepcopy__(self, memo): return Row(self.visits)\n"
)
REGISTERED = (
    "import copyreg\n@lambda kind: copyreg.pickle(kind, lambda row: (kind, (row.visits,))) or kind\n" + DATACLASS
)
FAX = "    fax: str = ''"


@pytest.mark.parametrize(
    "row",
    [DATACLASS, STRUCT, SLOTS, METACLASS, OWN_COPIES, REGISTERED],
    ids=["dataclass", "Struct", "slots", "metaclass", "own copies", "copyreg"],
)
@pytest.mark.parametrize(
    ("step", "shown"),
    [
        ("self.rows[1] = replace(self.rows.get(1, Row()), visits=2)", "[(2, 'a'), (1, 'b')]"),
        ("self.rows[1] = replace(replace(self.rows[1]), visits=2)", "[(2, 'a'), (1, 'b')]"),
        ("self.rows = {key: replace(row, visits=2) for key, row in self.rows.items()}", "[(2, 'a'), (2, 'b')]"),
        ("self.queue.append(copy.deepcopy(self.rows[2]))", "[(1, 'a'), (1, 'b'), (1, 'b')]"),
        ("self.rows[1] = copy.copy(self.rows[2])", "[(1, 'b'), (1, 'b')]"),
        ("self.rows[1] = getattr(copy, 'replace', replace)(self.rows[1], visits=2)", "[(2, 'a'), (1, 'b')]"),
        ("self.rows[1] = Row(visits=1)", "[(1, ''), (1, 'b')]"),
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


def with_old_row(row, body=BODY):
    """Return a host whose row 1 has a removed attribute."""
    return Deploy(body, row, Deploy(BODY, row + FAX).do("self.rows[1] = Row(0, 'a')"))


def fax_after_rollback(row, host):
    return Deploy(BODY, row + FAX, host).show("self.rows[1].fax")


@pytest.mark.parametrize(("package", "fax"), [("attr._make", "'a'"), ("application", "''")])
def test_only_the_evolve_of_attrs_makes_a_copy(package, fax):
    names = f"names = {{'__name__': {package!r}}}"
    define = "exec('def evolve(inst, **changes): return inst.__class__(**changes)', names)"
    host = with_old_row(DATACLASS).do(f"{names}; {define}; self.rows[1] = names['evolve'](self.rows[1], visits=2)")
    assert fax_after_rollback(DATACLASS, host) == fax


def test_a_struct_is_followed_into_another_module(monkeypatch):
    helpers = ModuleType("row_helpers")
    exec("from msgspec._core import replace\ndef visit(row): return replace(row, visits=2)", vars(helpers))
    monkeypatch.setitem(sys.modules, "row_helpers", helpers)
    host = with_old_row(STRUCT).do("import row_helpers; self.rows[1] = row_helpers.visit(self.rows[1])")
    assert fax_after_rollback(STRUCT, host) == "'a'"


def test_a_struct_is_followed_in_a_method_whose_globals_belong_to_no_module():
    body = f"""
        {BODY}
        names = {{}}
        exec("from msgspec._core import replace\\ndef _visit(self, row): return replace(row, visits=2)", names)
        _visit = names["_visit"]
        del names
        """
    host = with_old_row(STRUCT, body).do("self.rows[1] = self._visit(self.rows[1])")
    assert fax_after_rollback(STRUCT, host) == "'a'"


@pytest.mark.parametrize("row", [DATACLASS, STRUCT], ids=["dataclass", "Struct"])
def test_rows_behave_as_before_outside_a_call(row):
    host = with_old_row(row).do("pass")
    module = sys.modules[host.kind.__module__]
    one = module.Row(visits=3)
    assert copy.copy(one) == copy.deepcopy(one) == module.replace(one) == one
    assert pickle.loads(pickle.dumps(one)) == one  # noqa: S301
    assert b"redpaxos" not in pickle.dumps(one)


@pytest.mark.parametrize("row", [DATACLASS, STRUCT], ids=["dataclass", "Struct"])
def test_a_method_runs_under_the_profile_function_of_its_thread(row):
    host = with_old_row(row)
    called = set()
    former = sys.getprofile()
    sys.setprofile(lambda frame, *_: called.add(frame.f_code.co_name))
    try:
        host.do("def weight(): pass\nweight(); self.rows[1] = replace(self.rows[1], visits=2)")
    finally:
        sys.setprofile(former)
    assert "weight" in called
    assert fax_after_rollback(row, host) == "'a'"


def test_a_method_runs_without_a_profile_function():
    with_old_row(DATACLASS).do("import sys; self.rows[1]; assert sys.getprofile() is None")


@pytest.mark.parametrize("row", [DATACLASS, STRUCT], ids=["dataclass", "Struct"])
def test_a_copy_keeps_the_attribute_in_a_method_that_starts_a_profiler(row):
    step = "import cProfile\nwith cProfile.Profile(): self.rows[1] = replace(self.rows[1], visits=2)"
    assert fax_after_rollback(row, with_old_row(row).do(step)) == "'a'"
