"""A method's changes are stored, or the call is rejected with an error that names them."""

import pytest

from redpaxos.classes.changes import CHANGE_BYTES
from redpaxos.classes.values import is_mutable
from redpaxos.protocol.errors import ConfigurationError
from tests.classes.deploys import Deploy

ROWS = "rows: dict[int, Row] = {}"


def row_with(hook):
    return f"""
        RATES = {{"a": 1}}
        @dataclass
        class Item:
            size: int = 0
        @dataclass
        class Row:
            items: list[Item] = field(default_factory=lambda: [Item()])
            def __post_init__(self):
                {hook}
        """


def test_private_attributes_are_stored():
    host = Deploy(ROWS, row_with("self._left = 9; self._past = defaultdict(list); self._gone = 1"))
    host.do("self.rows[1] = Row()", "self.rows[1]._left -= 1", "self.rows[1]._past[1].append(2)")
    host.do("del self.rows[1]._gone")
    assert host.show("(row := self.rows[1])._left, row._past[1], hasattr(row, '_gone')") == "(8, [2], False)"


@pytest.mark.parametrize(
    ("hook", "check"),
    [
        ("self._lock = threading.Lock()", "not row._lock.locked()"),
        ("self._rates = RATES", "row._rates is RATES"),
        ("self._first = self.items[0]", "row._first is row.items[0]"),
        ("self.items[0]._parent = self", "row.items[0]._parent is row"),
    ],
)
def test_a_private_attribute_that_cannot_be_stored_is_derived_again(hook, check):
    host = Deploy(ROWS, row_with(f"self._left = 9; {hook}"))
    host.do("self.rows = {1: Row(), 2: Row()}", "self.rows[1]._left = 8")
    assert host.show(f"[(row._left, {check}) for row in self.rows.values()]") == "[(8, True), (9, True)]"


def test_a_change_inside_a_derived_attribute_is_rejected():
    host = Deploy(ROWS, row_with("self._ids = itertools.count()"))
    host.do("self.rows[1] = Row()", "self.rows[1]._word = re.compile('a')")
    assert "'_ids' of Row" in host.rejection("next(self.rows[1]._ids)")


@pytest.mark.parametrize("name", ["_best", "_other"])
@pytest.mark.parametrize("cached", ["7", "self.rows[1].items[0]", "self.rows[2]"])
def test_a_read_may_cache_anything_in_a_private_attribute(name, cached):
    host = Deploy(ROWS, row_with("self._best = None")).do("self.rows = {1: Row(), 2: Row()}")
    assert host.show(f"setattr(self.rows[1], {name!r}, {cached})") == "None"
    assert host.do("self.rows[1].items[0].size = 1").show("self.rows[1]") == "Row(items=[Item(size=1)])"


KEYED = """
    @dataclass(unsafe_hash=True)
    class Key:
        name: str
        uses: int = field(default=0, compare=False)
    @dataclass(eq=False)
    class Twin: ...
    """


@pytest.mark.parametrize(
    ("field", "step", "shown"),
    [
        ("set[Key] = {Key('a')}", "for key in self.all: key.uses += 1", "uses=2"),
        ("dict[Key, int] = {Key('a'): 1}", "for key in self.all: key.uses += 1", "uses=2"),
        ("set[Key] = {Key('a')}", "self.all.clear(); self.all.add(Key('a', 5))", "uses=5"),
        ("set[int] = {1}", "self.all.clear(); self.all.add(True)", "{True}"),
        ("dict[int, Any] = defaultdict(int)", "self.all.default_factory = list", "list"),
        ("deque[int] = deque(maxlen=1)", "self.all = deque(maxlen=2)", "maxlen=2"),
    ],
)
def test_a_change_that_equality_does_not_show_is_stored(field, step, shown):
    assert shown in Deploy(f"all: {field}", KEYED).do("pass", step, step).show("self.all")


@pytest.mark.parametrize("step", ["self.items.add(Twin())", "self.keys[Twin()] = 1"])
def test_keys_that_would_be_stored_as_one_are_rejected(step):
    host = Deploy("items: set[Twin] = set(); keys: dict[Twin, int] = {}", KEYED).do(step)
    assert "cannot be told apart" in host.rejection(step)


@pytest.mark.parametrize(
    ("field", "step", "shown"),
    [
        ("defaultdict[str, deque[int]] = defaultdict(deque)", "self.all['a'].appendleft(1)", "deque([1, 1])"),
        ("Counter[str] = Counter()", "self.all.update('a')", "Counter({'a': 2})"),
        ("OrderedDict[str, int] = OrderedDict(a=1, b=2)", "self.all.move_to_end('a')", "OrderedDict"),
        ("Any = deque(maxlen=1)", "self.all.append(1)", "deque([1], maxlen=1)"),
    ],
)
def test_the_collections_of_the_standard_library_are_fields(field, step, shown):
    assert shown in Deploy(f"all: {field}").do(step, step).show("self.all")


def test_a_collection_of_an_unsupported_type_is_refused():
    with pytest.raises(ConfigurationError, match="field 'all'"):
        Deploy("all: deque[threading.Thread] = deque()")


def test_a_nested_container_that_is_too_large_gets_advice():
    reason = Deploy("all: dict[int, list[bytes]] = {}").rejection(f"self.all[1] = [bytes({CHANGE_BYTES})]")
    assert "flat dict with tuple keys" in reason


def test_an_unloaded_runner_rebuilds_its_object():
    host = Deploy("total: int = 0").do("self.total = 1")
    host.runner.unload()
    assert host.runner.instance is None
    assert host.do("self.total += 1").runner.instance.total == 2


def test_a_dict_whose_factory_would_not_round_trip_is_rejected():
    host = Deploy("all: Any = None", "def zero(): return 0\nformer = zero\ndef zero(): return 1")
    assert "would come back as another" in host.rejection("self.all = defaultdict(former)")


def test_an_unfrozen_attrs_class_is_mutable_even_if_it_is_hashable():
    assert is_mutable(type("Row", (), {"__attrs_attrs__": (), "__hash__": lambda _: 1}))
