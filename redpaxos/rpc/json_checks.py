"""Refuse the objects that cannot be sent as JSON, with advice."""

from dataclasses import is_dataclass
from typing import NoReturn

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


def refuse_object(value: object) -> NoReturn:
    """Raise the encoder's TypeError for an object that is not JSON, with advice if its type is a common one."""
    problem = f"Object of type {type(value).__name__} is not JSON serializable"
    if is_dataclass(value):
        raise TypeError(f"{problem}: convert it with dataclasses.asdict()")
    for kind in type(value).__mro__:
        if conversion := _CONVERSIONS.get(kind.__name__):
            raise TypeError(f"{problem}: convert it with {conversion}")
    raise TypeError(problem)
