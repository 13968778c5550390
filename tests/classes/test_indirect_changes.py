"""Changes to added class attributes, large tables, buffers and cached properties are rejected and undone."""

import pytest

from tests.classes.deploys import Deploy

TYPES = """
    import array, bisect, io
    from functools import cached_property
    from heapq import heappush
    @dataclass
    class Row:
        lines: list[list[int]] = field(default_factory=lambda: [[1], [2]])
        size: int = 0
        heap = []
        @cached_property
        def total(self): return len(self.lines)
        @cached_property
        def ordered(self): return sorted(self.lines)
        @cached_property
        def _memo(self): return {}
        @cached_property
        def fatal(self): raise SystemExit
    """
BODY = """
    rows: dict[int, Row] = dict([(1, Row())])
    later: ClassVar[int]
    FLAT = list(range(300))
    NESTED = dict((n, dict(price=n, tags=[])) for n in range(101))
    ROWS = [Row() for _ in range(101)]
    file = io.RawIOBase()
    text = io.StringIO("a")
    data = io.BytesIO(b"a")
    numbers = array.array("i", [1])
    log = logging.Logger("shop")
    log.addHandler(logging.StreamHandler(text))
    def _entry(self, key): return self.NESTED[key]
    def run(self) -> None:
        row = self.rows[1]
        {}
    """


@pytest.mark.parametrize(
    ("step", "name", "shown"),
    [
        ("Shop.added = 5", "Shop.added", "hasattr(Shop, 'added')"),
        ("setattr(type(row), 'added', [])", "Row.added", "hasattr(Row, 'added')"),
        ("heappush(row.heap, 1)", "Row.heap", "Row.heap"),
        ("heappush(self.FLAT, 1)", "FLAT", "self.FLAT"),
        ("heappush(getattr(self, 'FLAT'), 1)", "FLAT", "self.FLAT"),
        ("table = self.FLAT; table += [1]", "FLAT", "self.FLAT"),
        ("a, b = self.FLAT, 1; a[0] = b", "FLAT", "self.FLAT"),
        ("(self.FLAT if row else [])[0] = 1", "FLAT", "self.FLAT"),
        ("self._entry(1)['price'] = 0", "NESTED", "self.NESTED"),
        ("heappush(self.NESTED.get(1)['tags'], 1)", "NESTED", "self.NESTED"),
        ("for entry in self.NESTED.values(): entry.clear()", "NESTED", "self.NESTED"),
        ("for one in self.ROWS: one.lines.clear()", "ROWS", "self.ROWS"),
        ("for one in self.ROWS[:2]: one.size += 1", "ROWS", "self.ROWS"),
        ("print(1, file=self.text)", "text", "self.text.getvalue(), self.text.tell()"),
        ("self.data.write(b'bc')", "data", "self.data.getvalue(), self.data.tell()"),
        ("self.numbers.append(2)", "numbers", "self.numbers"),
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
        "Shop.later = 1; Shop._cache = []; Row.log = logging.getLogger()",
        "self.log.error('a')",
        "row.total += 1; row.lines.append([3])",
        "row.total, row.ordered, row.ordered; row.lines.clear()",
        "row.ordered[0][0] = 9",
        "row.ordered; del row.ordered; row.ordered; row.lines.clear()",
        "row.ordered.clear(); del row.ordered",
        "row._memo[1] = 2",
        "Row().total = 7",
    ],
)
def test_loggers_and_caches_are_accepted(step):
    assert Deploy(BODY.format(step), TYPES).call("run") is None


def test_deleting_an_empty_cache_raises_normally():
    row = Deploy(BODY.format("pass"), TYPES).do("pass").runner.instance.rows[1]
    with pytest.raises(AttributeError, match="total"):
        del row.total


@pytest.mark.parametrize(
    "step",
    [
        "print(self.FLAT[abs(row.size) % len(self.FLAT)], self.FLAT[1 if row else 2], self.FLAT[:2])",
        "print(bisect.bisect(self.FLAT, 1), self.FLAT.index(1), max(self.FLAT, default=0), 1 in self.NESTED)",
        "entry = self.NESTED.get(1); print(entry['price'] if entry else 0)",
        "print(self._entry(1)['price'], self.ROWS[1].size)",
        "for one in self.ROWS: print(one.size)",
        "return self.NESTED[1]",
    ],
)
def test_a_lookup_compares_no_table(step):
    def compared_count(step):
        return len(Deploy(BODY.format(step), TYPES).machine.blueprint.body.before("run"))

    assert compared_count(step) == compared_count("pass")
