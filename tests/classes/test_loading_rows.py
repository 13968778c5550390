"""Loading a row runs no constructor and guesses nothing, and a row that cannot be loaded does not affect other rows."""

import pytest
from msgspec.msgpack import decode, encode

from redpaxos.classes.changes import CallOutcome
from tests.classes.deploys import MODULES, Deploy

ROWS = "rows: dict[int, Row] = {}"
ONE = "row: Row | None = None"


def row(more="", hook="", head="@dataclass\nclass Row"):
    method = f"def __post_init__(self): {hook}" if hook else ""
    return f"RUNS = []\n{head}:\n    size: int\n    {more}\n    {method}\n"


@pytest.mark.parametrize("head", ["@dataclass\nclass Row", "class Row(Struct, frozen=True)"])
@pytest.mark.parametrize(
    ("hint", "value"), [("Row", "Row(1)"), ("dict[int, list[Row]]", "{1: [Row(1)]}"), ("tuple[int, Row]", "1, Row(1)")]
)
def test_a_hook_runs_only_when_a_method_makes_the_row(head, hint, value):
    host = Deploy(f"rows: dict[int, {hint}] = {{}}", row(hook="RUNS.append(1)", head=head))
    assert "Row(size=1)" in host.do(f"self.rows[1] = {value}").show("self.rows")
    assert host.show("RUNS") == "[1]"


def test_a_row_of_a_class_without_an_importable_name_is_stored():
    types = row(hook="pass") + "Row.__qualname__ = 'make.<locals>.Row'"
    host = Deploy("pair: tuple[int, Row] | None = None", types)
    assert host.do("self.pair = 1, Row(2)").show("self.pair[1].size") == "2"


@pytest.mark.parametrize("rest", ["pass", "self.size = 0", "raise ValueError"])
def test_a_row_of_release_5_gets_its_derived_attributes_and_keeps_its_stored_ones(rest):
    host = Deploy(ONE, row(hook=f"self.twice = 2 * self.size; self._left = 1; {rest}")).store_plain("row", {"size": 4})
    assert host.show("vars(self.row)") == "{'size': 4, 'twice': 8, '_left': 1}"


def test_a_call_that_uses_an_attribute_which_cannot_be_derived_is_rejected():
    host = Deploy(ONE, row(hook="self.share = 1 / self.size")).store_plain("row", {"size": 0})
    assert "lacks the attribute 'share'" in host.rejection("self.row.size = 1; self.row.share")
    assert host.show("self.row.size") == "0"


@pytest.mark.parametrize("declaration", ["twice: int = field(init=False)", "twice: int = 0"])
def test_a_later_hook_derives_a_new_attribute_once_it_is_annotated(declaration):
    old = Deploy(ONE, row(hook="self._left = 9; self._gone = 1"))
    old.do("self.row = Row(1)", "self.row._left = 2; del self.row._gone")
    hook = "self._left = 9; self._gone = 1; self.twice = 2 * self.size"
    unannotated = Deploy(ONE, row(hook=hook), old)
    assert "annotate it as a field" in unannotated.rejection("self.row.size = 5; self.row.twice")
    assert "'twice'" in unannotated.read("show", "self.row.twice").reason
    new = Deploy(ONE, row(declaration, hook), old)
    assert new.show("self.row._left, self.row.twice, hasattr(self.row, '_gone')") == "(2, 2, False)"


def without_marks(host, absent=None):
    """Store the rows again as releases 6 to 14 did, which listed deleted attributes and marked no row as complete."""
    (edit,) = host.machine.blueprint.whole_state(host.runner.instance)
    for key, value in list(edit.written.items())[1:]:
        name, (declared, added) = decode(value[1:])
        assert added.pop("__absent__") == encode([])
        added |= {"__absent__": encode(absent)} if absent else {}
        edit.written[key] = value[:1] + encode((name, (declared, added)))
    host.machine.apply(encode(CallOutcome(host.machine.version, encode([edit]), b"")))
    return host


def test_an_unmarked_row_gets_what_a_later_hook_derives_but_not_what_was_deleted():
    hook = "self._left = 9; self._gone = 1"
    old = Deploy(ROWS, row(hook=hook)).do("self.rows[1] = one = Row(1); one._left = 2; del one._gone")
    assert without_marks(old, ["_gone"]).show("vars(self.rows[1])") == "{'size': 1, '_left': 2}"
    new = Deploy(ROWS, row(hook=f"{hook}; self.twice = 2 * self.size"), old)
    assert new.show("vars(self.rows[1])") == "{'size': 1, '_left': 2, 'twice': 2}"


def test_the_hook_of_an_unmarked_row_does_not_reset_the_rows_inside_it():
    types = "@dataclass\nclass Item: ...\n" + row("item: Item", hook="self.item._left = 9")
    host = Deploy(ROWS, types).do("self.rows[1] = Row(1, Item()); self.rows[1].item._left = 2")
    assert without_marks(host).show("self.rows[1].item._left") == "2"


def test_unmarked_rows_are_not_written_again_only_to_mark_them():
    host = without_marks(Deploy(ROWS, row(hook="pass")).do("self.rows = {1: Row(1), 2: Row(2)}"))
    version = host.machine.version
    assert host.do("self.rows = dict(self.rows)").machine.version == version


def test_a_missing_attribute_of_a_row_without_a_hook_is_an_ordinary_exception():
    assert Deploy(ONE, row()).call("do", "Row(1).twice").type_name == "AttributeError"


SHAPES = """
class Pair(NamedTuple):
    row: Row
class Cat(Struct, tag=True, array_like=True):
    row: Row
class Dog(Cat): ...
"""


@pytest.mark.parametrize(
    ("hint", "plain", "shown"),
    [
        ("Pair", [{"size": 1}], "Pair(row=Row(size=1))"),
        ("Cat | Dog", ["Dog", {"size": 1}], "Dog(row=Row(size=1))"),
        ("Annotated[tuple[Row, Literal['a']], Meta(title='a')]", [{"size": 1}, "a"], "(Row(size=1), 'a')"),
        ("dict[int, Row]", {key: {"size": 1} for key in range(20)}, "19: Row(size=1)"),
    ],
)
def test_a_row_of_release_5_loads_in_any_place_though_its_check_fails(hint, plain, shown):
    host = Deploy(f"all: {hint} | None = None", row(hook="raise ValueError") + SHAPES)
    assert shown in host.store_plain("all", plain).show("self.all")


def test_attributes_without_names_are_not_dropped():
    host = Deploy("cat: Cat | None = None", row() + SHAPES).store_plain("cat", ["Cat", {"size": 1}, 7])
    assert "more attributes" in host.rejection("self.cat.row.size = 2")


def test_a_subclass_is_found_in_a_renamed_module_and_never_becomes_its_base():
    types = row() + "class Large(Row): ..."
    first = Deploy(ROWS, types).do("self.rows = {1: Row(1), 2: Large(2)}")
    assert Deploy(ROWS, types, first, MODULES[1]).show("self.rows[2]") == "Large(size=2)"
    assert "Large is not found" in Deploy(ROWS, row(), first).do("self.rows[1].size = 3").rejection("self.rows[2]")


def test_the_annotated_record_may_be_renamed():
    first = Deploy(ONE, row(hook="pass")).do("self.row = Row(1)")
    assert Deploy(ONE.replace("Row", "Line"), row().replace("Row", "Line"), first).show("self.row") == "Line(size=1)"


PLACES = f"{ROWS}; {ONE}; queue: list[Row] = []\ndef clone(self) -> None: self.rows[2] = replace(self.rows[1])"
FILL = "self.rows[1] = Row(1); self.row = Row(1); self.queue = [Row(1)]"


@pytest.mark.parametrize(
    ("step", "paid_count"),
    [
        ("self.rows[1] = Row(2)", 2),
        ("self.clone()", 4),
        ("self.rows[1] = replace(self.rows[1], size=2)", 3),
        ("self.row = replace(self.row, size=2)", 3),
        ("self.rows = copy.deepcopy(self.rows)", 3),
        ("self.queue = [replace(one) for one in self.queue]", 3),
        ("self.queue.append(replace(self.rows.pop(1)))", 3),
    ],
)
def test_an_older_version_gives_a_newer_attribute_to_copies_but_not_to_new_rows(step, paid_count):
    newer = row("is_paid: bool = False")
    first = Deploy(PLACES, newer).do(FILL.replace("Row(1)", "Row(1, True)"))
    old = Deploy(PLACES, row(), first).do(step)
    assert Deploy(PLACES, newer, old).show("self.rows, self.row, self.queue").count("is_paid=True") == paid_count


def test_a_typed_dict_keeps_a_newer_key_with_its_type():
    head = "class Row(TypedDict)"
    newer = row("day: NotRequired[date]", head=head)
    first = Deploy(ROWS, newer).do("self.rows[1] = {'size': 1, 'day': date.min}")
    old = Deploy(ROWS, row(head=head), first).do("self.rows[1]['size'] = 2", "self.rows[2] = {'size': 2**70, 'n': 1}")
    assert "'day'" in old.rejection("self.rows[1]['size'] = 2**70")
    assert Deploy(ROWS, newer, old).show("self.rows[1]") == "{'size': 2, 'day': datetime.date(1, 1, 1)}"


@pytest.mark.parametrize("place", ["self.rows[1]", "self.row", "self.queue[0]"])
@pytest.mark.parametrize(
    "newer",
    [
        row("token: UUID = field(default_factory=uuid4)"),
        row("token: date = field(default_factory=lambda: date.today())"),
        row("token: list = field(default_factory=lambda: ['a'])"),
        row("token: UUID = field(init=False)", hook="self.token = uuid4()"),
    ],
)
def test_a_random_default_is_stored_before_a_caller_sees_it(place, newer):
    new = Deploy(PLACES, newer, Deploy(PLACES, row()).do(FILL))
    assert new.read("show", f"{place}.size") == "1"
    assert "'token'" in new.read("show", f"{place}.token").reason
    new.do("self.rows[2] = Row(2)", f"self.rows[2]; RUNS.append({place}.token)")
    assert new.restarted().read("show", f"[{place}.token] == RUNS") == "True"


@pytest.mark.parametrize(("factory", "shown"), [("list", "[]"), ("Empty", "Empty()")])
def test_a_constant_default_can_be_read_immediately(factory, shown):
    newer = "@dataclass\nclass Empty: ...\n" + row(f"more: Any = field(default_factory={factory})")
    assert Deploy(ONE, newer, Deploy(ONE, row()).do("self.row = Row(1)")).show("self.row.more") == shown


def test_a_list_or_dict_may_become_another_collection_of_the_standard_library():
    first = Deploy("queue: list[int] = [1]; last: dict[int, int] = {1: 1, 2: 2}").do("pass")
    second = Deploy("queue: deque[int] = deque(); last: OrderedDict[int, int] = OrderedDict()", after=first)
    second.do("self.queue.appendleft(0); self.last.move_to_end(1)")
    assert second.show("self.queue, list(self.last)") == "(deque([0, 1]), [2, 1])"


def test_keys_that_are_equal_in_one_version_are_not_merged():
    head = "@dataclass(frozen=True)\nclass Row"
    body = "rows: dict[Row, int] = {}"
    first = Deploy(body, row("more: int", head=head)).do("self.rows = {Row(1, 1): 1, Row(1, 2): 2}")
    assert "two stored keys are equal" in Deploy(body, row(head=head), first).rejection("len(self.rows)")


STATES = "rows: dict[int, S] = {}; queue: list[S] = []; keys: dict[S, int] = {}; seen: set[S] = set(); one: S = 'a'"
NEWER = "S = Literal['a', 'b']"


@pytest.fixture
def rolled_back():
    fill = "self.rows = {1: 'a', 2: 'b'}; self.queue += 'ab'; self.keys['b'] = 1; self.seen.add('b'); self.one = 'b'"
    return Deploy(STATES, "S = Literal['a']", Deploy(STATES, NEWER).do(fill))


def test_an_unreadable_value_is_kept_while_other_calls_continue(rolled_back):
    rolled_back.do("del self.rows[1]; self.queue.reverse(); self.keys['a'] = 2; self.seen.add('a')")
    assert rolled_back.show("list(self.rows), self.queue[1]") == "([2], 'a')"
    shown = Deploy(STATES, NEWER, rolled_back).show("self.rows, self.queue, self.keys, sorted(self.seen), self.one")
    assert shown == "({2: 'b'}, ['b', 'a'], {'b': 1, 'a': 2}, ['a', 'b'], 'b')"


@pytest.mark.parametrize(
    "step",
    [
        "self.rows[2] = 'a'",
        "try: self.rows[2]\nexcept BaseException: pass",
        "self.queue.count('a')",
        "''.join(self.queue)",
        "repr(self.keys)",
        "self.one == 'a'",
        "self.queue.append(self.one)",
    ],
)
def test_a_call_that_uses_an_unreadable_value_is_rejected(rolled_back, step):
    assert "cannot be loaded" in rolled_back.rejection(f"del self.rows[1]\n{step}")


def test_a_setattr_of_the_class_does_not_change_a_loaded_value():
    body = "total: int = 0\ndef __setattr__(self, name, value): vars(self)[name] = 2 * value"
    assert Deploy(body).do("self.total = 1").show("self.total") == "2"


def test_an_unreadable_item_cannot_move_to_a_list_of_another_type():
    body = "queue: list[S] = []; other: list[int] = []"
    old = Deploy(body, "S = Literal['a']", Deploy(body, NEWER).do("self.queue.append('b')"))
    assert "cannot be loaded" in old.rejection("self.other.append(self.queue.pop())")
    assert Deploy(body, NEWER, old.do("self.queue.insert(0, 'a')")).show("self.queue") == "['a', 'b']"


def test_a_hook_that_exits_rejects_calls():
    host = Deploy(ONE, row(hook="raise SystemExit")).store_plain("row", {"size": 1})
    assert "field 'row' cannot be loaded" in host.rejection("pass")
    assert "field 'row' cannot be loaded" in host.read("show", "0").reason
