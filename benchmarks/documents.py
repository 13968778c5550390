"""Values like those that applications log. They vary, because one repeated text would flatter compression."""

import json
import os
from base64 import b64encode
from collections.abc import Iterator, Sequence
from compression import zstd
from datetime import UTC, datetime
from functools import cache
from itertools import cycle
from random import Random
from typing import Any
from uuid import UUID

from benchmarks.conditions import note

Document = dict[str, Any]

SMALLEST_BYTES = len('{"note":""}')
# A pool is larger than any batch, so nothing that compresses batches meets a document twice.
_POOL_BYTES = 2 * 2**20
_POOL_COUNT = 20_000
_SAMPLE_BYTES = 64 * 1024
_SYLLABLES = [start + vowel + end for start in "bdfghklmnprstvw" for vowel in "aeiou" for end in ("", "n", "r", "l")]
_WORDS = (  # noqa: SIM905 - a list would take a line for each word.
    "steel brass oak pine rubber glass cotton black white green small large round flat heavy folding outdoor spare"
    " bracket washer hinge shelf screw lamp cable hook drawer handle basket ladder brush valve clamp filter"
).split()
_COUNTRIES = ("DE", "FR", "GB", "IT", "NL", "PL", "SE", "US")
_METHODS = ("card", "invoice", "transfer", "voucher")


@cache
def varied_orders(size_bytes: int, seed: int = 0) -> Sequence[Document]:
    """Return a pool of different orders, each with exactly this size as JSON."""
    random = Random(seed)
    return [_order(random, size_bytes) for _ in range(_pool_count(size_bytes))]


@cache
def random_orders(size_bytes: int) -> Sequence[Document]:
    """Return a pool of orders that hold random bytes in Base64, as encrypted ones do."""
    random = Random(0)
    length = size_bytes - SMALLEST_BYTES
    return [{"note": b64encode(random.randbytes(length))[:length].decode()} for _ in range(_pool_count(size_bytes))]


@cache
def varied_texts(size_bytes: int) -> Iterator[bytes]:
    """Return this process's endless supply of varied orders as JSON. Several threads may take from it."""
    return cycle([_encode(order) for order in varied_orders(size_bytes, os.getpid())])


def note_compression(name: str, documents: Sequence[Document]) -> None:
    """Print how well these documents compress, among the conditions of the run."""
    note(f"orders of {name}", f"zstd shrinks them {compression_ratio(documents):.1f} to 1")


def compression_ratio(documents: Sequence[Document]) -> float:
    """Return by what factor zstd shrinks these documents, in pieces of 64 KiB."""
    text = b"".join(map(_encode, documents))
    pieces = (text[start : start + _SAMPLE_BYTES] for start in range(0, len(text), _SAMPLE_BYTES))
    return len(text) / sum(len(zstd.compress(piece)) for piece in pieces)


def _pool_count(size_bytes: int) -> int:
    return min(_POOL_COUNT, _POOL_BYTES // size_bytes + 1)


def _order(random: Random, size_bytes: int) -> Document:
    """Add the fields and lines that fit, and fill the remainder with a note."""
    order: Document = {}
    free_bytes = size_bytes - SMALLEST_BYTES
    for name, value in _fields(random):
        field_bytes = len(_encode({name: value})) - 1
        if field_bytes > free_bytes:
            break
        order[name] = value
        free_bytes -= field_bytes
    while "lines" in order and (line_bytes := len(_encode(line := _line(random))) + 1) <= free_bytes:
        order["lines"].append(line)
        free_bytes -= line_bytes
    return order | {"note": " ".join(random.choices(_WORDS, k=free_bytes // 4 + 1))[:free_bytes]}


def _fields(random: Random) -> Iterator[tuple[str, object]]:
    yield "order", _uuid(random)
    yield "placed_at", datetime.fromtimestamp(1.8e9 + random.uniform(0, 1e6), UTC).isoformat()
    yield "payment", random.choice(_METHODS)
    name = f"{_name(random)} {_name(random)}"
    yield "customer", {"name": name, "email": f"{name.lower().replace(' ', '.')}@example.com"}
    place = {"city": _name(random), "postcode": f"{random.randrange(10**5):05}", "country": random.choice(_COUNTRIES)}
    yield "address", {"street": f"{random.randint(1, 200)} {_name(random)} Street", **place}
    yield "lines", [_line(random)]


def _line(random: Random) -> Document:
    return {
        "id": _uuid(random),
        "sku": f"{random.getrandbits(40):010x}",
        "title": " ".join([_name(random), *random.choices(_WORDS, k=2)]),
        "quantity": random.randint(1, 20),
        "price": random.randint(100, 99_999) / 100,
    }


def _uuid(random: Random) -> str:
    return str(UUID(int=random.getrandbits(128), version=4))


def _name(random: Random) -> str:
    return "".join(random.choices(_SYLLABLES, k=random.randint(2, 3))).title()


def _encode(value: object) -> bytes:
    return json.dumps(value, separators=(",", ":")).encode()
