"""A `Final` or upper-case field takes its value from the code if it is a literal. Any other value is stored."""

import sys

import pytest

from tests.unit.machines.deploys import Deploy

TYPES = """
    import datetime, os, random, time
    from decimal import Decimal
    Mode = Enum("Mode", "A1 A2")
    BASE = 1
    DRAWN = random.random()
    CHOSEN = 0.0
    if DRAWN: CHOSEN = DRAWN
    import math, string
    from math import pi as PI
    class Config:
        SIZE = 1
        SALT = uuid4().hex
    @dataclass(frozen=True)
    class Limits:
        low: int
        high: int = field(default=1)
        def width(self): return self.high - self.low
    class Pair(NamedTuple):
        low: int = 1
    class Salted(Struct, frozen=True):
        salt: float = DRAWN
    @dataclass(frozen=True)
    class Dated:
        day: date = field(default_factory=date.today)
    """


@pytest.mark.parametrize(
    "field",
    [
        "value: Final[str] = uuid4().hex",
        "value: Final[UUID] = uuid4()",
        "value: Final[int] = time.time_ns()",
        "value: Final[float] = DRAWN",
        "value: Final[float] = CHOSEN",
        "value: Final[Decimal] = Decimal(str(DRAWN))",
        "value: Final[float] = DRAWN.real",
        "value: Final[str] = Config.SALT",
        "value: Final[Salted] = Salted()",
        "value: Final[str] = f'{DRAWN}'.upper()",
        "value: Final[str] = ''.join(random.choice(string.ascii_letters) for _ in range(20))",
        "value: Final[datetime.datetime] = datetime.datetime.now()",
        "VALUE: str = uuid4().hex",
        "VALUE: list[float] = [1 + random.random()]",
        "VALUE: float = 0.0\nlocals().update(VALUE=DRAWN)",
    ],
)
def test_a_computed_value_survives_a_restart(field):
    name = "self." + field.partition(":")[0]
    first = Deploy(field, TYPES).do("pass")
    shown = first.show(name)
    assert Deploy(field, TYPES, first).show(name) == shown


def test_a_final_value_that_an_earlier_release_has_stored_is_used():
    host = Deploy("salt: Final[str] = uuid4().hex").store_plain("salt", "stored")
    assert host.show("self.salt") == "'stored'"


def test_a_final_value_in_a_row_is_stored():
    types = "@dataclass\nclass Row:\n    salt: Final[str] = uuid4().hex"
    first = Deploy("rows: list[Row] = []", types).do("self.rows.append(Row())")
    shown = first.show("self.rows")
    assert Deploy("rows: list[Row] = []", types, first).show("self.rows") == shown


@pytest.mark.parametrize(
    "literal",
    [
        *("-1", "1 * 60", "{'a': (1,)}", "Decimal('1')", "datetime.timedelta(days=1)", "Mode.A1", "BASE", "OTHER + 0"),
        *("frozenset({1})", "int(1e6)", "f'v{BASE}'", "'a 1'.split()", "max(BASE, 0) if BASE > 0 else 0"),
        *("tuple(n.real * 1 for n in range(3))", "PI * math.sqrt(1)", "string.digits[1]", "bytes.fromhex('01')"),
        *("datetime.datetime(2001, 1, 1, tzinfo=datetime.UTC)", "datetime.timedelta(days=1).total_seconds()"),
        *("Config.SIZE", "Limits(0)", "Pair()", "Mode.A1.value", "Mode(1)", "logging.INFO * 1"),
    ],
)
def test_a_literal_follows_the_code(literal):
    body = f"OTHER = 1; value: Final = {literal}"
    first = Deploy(body, TYPES).do("pass")
    shown = first.show("self.value")
    second = Deploy(body.replace("1", "2"), TYPES.replace("= 1", "= 2").replace("=1", "=2"), first)
    assert second.show("self.value") != shown


@pytest.mark.parametrize(
    "value",
    ["date.today()", "Dated()", "os.environ.get('LIMIT', '1')", "os.getpid()", "len(os.sep)", "OTHER.pop()"],
)
def test_a_value_that_only_seems_constant_is_stored(value):
    host = Deploy(f"OTHER = [1, 1]; value: Final = {value}", TYPES)
    assert host.machine.blueprint.constants.presumed == set()


@pytest.mark.parametrize(
    ("imports", "value"),
    [("import limits as module", "module.{}"), ("from limits import {} as VALUE", "VALUE")],
)
@pytest.mark.parametrize("name", ["TITLE", "SALT"])
def test_a_constant_may_come_from_another_module(imports, value, name, tmp_path, monkeypatch):
    (tmp_path / "limits.py").write_text("from uuid import uuid4\nTITLE = 'shop'\nSALT = uuid4().hex\n")
    monkeypatch.syspath_prepend(tmp_path)
    try:
        host = Deploy(f"VALUE: str = {value.format(name)}", imports.format(name))
    finally:
        sys.modules.pop("limits", None)
    assert bool(host.machine.blueprint.constants.presumed) == (name == "TITLE")


def test_a_constant_that_cannot_be_evaluated_again_is_stored():
    host = Deploy("OTHER = 1; MAX: Final[int] = OTHER; del OTHER")
    assert host.machine.blueprint.constants.presumed == set()


@pytest.mark.parametrize(
    ("value", "follows_code"),
    [("1", True), ("(1, None, True)", True), ("10**9 + 1", False), ("'1'", False), ("0.1", False)],
)
def test_without_source_code_only_a_simple_value_follows_the_code(value, follows_code):
    first = Deploy(f"MAX: Final = {value}", has_source=False).do("pass")
    shown = first.show("self.MAX")
    second = Deploy(f"MAX: Final = {value.replace('1', '2')}", after=first, has_source=False)
    assert (second.show("self.MAX") != shown) == follows_code
