"""A mutant survives reformatting, and one that does not apply reports why."""

import sys
from importlib import import_module

import pytest
from msgspec.structs import replace

from tests.verification.mutations.functions import MutationError
from tests.verification.mutations.mutant import Mutant, changed_source, mutated

GATE = """
class Gate:
    def admits(self, age, name):
        return age >= 18 and name != "nobody"
"""
REFORMATTED = """
class Gate:
  def admits(
      self, age, name,
  ):
    return (
        (age
            >= 0x12)
        and name!='nobody'
    )
"""
COMMENTED = '''
class Gate:
    def admits(self, age, name):
        """Return whether age >= 18 and name != "nobody"."""
        return (
            age >= 18  # age >= 18 and name != "nobody"
            and name != "nobody"
        )
'''
SAME_METHOD_NAME = GATE.replace("Gate", "Door")
DERIVED = """
class Open:
    def admits(self, age, name):
        return True

class Gate(Open):
    def admits(self, age, name):
        if not super().admits(age, name):
            return False
        return age >= 18 and name != "nobody"
"""
DECORATED = """
from functools import wraps

def passed_on(function):
    return wraps(function)(lambda *arguments: function(*arguments))

class Gate:
    @staticmethod
    @passed_on
    def admits(age, name):
        return age >= 18 and name != "nobody"
"""
CHILDREN = Mutant("a gate admits children", "Gate.admits", 'age >= 18 and name != "nobody"', "True", "", "")


@pytest.fixture
def package_of(tmp_path, monkeypatch):
    """Return a function that writes the package `venue` from the sources of its modules."""

    def write(**modules):
        package = tmp_path / "venue"
        for name, text in modules.items():
            path = package / f"{name.replace('__', '/')}.py"
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
        monkeypatch.syspath_prepend(tmp_path)
        return package

    yield write
    for name in [name for name in sys.modules if name.partition(".")[0] == "venue"]:
        del sys.modules[name]


def admits_a_child(module):
    return import_module(f"venue.{module}").Gate().admits(7, "Ann")


@pytest.mark.parametrize(
    "text",
    [GATE, REFORMATTED, COMMENTED, GATE + SAME_METHOD_NAME, DERIVED, DECORATED],
    ids=["plain", "reformatted", "commented", "beside a namesake", "with super", "decorated"],
)
def test_a_mutant_applies_regardless_of_formatting(package_of, text):
    with mutated(CHILDREN, package=package_of(gate=text)):
        assert admits_a_child("gate")
    assert not admits_a_child("gate")


def test_a_mutant_follows_its_class_to_another_file(package_of):
    package = package_of(gate="from venue.north.entrance import Gate", north__entrance=GATE)
    with mutated(CHILDREN, package=package):
        assert admits_a_child("north.entrance")


def test_a_name_defined_in_two_modules_must_be_qualified(package_of):
    package = package_of(north=GATE, south=GATE)
    with pytest.raises(MutationError, match=r"write venue\.north:Gate\.admits or"), mutated(CHILDREN, package=package):
        pass
    with mutated(replace(CHILDREN, function="south:Gate.admits"), package=package):
        assert admits_a_child("south")
        assert not admits_a_child("north")


def test_two_mutants_apply_together_in_one_function(package_of):
    any_age = replace(CHILDREN, right="age >= 18", wrong="True")
    any_name = replace(CHILDREN, right="name != 'nobody'", wrong="True")
    with mutated(any_age, any_name, package=package_of(gate=GATE)):
        assert import_module("venue.gate").Gate().admits(7, "nobody")


def test_continuation_lines_are_indented_from_the_outermost_quoted_line():
    source = "def f():\n    if a:\n        b()\n    c()"
    assert changed_source(source, "b()", "b()\nd()") == "def f():\n    if a:\n        b()\n        d()\n    c()"
    assert changed_source(source, "b() c()", "b()\nd()") == "def f():\n    if a:\n        b()\n    d()"


@pytest.mark.parametrize(
    ("change", "said"),
    [
        ({"function": "Gate.lets_in"}, "the product has no function Gate.lets_in"),
        ({"right": "age > 21"}, "0 times, instead of once:\ndef admits"),
        ({"right": "age >= 1"}, "0 times, instead of once"),
        ({"right": "age"}, "2 times, instead of once"),
        ({"wrong": CHILDREN.right}, "has the same code"),
        ({"wrong": "age >="}, "is no Python"),
        ({"wrong": "any(years > 0 for _ in name)"}, "does not know years"),
    ],
    ids=["renamed", "rewritten", "part of a word", "twice", "no change", "bad syntax", "unknown name"],
)
def test_a_mutant_that_does_not_apply_is_rejected_by_name(package_of, change, said):
    package = package_of(gate=GATE)
    with pytest.raises(MutationError, match=said) as refusal, mutated(replace(CHILDREN, **change), package=package):
        pass
    assert CHILDREN.name in str(refusal.value)
    assert not admits_a_child("gate")
