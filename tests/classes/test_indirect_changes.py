"""A change to a record's cached property is rejected and undone, unless the property only serves as a cache."""

import pytest

from tests.classes.deploys import Deploy

TYPES = """
    from functools import cached_property
    from heapq import heappush
    @dataclass
    class Row:
        lines: list[list[int]] = field(default_factory=lambda: [[1], [2]])
        size: int = 0
        _seen: ClassVar[dict]
        @cached_property
        def total(self): return len(self.lines)
        @cached_property
        def ordered(self): return sorted(self.lines)
        @cached_property
        def _memo(self): return {}
        @cached_property
        def _seen(self): return {}
        @cached_property
        def fatal(self): raise SystemExit
    """
BODY = """
    rows: dict[int, Row] = dict([(1, Row())])
    def run(self) -> None:
        row = self.rows[1]
        {}
    """


@pytest.mark.parametrize(
    ("step", "name", "shown"),
    [
        ("row._memo[1] = 2", "Row._memo", "self.rows[1]._memo"),
        ("row.total += 1", "Row.total", "self.rows[1].total"),
        ("heappush(row.ordered, [0])", "Row.ordered", "self.rows[1].ordered"),
        ("self.rows[2] = new = Row(); new.total = 7", "Row.total", "self.rows"),
        ("row.fatal = 1", "cached_property", "self.rows"),
    ],
)
def test_the_change_is_rejected_and_undone(step, name, shown):
    host = Deploy(BODY.format(step), TYPES)
    before = host.show(shown)
    assert name in host.call("run").reason
    assert host.show(shown) == before


@pytest.mark.parametrize(
    "step",
    [
        "row.total += 1; row.lines.append([3])",
        "row.total, row.ordered, row.ordered; row.lines.clear()",
        "row.ordered[0][0] = 9",
        "row.ordered; del row.ordered; row.ordered; row.lines.clear()",
        "row.ordered.clear(); del row.ordered",
        "row._seen[1] = 2",
        "Row().total = 7",
    ],
)
def test_caches_are_accepted(step):
    assert Deploy(BODY.format(step), TYPES).call("run") is None


def test_deleting_an_empty_cache_raises_normally():
    row = Deploy(BODY.format("pass"), TYPES).do("pass").runner.instance.rows[1]
    with pytest.raises(AttributeError, match="total"):
        del row.total
