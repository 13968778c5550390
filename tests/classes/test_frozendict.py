"""A `frozendict` is no `dict`, but what it holds is stored and passed like the contents of one."""

from collections import UserDict
from datetime import datetime
from zoneinfo import ZoneInfo

import pytest

from redpaxos.classes.passing import Passed
from redpaxos.classes.values import is_same
from redpaxos.protocol.errors import ConfigurationError
from tests.classes.classes import Host
from tests.classes.deploys import Deploy

ROW = """
    @dataclass
    class Row:
        sizes: frozendict[str, list[int]] = frozendict()
        count: int = 0
    """
HOLDER = "frozendict(a=[])"


@pytest.mark.parametrize(
    ("field", "steps", "shown"),
    [
        (f"x: frozendict[str, list[int]] = {HOLDER}", ["self.x['a'].append(1)"], "frozendict({'a': [1]})"),
        ("x: Any = None", [f"self.x = {HOLDER}", "self.x['a'].append(1)"], "frozendict({'a': [1]})"),
        (
            "x: dict[int, frozendict[str, list[int]]] = {}",
            [f"self.x[0] = {HOLDER}", "self.x[0]['a'].append(1)"],
            "{0: frozendict({'a': [1]})}",
        ),
        (
            "x: frozendict[str, Row] = frozendict()",
            [f"self.x = frozendict(r=Row({HOLDER}))", "self.x['r'].count += 1", "self.x['r'].sizes['a'].append(1)"],
            "frozendict({'r': Row(sizes=frozendict({'a': [1]}), count=1)})",
        ),
    ],
)
def test_a_change_inside_a_frozendict_is_stored(field, steps, shown):
    assert Deploy(field, ROW).do(*steps).show("self.x") == shown


def test_a_class_attribute_that_can_change_inside_needs_an_annotation():
    with pytest.raises(ConfigurationError, match=r"Shop\.SIZES"):
        Deploy(f"count: int = 0\nSIZES = {HOLDER}")
    assert Deploy("count: int = 0\nRATES = frozendict(a=1)").show("self.RATES['a']") == "1"


def test_a_field_keeps_its_entries_when_it_becomes_a_frozendict_and_a_dict_again():
    first = Deploy("x: dict[str, list[int]] = {}").do("self.x['a'] = [1]", "self.x['b'] = []")
    second = Deploy("x: frozendict[str, list[int]] = frozendict()", after=first).do("self.x['b'].append(2)")
    assert second.show("self.x") == "frozendict({'a': [1], 'b': [2]})"
    assert Deploy("x: dict[str, list[int]] = {}", after=second).show("self.x") == "{'a': [1], 'b': [2]}"


def test_a_container_whose_parts_cannot_be_listed_never_counts_as_stored():
    assert not is_same(UserDict(a=[]), UserDict(a=[]))
    assert "cannot be stored" in Deploy("x: Any = None").rejection("self.x = __import__('collections').UserDict()")


class Diary:
    def zone(self, times: frozendict[str, datetime]) -> str:
        return str(times["at"].tzinfo)


def test_a_datetime_inside_an_argument_keeps_its_zone():
    moment = datetime(2030, 7, 1, tzinfo=ZoneInfo("Europe/Berlin"))
    assert Host(Diary).call("zone", frozendict(at=moment)) == "Europe/Berlin"


def test_an_argument_that_would_lose_a_key_is_refused():
    with pytest.raises(TypeError, match="a key would be lost"):
        Passed("the argument", frozendict[float, str]).encode(frozendict({2**53: "a", 2**53 + 1: "b"}))
