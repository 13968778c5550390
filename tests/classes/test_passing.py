"""Arguments and results arrive with all their data, or are rejected."""

import math
import uuid
from collections import Counter, OrderedDict, defaultdict
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum, IntEnum, StrEnum
from functools import cached_property
from typing import Annotated, Any, NamedTuple, TypedDict

import pydantic
import pytest
from msgspec import Meta, Struct

from redpaxos.classes.fields import Annotation
from redpaxos.classes.passing import Passed
from redpaxos.classes.zones import without_zones

DAY = date(2030, 5, 6)


@dataclass(frozen=True)
class Animal:
    legs: int


@dataclass(frozen=True)
class Bird(Animal):
    pass


@dataclass
class Table:
    legs: int


@dataclass
class Zoo:
    cages: dict[str, list[Animal]]


@dataclass
class Taxed:
    cents: int

    def __post_init__(self):
        self.cents *= 2


class Stamped(Struct):
    stamp: str = ""

    def __post_init__(self):
        self.stamp = uuid.uuid4().hex


@dataclass
class Address:
    text: str
    host: str = field(init=False)

    def __post_init__(self):
        self.text = self.text.lower()
        self.host = self.text.partition("@")[2]
        self.user = self.text.partition("@")[0]
        self._cache = object()

    @cached_property
    def token(self):
        return object()


@dataclass
class Guarded:
    def __post_init__(self):
        self.guard = object()


@dataclass
class Picky:
    count: int

    def __post_init__(self):
        self.count = {1: 2}[self.count]


class Row(Struct, array_like=True, rename="camel"):
    first_name: str


class Person(Struct, rename="camel"):
    first_name: str


class Cat(Struct, tag=True):
    pass


class Kitten(Cat):
    pass


class Colour(Enum):
    RED = "red"


class Size(StrEnum):
    SMALL = "small"


class Level(IntEnum):
    LOW = 1


class Point(NamedTuple):
    x: int
    path: list[int]


class Film(TypedDict):
    actors: list[str]


class Basket(list):
    pass


class Register(dict):
    pass


class Model(pydantic.BaseModel):
    name: str


@pydantic.dataclasses.dataclass
class Validated:
    count: int


def with_attribute(record):
    record.extra = 1
    return record


def arrived(hint, value):
    annotation = Passed("it", hint)
    encoded = annotation.encode(value)
    assert without_zones(encoded) == Annotation("it", hint).encode(value), "release 4 reads these bytes"
    return annotation.decode(encoded)


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (Zoo, Zoo({"a": [Animal(4)]})),
        (Address, Address("Ann@Example.org")),
        (Validated, Validated(3)),
        (Cat | Kitten, Kitten()),
        (Colour, Colour.RED),
        (set[Animal], {Animal(2), Animal(4)}),
        (dict[date, Decimal], {DAY: Decimal("1.50")}),
        (dict[tuple[int, int], bool], {(1, 2): True}),
        (dict, {"a": [1, 2.5, None, b"x", {"b": True}]}),
        (tuple[int, str], (1, "a")),
        (Point, Point(1, [2])),
        (Film, {"actors": ["a"]}),
        (datetime, datetime(2030, 1, 1, tzinfo=UTC)),
        (datetime, datetime(2030, 1, 1, 2, tzinfo=timezone(timedelta(hours=2)))),
        (float, math.nan),
        (int | None, None),
    ],
)
def test_a_value_arrives_as_it_was(hint, value):
    assert repr(arrived(hint, value)) == repr(value)


@pytest.mark.parametrize(
    ("hint", "value", "expected"),
    [
        (float, 1, 1.0),
        (list[int], (1, 2), [1, 2]),
        (list[int], {2, 1}, [1, 2]),
        (Annotated[list[list[int]], Meta(title="rows")] | None, [(1,)], [[1]]),
        (set[int], [1, 2], {1, 2}),
        (tuple[list[int], int], [(1,), 2], ([1], 2)),
        (Point, (1, (2,)), Point(1, [2])),
        (Film, {"actors": ("a",)}, {"actors": ["a"]}),
        (dict[str, int], Counter("a"), {"a": 1}),
        (Any, [defaultdict(int, a=1), OrderedDict(b=2)], [{"a": 1}, {"b": 2}]),
        (str, Size.SMALL, "small"),
        (int, Level.LOW, 1),
        (Colour, "red", Colour.RED),
        (date, "2030-05-06", DAY),
        (bytes, bytearray(b"x"), b"x"),
        (Animal, {"legs": 4}, Animal(4)),
        (Animal, make_dataclass("Animal", ["legs"])(4), Animal(4)),
        (Person, {"firstName": "a"}, Person("a")),
        (Row, ["a"], Row("a")),
    ],
)
def test_a_value_becomes_the_annotated_type_if_it_loses_nothing(hint, value, expected):
    assert repr(arrived(hint, value)) == repr(expected)


def test_the_cached_values_of_a_record_are_ignored():
    address = Address("ann@example.org")
    assert address.token is address.token
    assert arrived(Address, address).user == "ann"


@pytest.mark.parametrize(
    ("hint", "value", "why"),
    [
        (Animal, Bird(2), "it is: Bird would become Animal"),
        (Zoo, Zoo({"a": [Animal(4), Bird(2)]}), r"at \.cages\['a'\]\[1\], Bird would become Animal"),
        (set[Animal], {Bird(2)}, "would be lost"),
        (list[int], with_attribute(Basket([1])), "Basket would"),
        (Animal, make_dataclass("Stool", ["legs", "height"])(3, 1), "Stool would become Animal"),
        (Cat, Kitten(), "is invalid"),
        (Taxed, Taxed(1), r"at \.cents, the value would change"),
        (Taxed, {"cents": 1}, r"at \.cents, the value would change"),
        (list[Stamped], [Stamped()], r"at \[0\]\.stamp"),
        (Guarded, Guarded(), r"at \.guard"),
        (Picky, Picky(1), "cannot be copied: KeyError"),
        (Table, with_attribute(Table(4)), r"at \.extra, the value would be lost"),
        (Table, {"legs": 4, "colour": "red"}, r"at \.colour, the value would be lost"),
        (Row, ["a", "b"], "an item would be lost"),
        (Film, {"actors": [], "year": 1}, "a key would be lost"),
        (int, True, "Expected `int`, got `bool`"),
        (bool, 1, "Expected `bool`, got `int`"),
        (Any, Model(name="a"), "is invalid"),
    ],
)
def test_a_value_that_would_lose_data_is_refused(hint, value, why):
    with pytest.raises(TypeError, match=why):
        Passed("it", hint).encode(value)


@pytest.mark.parametrize(
    ("hint", "value", "why"),
    [
        (Animal, Table(4), "Table would become Animal"),
        (set[int], [1, 1], "an item would be lost"),
        (dict, {"price": Decimal(1)}, "Decimal would become str"),
        (dict[str, Any], {"day": DAY}, "date would become str"),
        (dict, {DAY: 1}, "date would become str"),
        (Any, (1, 2), "tuple would become list"),
        (list, [{1}], "set would become list"),
        (Any, Animal(4), "Animal would become dict"),
        (Any, Level.LOW, "Level would become int"),
        (str, Colour.RED, "Colour would become str"),
        (list[int], Basket([1]), "Basket would become list"),
        (dict[str, int], Register(a=1), "Register would become dict"),
        (float, 2**60 + 1, "int would become float"),
        (tuple[int, list[int]], Point(1, [2]), "Point would become tuple"),
        (dict[str, Any], {"size": Size.SMALL}, "Size would become str"),
        (Any, {(1, DAY)}, "set would become list"),
        (Any, [Cat(), Person("a"), Row("a"), uuid.UUID(int=1)], "Cat would become dict"),
        (set[str], {DAY}, "would be lost"),
    ],
)
def test_a_value_that_only_changes_its_class_arrives_as_in_release_4_unless_it_must_be_exact(hint, value, why):
    assert repr(arrived(hint, value)) == repr(Annotation("it", hint).copy(value))
    with pytest.raises(TypeError, match=why):
        Passed("it", hint, is_exact=True).encode(value)


def test_a_pydantic_model_is_not_a_valid_annotation():
    with pytest.raises(TypeError, match="msgspec cannot encode"):
        Passed("it", Model)


def test_a_result_of_a_call_in_the_log_stays_as_in_release_4():
    assert Passed("it", Animal).encode_unchecked(Bird(2)) == Annotation("it", Animal).encode(Bird(2))
