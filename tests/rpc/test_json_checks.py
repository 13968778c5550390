"""Values that cannot be sent are refused cheaply, and with advice."""

import json
import tracemalloc
from collections import OrderedDict
from dataclasses import make_dataclass
from datetime import UTC, datetime
from decimal import Decimal
from http import HTTPMethod, HTTPStatus
from uuid import UUID

import pytest
from msgspec import Raw

from redpaxos import RejectedError
from redpaxos.rpc.arguments import to_json
from redpaxos.rpc.kv_messages import checked_value

SIZE = 20_000_000


@pytest.mark.parametrize(
    ("value", "advice"),
    [
        (datetime.now(UTC), "its isoformat"),
        (Decimal(1), "str"),
        (UUID(int=1), "str"),
        (make_dataclass("Order", [])(), "dataclasses.asdict"),
    ],
)
def test_a_common_object_is_refused_with_advice(value, advice):
    with pytest.raises(RejectedError, match=f"{type(value).__name__} .* convert it with {advice}"):
        to_json({"field": [value]})


@pytest.mark.parametrize(
    ("check", "make"),
    [
        (to_json, lambda: {"a": [("x" * SIZE,)]}),
        (to_json, lambda: {"x" * SIZE: 1}),
        (to_json, lambda: ["x" * 10_000] * 10_000),
        (to_json, lambda: OrderedDict(a="x" * SIZE)),
        (to_json, lambda: Raw(b"1" * SIZE)),
        (checked_value, lambda: "x" * SIZE),
        (checked_value, lambda: bytes(SIZE)),
    ],
)
def test_a_huge_value_is_refused_before_it_is_copied(check, make):
    value = make()
    tracemalloc.start()
    try:
        with pytest.raises(RejectedError, match="a value has at most"):
            check(value)
        assert tracemalloc.get_traced_memory()[1] < SIZE / 10
    finally:
        tracemalloc.stop()


def test_a_cycle_is_named():
    value = []
    value += [value, value]
    with pytest.raises(RejectedError, match="Circular"):
        to_json(value)


def test_measuring_does_not_consume_a_lazy_list():
    items = iter([1, 2])

    class Lazy(list):
        def __iter__(self):
            return items

    assert to_json({"items": Lazy([None])}) == b'{"items":[1,2]}'


def test_the_text_is_that_of_the_standard_library():
    floats = [digits * 10.0**power for digits in (1, -1 / 3, 0.0, -0.0) for power in range(-20, 25)]
    text = "".join(map(chr, [*range(300), 0x2028, 0x1F600]))
    reordered = OrderedDict(a=1, b=2)
    reordered.move_to_end("a")
    others = [-(10**40), (True, None, {}), {None: 1, 1e20: 2, False: 3}, HTTPStatus.OK, HTTPMethod.GET]
    for value in [*floats, text, {text: [text]}, reordered, *others]:
        assert to_json(value) == json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode()


@pytest.mark.parametrize(
    "item",
    [float("nan"), {(1,): 1}, float("inf"), "\ud800", {UUID(int=1): 1}, [10**5000], json.loads("[" * 100 + "]" * 100)],
)
def test_what_a_reader_could_not_parse_is_refused(item):
    with pytest.raises(RejectedError):
        to_json([item])
