"""A value like those that applications log: nested objects, arrays, numbers and text."""

import json
from random import Random

_WORDS = ("steel", "bracket", "M8", "galvanized", "washer", "hinge", "oak", "shelf", "Größe", "pack of 12")


def order_document(size_bytes: int) -> bytes:
    """Return the JSON of an order with exactly this size. Every call returns the same order."""
    random = Random(0)
    lines: list[dict[str, object]] = []
    order = {"type": "order_placed", "customer": {"id": 48213, "country": "DE"}, "lines": lines, "note": ""}
    while len(_encode(order)) <= size_bytes:
        line = {
            "sku": f"{random.getrandbits(40):010x}",
            "title": " ".join(random.sample(_WORDS, 4)),
            "quantity": random.randint(1, 20),
            "price": {"amount": random.randint(100, 99_999) / 100, "currency": "EUR"},
            "tags": random.sample(_WORDS, 2),
        }
        lines.append(dict(line))
    lines.pop()
    return _encode(order | {"note": "." * (size_bytes - len(_encode(order)))})


def _encode(value: object) -> bytes:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode()
