"""Refuse the objects that cannot be sent as JSON, with advice."""

import json
from dataclasses import is_dataclass
from typing import Any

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


class AdvisingEncoder(json.JSONEncoder):
    """The standard encoder, with advice in its errors."""

    def default(self, o: Any) -> Any:
        try:
            return super().default(o)  # A program may have replaced this method, to encode further types.
        except TypeError as error:
            raise TypeError(_with_advice(str(error), o)) from None


def _with_advice(problem: str, value: object) -> str:
    """Return the encoder's message for an object that is not JSON, with advice if its type is a common one."""
    if is_dataclass(value):
        return f"{problem}: convert it with dataclasses.asdict()"
    for kind in type(value).__mro__:
        if conversion := _CONVERSIONS.get(kind.__name__):
            return f"{problem}: convert it with {conversion}"
    return problem
