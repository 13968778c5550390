"""Values that cannot be sent are refused cheaply, and with advice."""

import tracemalloc
from dataclasses import make_dataclass
from datetime import UTC, datetime
from decimal import Decimal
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
