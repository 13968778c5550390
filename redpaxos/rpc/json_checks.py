"""Find the values that cannot be sent as JSON: those that are far too large, and objects of other types."""

from collections.abc import Iterable
from dataclasses import is_dataclass
from typing import Any, NoReturn

# By the name of the class, so that a client need not import these modules.
_CONVERSIONS = {
    "date": "its isoformat()",
    "time": "its isoformat()",
    "timedelta": "its total_seconds()",
    "Decimal": "str(), which keeps every digit",
    "UUID": "str()",
    "Enum": "its value",
    "set": "sorted()",
    "frozenset": "sorted()",
    "bytes": "its decode(), or with Base64",
}
# Python writes the floats of this range without an exponent.
_LOWEST_PLAIN_FLOAT = 1e-4
_END_PLAIN_FLOAT = 1e16


def refuse_object(value: object) -> NoReturn:
    """Raise the encoder's TypeError for an object that is not JSON, with advice if its type is a common one."""
    problem = f"Object of type {type(value).__name__} is not JSON serializable"
    if is_dataclass(value):
        raise TypeError(f"{problem}: convert it with dataclasses.asdict()")
    for kind in type(value).__mro__:
        if conversion := _CONVERSIONS.get(kind.__name__):
            raise TypeError(f"{problem}: convert it with {conversion}")
    raise TypeError(problem)


def measure(value: Any, limit_bytes: int) -> tuple[int, bool]:
    """Return a lower bound of the value's size as JSON, and whether it is plain. Counting stops above the limit.

    A value is *plain* if msgspec encodes it exactly as the standard library does. Nothing is copied.
    """
    unusual: set[type] = set()
    try:
        return _items_bytes((value,), limit_bytes, unusual), not unusual
    except RecursionError:
        return 0, False  # The encoder tells a cycle from deep nesting.


def _items_bytes(items: Iterable[Any], limit_bytes: int, unusual: set[type]) -> int:
    """Return a lower bound of the items' size, and add the types of those that are not plain to `unusual`."""
    size_bytes = 0
    for item in items:
        kind = type(item)
        if kind is str:
            size_bytes += len(item)
        elif kind is float:
            if item and not _LOWEST_PLAIN_FLOAT <= abs(item) < _END_PLAIN_FLOAT:
                unusual.add(kind)
        elif kind is not int and kind is not bool and item is not None:
            size_bytes += _object_bytes(item, limit_bytes - size_bytes, unusual)
            if size_bytes > limit_bytes:
                break
    return size_bytes


def _object_bytes(value: Any, limit_bytes: int, unusual: set[type]) -> int:
    kind = type(value)
    items = value
    if kind is not dict and kind is not list and kind is not tuple:
        unusual.add(kind)
        if not issubclass(kind, (dict, list, tuple)):
            return len(value) if issubclass(kind, str) else 0
        # A subclass may produce its items only once, so count those that its base class stores.
        kind = next(base for base in (dict, list, tuple) if issubclass(kind, base))
        items = kind.__iter__(value)
    size_bytes = 2 * len(value)  # Each item has at least one character and a separator.
    if size_bytes > limit_bytes:
        return size_bytes
    if kind is dict:
        for key in items:
            size_bytes += len(key) if type(key) is str else _object_bytes(key, limit_bytes, unusual)
        items = dict.values(value)
    return size_bytes + _items_bytes(items, limit_bytes - size_bytes, unusual)
