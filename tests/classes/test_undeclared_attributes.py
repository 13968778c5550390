"""A row's undeclared slots are stored, and an attribute added to a NamedTuple is rejected."""

import pytest

from tests.classes.deploys import Deploy

SLOTTED = """
    class Base:
        __slots__ = ("_left", "_lock", "_notes")
    @dataclass(slots={})
    class Row(Base):
        size: int = 0
        def __post_init__(self): self._left = 9; self._lock = threading.Lock()
    """
POINT = """
    from functools import cached_property
    class Base(NamedTuple):
        x: int
    class Point(Base):
        @cached_property
        def double(self): return 2 * self.x
    """


@pytest.mark.parametrize("has_only_slots", [False, True])
def test_undeclared_slots_are_stored_or_derived(has_only_slots):
    host = Deploy("rows: dict[int, Row] = {}", SLOTTED.format(has_only_slots)).do("self.rows[1] = Row()")
    assert host.show("setattr(self.rows[1], '_notes', re.compile('a'))") == "None"
    host.do("self.rows[1]._left -= 1", "self.rows[1]._notes = []", "self.rows[1]._notes.append(1)")
    assert host.show("(row := self.rows[1])._left, row._notes, row._lock.locked()") == "(8, [1], False)"


@pytest.mark.parametrize("field", ["list[Point] = [Point(1)]", "dict[int, Point] = {0: Point(1)}"])
def test_a_named_tuple_may_cache_but_not_gain_an_attribute(field):
    host = Deploy(f"points: {field}", POINT).do("self.points[0].double")
    assert "Point" in host.rejection("self.points[0].label = 'a'")
