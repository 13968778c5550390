"""Which arguments make a key for `once`, and which results it stores."""

import math
import os
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from itertools import count
from pathlib import Path
from typing import Any, Literal, NamedTuple, Protocol, TypedDict, TypeVar
from unittest.mock import Mock
from uuid import UUID

import msgspec
import pytest
from pydantic import AnyUrl, BaseModel, Field, SecretStr

from redpaxos.errors import RejectedError
from redpaxos.once import ResultNotStoredError, WorkerDiedError, once


class Order:
    number = 7


class Shown:
    """An object whose text comes from a function of itself."""

    def __init__(self, show):
        self.show = show

    def __repr__(self):
        return self.show(self)


@dataclass
class Box:
    content: Any


@dataclass(eq=False)
class Doubled:
    cents: int
    order: Order | None = field(default=None)

    def __post_init__(self):
        self.cents *= 2


@dataclass
class Parcel:
    orders: list[Order]
    inner: Parcel | None


class Receipt(BaseModel):
    cents: int = Field(alias="amount")
    rate: float = 1.0
    scan: bytes = b""


class Login(BaseModel):
    page: AnyUrl | None = None
    password: SecretStr | None = None


class Point(NamedTuple):
    x: Any


class Row(msgspec.Struct):
    cell: Any


class Totals(TypedDict):
    day: date


class Sized(Protocol):
    def __len__(self): ...


class State(Enum):
    PAID = "paid"


def keys_of(client, key, *values):
    """Return the keys of the records that calls with these values leave."""
    for value in values:
        once(client, key=key)(lambda order: None)(value)
    return [item.key for item in client.kv.items("once/")]


def returning(client, result, annotation=Any):
    def work():
        return result

    work.__annotations__["return"] = annotation
    return once(client, key="job")(work)


@pytest.mark.parametrize(
    "key", ["pay/{order}", "pay/{order!r}", lambda order: f"pay/{order}"], ids=["text", "repr", "function"]
)
def test_a_key_that_other_calls_may_get_is_refused_before_any_work(client, key):
    pay = once(client, key=key)(lambda order: pytest.fail("it ran"))
    addresses = [Order(), [{"a": Box(Order())}], {Order()}, lambda: 1, Order().__eq__, iter([]), Mock()]
    addresses += [Shown(lambda self: f"Order {id(self):#x}"), Shown(lambda _: repr(Order()))]
    flaws = [(order, "a memory address") for order in addresses]
    flaws += [
        (Shown(lambda _: "Order object (None)"), "a model that is not saved"),
        (Shown(lambda _: "[0 1 ... 9]"), "a truncated collection"),
    ]
    for order, flaw in flaws:
        with pytest.raises(RejectedError, match=f"has {flaw}.*name a field"):
            pay(order)
    assert list(client.kv.items("")) == []


def test_ordinary_arguments_have_the_key_that_python_formats(client):
    looks_vague = "<Order object at 0x7f0123456789> object (None) ... "
    values = [
        7,
        0.1,
        math.inf,
        None,
        "ü",
        b"\xff",
        [1, (2,)],
        {"a": 2, "b": 1},
        {1, 2, 3},
        date(2026, 6, 1),
        Decimal("9.9"),
        UUID(int=1),
    ]
    values += [
        State.PAID,
        Box([1]),
        Path("/a"),
        Receipt(amount=1),
        looks_vague,
        Box(looks_vague),
        {looks_vague: 1},
        "x" * 991,
    ]
    assert keys_of(client, "pay/{order}", *values) == sorted(f"once/pay/{value}" for value in values)


def test_a_key_may_name_a_field_of_an_object_without_text(client):
    keys_of(client, lambda order: f"b/{order.number}", Order())
    assert keys_of(client, "a/{order.number:03}", Order()) == ["once/a/007", "once/b/7"]


@pytest.mark.parametrize("key", ["{order}", lambda order: f"{order}"], ids=["text", "function"])
def test_a_set_has_one_key_in_any_order(client, key):
    sets = [{0, 8, 16}, set(range(16, -1, -8)), Box({"d", "a", "c", "b"}), {frozenset([8, 0]), frozenset([1])}]
    expected = ["{0, 8, 16}", "Box(content={'a', 'b', 'c', 'd'})", "{frozenset({1}), frozenset({0, 8})}"]
    assert {f"once/{text}" for text in expected} <= set(keys_of(client, key, *sets))


@pytest.mark.parametrize("key", ["pay/{order}", "pay/{order!r}"])
def test_equal_arguments_are_one_job_however_they_print(client, key):
    circle = []
    circle.append(circle)
    jobs = [
        (7.0, 7, Decimal("7.00")),
        (0, -0.0),
        (Decimal("9.90"), Decimal("9.9")),
        (7.5,),
        (Decimal("1E+999999999"),),
        (circle, circle),
    ]
    jobs += [
        ({"b": [1.0], "a": {8, 0}}, {"a": {0.0, 8}, "b": [1]}),
        (["7.0", 7.0], ["7.0", 7]),
        (["7", 7],),
        (70.0, Decimal(70)),
    ]
    numbers = count()
    pay = once(client, key=key)(lambda order: next(numbers))
    assert [{pay(order) for order in equal} for equal in jobs] == [{number} for number in range(len(jobs))]


def test_a_field_with_a_format_spec_is_formatted_by_it(client):
    assert keys_of(client, "pay/{order:.1f}", 7, 7.0, Decimal("7.00")) == ["once/pay/7.0"]


def test_a_job_that_release_3_has_finished_under_the_printed_key_does_not_run_again(client):
    client.kv.put("once/pay/7.0", '{"state":"done","token":1,"result":"stored"}')
    assert once(client, key="pay/{order}")(lambda order: "again")(7.0) == "stored"


@pytest.mark.parametrize("keys", [["once/pay/7.0"], ["once/pay/7", "once/pay/7.0"]], ids=["release 3", "0.14"])
def test_a_start_under_the_printed_key_counts_as_a_dead_worker(client, keys):
    for key in keys:
        client.kv.put(key, '{"state":"started","token":1}')
    named = " and ".join(["that key", "'once/pay/7.0'"][-len(keys) :])
    with pytest.raises(WorkerDiedError, match=f"'once/pay/7' and left no result: delete {named} to"):
        once(client, key="pay/{order}", if_died="raise")(lambda order: "x")(7.0)
    runs = []
    pay = once(client, key="pay/{order}")(lambda order: runs.append(order) or "paid")
    assert (pay(7.0), pay(7.0), pay(7), runs) == ("paid", "paid", "paid", [7.0])
    assert [item.key for item in client.kv.items("once/")] == ["once/pay/7"]


def test_a_job_has_one_lock_and_one_record(client):
    @once(client, key="pay/{order}")
    def pay(order):
        return len(client.kv.ls("lock/").items)

    assert (pay(7.0), [item.key for item in client.kv.items("once/")]) == (1, ["once/pay/7"])


def test_long_and_unusual_keys_stay_distinct(client):
    runs = []
    work = once(client, key="{text}")(lambda text: runs.append(text))  # noqa: PLW0108 - the key needs the name.
    texts = ["x" * 996, "x" * 100_000 + "a", "x" * 100_000 + "b", "/#" * 400, "caf\udce9", "caf\udce8", "caf?"]
    for text in texts * 2:
        work(text)
    assert runs == texts


RESULTS = [
    (Receipt(amount=1200), Receipt),
    ([Receipt(amount=1, rate=math.nan, scan=b"\xff")], list[Receipt]),
    (Receipt(amount=1), Receipt | Box | None),
    (Box({"at": datetime(2026, 6, 1, tzinfo=UTC), 1: {Decimal("NaN")}}), Box),
    (Doubled(1), Doubled),
    (b"\xff", bytes),
    (bytearray(b"a"), str | bytearray),
    (math.nan, float),
    (-math.inf, float | None),
    ("caf\udce9.txt", str),
    (Path("caf\udce9.txt"), Path),
    (Path("/tmp"), Path),
    (Path("a"), os.PathLike),
    (Counter([1, 1, 2]), Counter[int]),
    (OrderedDict(b=(1,), a=2), OrderedDict),
    (frozendict(b=(1,), a=2), Any),
    (deque([1]), deque[int]),
    ({"a": [1]}, defaultdict[str, list]),
    (Point(b"a"), Point),
    (Row((State.PAID, timedelta(1), UUID(int=1), 10**30)), Row),
    ({"day": date(2026, 6, 1)}, Totals),
    ((1, 2), Sequence[int]),
    ([1], Iterable[int]),
    ([1], Sized),
    (["builtins:tuple", [1], ()], object),
    ("a", Literal["a"]),
    ("a", TypeVar("T")),
    ("seven", int),
    ((1,), "OnlyForTheTypeChecker"),
]


@pytest.mark.parametrize("is_annotated", [True, False])
@pytest.mark.slow
def test_the_first_caller_gets_the_value_itself_and_the_others_get_an_equal_one(client, is_annotated):
    for result, annotation in RESULTS:
        work = returning(client, result, annotation if is_annotated else Any)
        assert work() is result
        assert repr(work()) == repr(result)
        client.kv.delete("once/job")


def test_the_annotation_brings_back_what_has_no_exact_form_or_no_name(client):
    @dataclass
    class Local:
        rate: float

    for result in (Login(page="https://shop.example"), Local(math.inf)):
        work = returning(client, result, type(result))
        assert work() == work() == result
        client.kv.delete("once/job")


def test_a_result_whose_two_forms_are_too_large_is_stored_in_one(client):
    work = returning(client, b"x" * 600_000)
    assert work() == work() == b"x" * 600_000


def test_a_result_that_would_come_back_changed_is_not_stored_and_the_error_says_why(client):
    @dataclass
    class Local:
        pass

    circle = []
    circle.append(circle)
    for result, why in [
        ({"order": Order()}, "JSON cannot hold a value of the class Order"),
        (Login(password="secret"), "JSON cannot hold a value of the class SecretStr"),
        (Local(), "other processes cannot find the class Local: name it in the return annotation"),
        (circle, "JSON cannot hold it"),
        ("x" * 2_000_000, "it is larger than 1 MiB"),
    ]:
        work = returning(client, result)
        assert work() is result
        with pytest.raises(ResultNotStoredError, match=f"could not be stored: {why}$"):
            work()
        client.kv.delete("once/job")


@pytest.mark.parametrize(
    "annotation", [Order, "Order | None", dict[str, Order], Parcel, Box | Row | Order, Iterator[int], Callable], ids=str
)
def test_an_annotation_that_cannot_be_stored_is_refused_before_any_work(client, annotation):
    @once(client, key="job")
    def pay(bank: OnlyForTheTypeChecker) -> annotation:  # noqa: F821
        pytest.fail("it ran")

    with pytest.raises(RejectedError, match=r"the result of pay has the class \w+, which cannot be stored"):
        pay(None)
    assert list(client.kv.items("")) == []


@pytest.mark.parametrize(
    "name", ["this:s", "builtins:eval", "subprocess:Popen", f"{__name__}:Order", f"{__name__}:Box"]
)
def test_decoding_a_record_builds_only_data_classes(client, name):
    client.kv.put("once/job", msgspec.json.encode({"state": "done", "token": 1, "exact": f'["{name}", "1"]'}))
    with pytest.raises(ResultNotStoredError, match="stored as another type"):
        returning(client, None)()
