"""A `ClassVar` follows the code, and a field that is annotated as stored keeps its value."""

import pytest
from msgspec.msgpack import encode

from tests.classes.classes import stored
from tests.classes.deploys import Deploy

STORED = [
    "MAX: Annotated[int, 'stored'] = 1",
    "MAX: Final[Annotated[int, 'stored']] = 1",
    "MAX: Annotated[Final[int], 'stored'] = 1",
    "MAX: Final[Annotated[Any, 'stored']] = 1",
]


@pytest.mark.parametrize("body", ["MAX = 1", "MAX: ClassVar = 1", "MAX: ClassVar[list[int]] = [1]"])
def test_a_constant_follows_the_code(body):
    first = Deploy(f"{body}; total: int = 0").do("self.total = 5")
    assert "2" in Deploy(body.replace("1", "2"), after=first).show("self.MAX")


@pytest.mark.parametrize("body", STORED)
def test_a_stored_field_ignores_a_deploy(body):
    assert Deploy(body.replace("1", "2"), after=Deploy(body).do("pass")).show("self.MAX") == "1"


def test_a_field_that_becomes_a_constant_keeps_its_stored_value():
    constant = Deploy("MAX: ClassVar[int] = 2; total: int = 0", after=Deploy(STORED[0]).do("self.MAX = 7"))
    assert constant.do("self.total = 1").show("self.MAX") == "2"
    assert Deploy(STORED[0], after=constant).show("self.MAX") == "7"


def test_a_final_value_in_a_row_is_stored():
    types = "@dataclass\nclass Row:\n    salt: Final[str] = uuid4().hex"
    first = Deploy("rows: list[Row] = []", types).do("self.rows.append(Row())")
    shown = first.show("self.rows")
    assert Deploy("rows: list[Row] = []", types, first).show("self.rows") == shown


def test_a_snapshot_of_release_4_has_the_same_digest_with_either_annotation_unless_the_field_was_changed():
    def digest(body, limit):
        snapshot = encode({"MAX": encode(limit), "total": encode(5)})
        return stored(Deploy(f"{body}; total: int = 0").kind, [snapshot]).digest()

    constant = "MAX: ClassVar[int] = 1"
    assert digest(constant, 1) == digest(STORED[0], 1) != stored(Deploy(constant).kind).digest()
    assert digest(constant, 2) != digest(STORED[0], 2)
