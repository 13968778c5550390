"""Find the values that cannot be sent as JSON: those that are far too large, and objects of other types."""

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
_SCALARS = frozenset((int, float, bool, type(None)))
_CONTAINERS = (dict, list, tuple)


def refuse_object(value: object) -> NoReturn:
    """Raise the encoder's TypeError for an object that is not JSON, with advice if its type is a common one."""
    problem = f"Object of type {type(value).__name__} is not JSON serializable"
    if is_dataclass(value):
        raise TypeError(f"{problem}: convert it with dataclasses.asdict()")
    for kind in type(value).__mro__:
        if conversion := _CONVERSIONS.get(kind.__name__):
            raise TypeError(f"{problem}: convert it with {conversion}")
    raise TypeError(problem)


def least_bytes(value: Any, limit_bytes: int) -> int:
    """Return a lower bound of the value's size as JSON, without copying it. Counting stops above the limit."""
    if isinstance(value, str):
        return len(value)
    try:
        return _container_bytes(value, limit_bytes) if isinstance(value, _CONTAINERS) else 0
    except RecursionError:
        return 0  # The encoder tells a cycle from deep nesting.


def _container_bytes(container: Any, limit_bytes: int) -> int:
    size_bytes = 2 * len(container)  # Each item has at least one character and a separator.
    for items in (container, container.values()) if isinstance(container, dict) else (container,):
        for item in items:
            if size_bytes > limit_bytes:
                return size_bytes
            if type(item) in _SCALARS:
                continue
            if isinstance(item, str):
                size_bytes += len(item)
            elif isinstance(item, _CONTAINERS):
                size_bytes += _container_bytes(item, limit_bytes - size_bytes)
    return size_bytes
