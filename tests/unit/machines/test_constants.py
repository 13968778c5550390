"""A `Final` or upper-case field follows the code if it is a literal. Any other value is stored."""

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
    ["-1", "1 * 60", "{'a': (1,)}", "Decimal('1')", "datetime.timedelta(days=1)", "Mode.A1", "BASE", "OTHER + 0"],
)
def test_a_literal_follows_the_code(literal):
    body = f"OTHER = 1; value: Final = {literal}"
    first = Deploy(body, TYPES).do("pass")
    shown = first.show("self.value")
    second = Deploy(body.replace("1", "2"), TYPES.replace("BASE = 1", "BASE = 2"), first)
    assert second.show("self.value") != shown


def test_without_source_code_a_constant_is_stored():
    first = Deploy("MAX: Final[int] = 1", has_source=False).do("pass")
    assert Deploy("MAX: Final[int] = 2", after=first, has_source=False).show("self.MAX") == "1"
