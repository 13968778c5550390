"""Generate a random class design, and write its source in an old and a new version."""

from random import Random
from typing import NamedTuple


class Kind(NamedTuple):
    """How the class of a row is declared."""

    decorator: str = ""
    bases: str = ""
    is_frozen: bool = False
    has_dict: bool = False


KINDS = {
    "dataclass": Kind("@dataclass", has_dict=True),
    "keyword dataclass": Kind("@dataclass(kw_only=True, eq=False)", has_dict=True),
    "slots": Kind("@dataclass(slots=True)"),
    "frozen": Kind("@dataclass(frozen=True)", is_frozen=True, has_dict=True),
    "frozen slots": Kind("@dataclass(frozen=True, slots=True)", is_frozen=True),
    "Struct": Kind(bases="Struct"),
    "frozen Struct": Kind(bases="Struct, frozen=True", is_frozen=True),
    "array Struct": Kind(bases="Struct, array_like=True"),
    "tagged Struct": Kind(bases="Struct, tag=True, rename='upper', omit_defaults=True"),
    "Struct with dict": Kind(bases="Struct, dict=True", has_dict=True),
    "NamedTuple": Kind(bases="NamedTuple", is_frozen=True),
    "TypedDict": Kind(bases="TypedDict"),
}

# The annotation, the initial value, and a statement that changes `value` with the number `n`.
VALUES = {
    "large int": ("int", "1", "value = value * 2**40 + n"),
    "float": ("float", "0.0", "value = [-0.0, 0.0, 1, 1.0, True, float('nan')][n]"),
    "Decimal": ("Decimal", "Decimal(1)", "value = Decimal('1.' + '0' * n)"),
    "datetime": ("datetime | None", "None", "value = datetime(2030, 1, 1, n, tzinfo=timezone(timedelta(hours=n)))"),
    "Any": ("Any", "None", "value = [(1,), [1], {1}, b'1', {1: (2,)}, Decimal(1)][n]"),
    "bytearray": ("bytearray", "bytearray()", "value.append(n)"),
    "list": ("list[int]", "[]", "value.insert(n, n)"),
    "set": ("set[int]", "set()", "value ^= {n}"),
    "tuple of lists": ("tuple[list[int], str]", "([], '')", "value[0].append(n)"),
    "nested": ("dict[int, list[set[int]]]", "{}", "value.setdefault(n % 2, [set()])[0].add(n)"),
    "dict order": ("dict[int, int]", "{0: 0, 1: 0}", "value[n % 2] = value.pop(n % 2)"),
    "deque": ("deque[int]", "deque(maxlen=2)", "value.appendleft(n); value.rotate(n)"),
    "deque limit": ("deque[int]", "deque()", "value = deque(value, n or None)"),
    "Counter": ("Counter[int]", "Counter()", "value.update([n, 1]); value.subtract([2])"),
    "OrderedDict": ("OrderedDict[int, int]", "OrderedDict({0: 0, 1: 0})", "value.move_to_end(n % 2, n > 2)"),
    "defaultdict": ("defaultdict[int, deque[int]]", "defaultdict(deque)", "value[n % 2].append(n); value[n]"),
}


class Container(NamedTuple):
    """How the field `rows` holds rows, with code that gets, puts and removes the row with the number `key`."""

    annotation: str
    initial: str
    get: str
    put: str
    remove: str


def _mapping(annotation, initial, place="self.rows[key]"):
    return Container(annotation, initial, place, f"{place} = row", f"del {place}")


def _sequence(annotation, initial, items="self.rows"):
    put = f"{items}.append(row) if key >= len({items}) else {items}.__setitem__(key, row)"
    return Container(annotation, initial, f"{items}[key]", put, f"del {items}[key]")


_BY_KEY = "{row.key: row for row in self.rows}[key]"
CONTAINERS = {
    "dict": _mapping("dict[int, Row]", "{}"),
    "tuple keys": _mapping("dict[tuple[str, int], Row | None]", "{}", "self.rows['a', key]"),
    "dict of Any": _mapping("dict[int, Any]", "{}"),
    "dict of dicts": _mapping("dict[int, dict[int, Row]]", "{0: {}, 1: {}}", "self.rows[key % 2][key]"),
    "list of dicts": _mapping("list[dict[int, Row]]", "[{}, {}]", "self.rows[key % 2][key]"),
    "OrderedDict": _mapping("OrderedDict[int, Row]", "OrderedDict()"),
    "record": _mapping("Shelf", "Shelf({})", "self.rows.rows[key]"),
    "list": _sequence("list[Row]", "[]"),
    "deque": _sequence("deque[Row]", "deque(maxlen=3)"),
    "defaultdict": _sequence("defaultdict[str, list[Row]]", "defaultdict(list)", "self.rows['a']"),
    "optional": Container("Row | None", "None", "self.rows or [][0]", "self.rows = row", "self.rows = None"),
    "tuple": Container(
        "tuple[Row, ...]",
        "()",
        "self.rows[key]",
        "self.rows = (*self.rows[:key], row, *self.rows[key + 1 :])",
        "self.rows = self.rows[:key] + self.rows[key + 1 :]",
    ),
    "set": Container(
        "set[Row]", "set()", _BY_KEY, "self.rows.discard(row); self.rows.add(row)", f"self.rows.remove({_BY_KEY})"
    ),
    "dict keys": Container(
        "dict[Row, int]", "{}", _BY_KEY, "self.rows.pop(row, 0); self.rows[row] = 0", f"del self.rows[{_BY_KEY}]"
    ),
}
HASHING = ("set", "dict keys")

# What `__post_init__` does.
HOOKS = {
    "none": "",
    "converts": "force(self, 'amount', self.amount + 100)",
    "validates": "assert BUILDING, 'a constructor ran outside the method that makes the row'",
    "derives": "force(self, 'double', self.amount * 2)",
    "derives private": "force(self, '_double', self.amount * 2)",
    "private list": "force(self, '_history', [])",
}

# The name of the second field, and its declaration.
DECLARATIONS = {
    "annotated": ("other", "other: {annotation} = {initial}"),
    "private": ("_other", "_other: {annotation} = {initial}"),
    "in __init__": ("other", "other: {annotation}\n    def __init__(self): self.other = {initial}"),
    "bare": ("other", "other = {initial}"),
    "bare private": ("_other", "_other = {initial}"),
    "upper case": ("OTHER", "OTHER = {initial}"),
    "Final": ("other", "other: Final[Annotated[{annotation}, 'stored']] = {initial}"),
}
# A node refuses a mutable value without an annotation. These declarations then get the annotation that stores it.
_ANNOTATED = {
    "bare": DECLARATIONS["annotated"],
    "bare private": DECLARATIONS["private"],
    "upper case": ("OTHER", "OTHER: Annotated[{annotation}, 'stored'] = {initial}"),
}
_IMMUTABLE_VALUES = ("large int", "float", "Decimal", "datetime", "Any")
# The values that release 5 accepted without an annotation. Its stored sample depends on the designs that are drawn.
_BARE_VALUES = ("Decimal", "bytearray", "deque", "deque limit", "Counter", "OrderedDict", "defaultdict")

# What the new version adds or changes, and the body of its new method.
DEPLOYS = {
    "attribute": "self._assign(key, 'extra', n)",
    "list factory": "get(self._get(key), 'extra').append(n)",
    "random factory": "self._assign(key, 'extra', str(n))",
    "enum member": "self._assign(key, 'status', Status.HELD)",
    "subclass": "self._put(key, make(Newer, key, n))",
    "field": "self.extra.append(n)",
    "constant": "pass",
}


class Design(NamedTuple):
    """One key of each table above."""

    kind: str
    container: str
    value: str
    hook: str
    declaration: str
    deploy: str

    @property
    def has_methods(self):
        """Whether rows can have hooks, default factories and a hash of their own."""
        return self.kind not in ("NamedTuple", "TypedDict")

    @property
    def is_unannotated(self):
        """Whether the second field is really a constant, so that a call may not change it."""
        return self.declaration in _ANNOTATED and self.value in _IMMUTABLE_VALUES

    @property
    def is_valid(self):
        """Whether Python can express this design, and a node starts with it."""
        if self.declaration.startswith("bare") and self.value not in _BARE_VALUES:
            return False
        if not self.has_methods:
            return self.hook == "none" and "factory" not in self.deploy and self.container not in HASHING
        return KINDS[self.kind].has_dict or self.hook in ("none", "converts", "validates")


TABLES = Design(KINDS, CONTAINERS, VALUES, HOOKS, DECLARATIONS, DEPLOYS)


def draw_design(chance: Random) -> Design:
    kind = chance.choice(list(KINDS))
    while True:
        design = Design(kind, *(chance.choice(list(table)) for table in TABLES[1:]))
        if design.is_valid:
            return design


_PRELUDE = """
import dataclasses, logging, re, uuid
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum
from typing import Annotated, Any, ClassVar, Final, NamedTuple, NotRequired, TypedDict
import msgspec
from msgspec import Struct
from redpaxos.machine import read

BUILDING = []

def build(function, *args, **kwargs):
    BUILDING.append(function)
    try:
        return function(*args, **kwargs)
    finally:
        BUILDING.pop()

def token():
    return 'token-' + uuid.uuid4().hex

def get(row, name):
    return row[name] if isinstance(row, dict) else getattr(row, name)

def force(row, name, value):
    if isinstance(row, dict):
        row[name] = value
    elif not isinstance(row, Struct):
        object.__setattr__(row, name, value)
    elif name in row.__struct_fields__:
        msgspec.structs.force_setattr(row, name, value)
    else:
        setattr(row, name, value)

def replaced(row, **changes):
    if isinstance(row, dict):
        return row | changes
    if isinstance(row, tuple):
        return row._replace(**changes)
    return build(msgspec.structs.replace if isinstance(row, Struct) else dataclasses.replace, row, **changes)
"""


def _row_source(design, is_new):
    kind = KINDS[design.kind]
    lines = ["key: int", "amount: int", "status: Status", f"value: {VALUES[design.value][0]}"]
    field = "dataclasses.field" if kind.decorator else "msgspec.field"
    extras = {
        "attribute": "extra: NotRequired[int]" if design.kind == "TypedDict" else "extra: int = 0",
        "list factory": f"extra: list[int] = {field}(default_factory=list)",
        "random factory": f"extra: str = {field}(default_factory=token)",
    }
    if is_new:
        lines.append(extras.get(design.deploy, ""))
    if HOOKS[design.hook]:
        lines.append(f"def __post_init__(self): {HOOKS[design.hook]}")
    if design.container in HASHING:
        lines.append("def __hash__(self): return self.key")
        lines.append("def __eq__(self, other): return isinstance(other, Row) and self.key == other.key")
    return "\n    ".join([f"{kind.decorator}\nclass Row({kind.bases}):", *lines])


def source_of(design: Design, *, is_new: bool) -> str:
    """Return the source of a module with the class `Store`. The caller must supply the function `describe`."""
    container = CONTAINERS[design.container]
    annotation, initial, change = VALUES[design.value]
    declarations = DECLARATIONS if design.is_unannotated else DECLARATIONS | _ANNOTATED
    other, declaration = declarations[design.declaration]
    deployed = design.deploy if is_new else ""
    return f"""{_PRELUDE}
class Status(Enum):
    OPEN = 'open'
    {"HELD = 'held'" if deployed == "enum member" else ""}

{_row_source(design, is_new)}

class Special(Row): pass
{"class Newer(Row): pass" if deployed == "subclass" else ""}

@dataclass
class Shelf:
    rows: dict[int, Row]

def make(kind, key, n):
    return build(kind, key=key, amount=n, status=Status.OPEN, value={initial})

def changed(value, n):
    {change}
    return value

class Store:
    log = logging.getLogger('store')
    PATTERN = re.compile('a+')
    PRICES: ClassVar = {{'tea': [2]}}
    LIMIT: ClassVar[int] = {3 if deployed == "constant" else 10}
    rows: {container.annotation} = {container.initial}
    archive: list[Row] = []
    {"extra: list[int] = []" if deployed == "field" else ""}
    {declaration.format(annotation=annotation, initial=initial)}

    def _get(self, key):
        return {container.get}

    def _put(self, key, row):
        {container.put}

    def _assign(self, key, name, value):
        if {KINDS[design.kind].is_frozen}:
            self._put(key, replaced(self._get(key), **{{name: value}}))
        else:
            force(self._get(key), name, value)

    def put(self, key: int, n: int) -> None:
        self._put(key, make(Row, key, n))

    def put_subclass(self, key: int, n: int) -> None:
        self._put(key, make(Special, key, n))

    def remove(self, key: int, n: int) -> None:
        {container.remove}

    def move(self, key: int, n: int) -> None:
        self.archive.insert(n % 2, self._get(key))
        self.remove(key, n)

    def replace(self, key: int, n: int) -> None:
        self._put(key, replaced(self._get(key), amount=n))

    def add(self, key: int, n: int) -> int:
        self._assign(key, 'amount', get(self._get(key), 'amount') + n)
        return get(self._get(key), 'amount')

    def add_and_raise(self, key: int, n: int) -> None:
        raise ValueError(self.add(key, n))

    def add_or_ignore(self, key: int, n: int) -> int:
        try:
            return self.add(key, n)
        except Exception:
            return -1

    def change_value(self, key: int, n: int) -> None:
        value = changed(get(self._get(key), 'value'), n)
        if value is not get(self._get(key), 'value'):
            self._assign(key, 'value', value)

    def change_undeclared(self, key: int, n: int) -> None:
        row = self._get(key)
        if hasattr(row, '_history'):
            row._history.append(n)
        elif hasattr(row, '__dict__'):
            name = ['double', '_double'][n % 2]
            force(row, name, n) if n < 4 else row.__dict__.pop(name, None)

    def change_other(self, key: int, n: int) -> None:
        value = changed(self.{other}, n)
        if value is not self.{other}:
            self.{other} = value

    def use_new(self, key: int, n: int) -> None:
        {DEPLOYS.get(deployed, "pass")}

    def use_constants(self, key: int, n: int) -> int:
        self.log.debug('called')
        return self.LIMIT + self.PRICES['tea'][0] + len(self.PATTERN.findall('aba'))

    def show_row(self, key: int, n: int) -> str:
        return describe(self._get(key))

    @read
    def read_row(self, key: int, n: int) -> str:
        return self.show_row(key, n)

    def show(self, key: int, n: int) -> str:
        return describe(dict(rows=self.rows, archive=self.archive, other=self.{other}, extra=getattr(self, 'extra', 0)))
"""
