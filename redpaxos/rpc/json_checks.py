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
    "bytes": "its decode(), or with Base64; if it is JSON already, use json.loads(), or you store a string",
}


class AdvisingEncoder(json.JSONEncoder):
    """The standard encoder, with advice in its errors."""

    def default(self, o: Any) -> Any:
        try:
            return super().default(o)  # A program may have replaced this method, to encode further types.
        except TypeError as error:
            raise TypeError(_with_advice(str(error), o)) from None


def why_no_batch(values: object) -> str:
    """Return why a pydantic model or a named tuple is no batch, although it is iterable. Otherwise return ""."""
    kind = type(values)
    iterate = getattr(kind, "__iter__", None)
    if getattr(iterate, "__module__", None) in ("pydantic.main", "pydantic.v1.main"):
        conversion = 'value.model_dump(mode="json")'
    elif issubclass(kind, tuple) and hasattr(kind, "_asdict"):
        conversion = "value._asdict()"
    else:
        return ""
    advice = f"for one entry, pass [{conversion}]; for one entry per field, pass list(value)"
    return f"values must be a list of values, found one {kind.__name__}: {advice}"


def _with_advice(problem: str, value: object) -> str:
    """Return the encoder's message for an object that is not JSON, with advice if its type is a common one."""
    kind = type(value)
    if hasattr(kind, "model_dump"):
        return f'{problem}: convert it with its model_dump(mode="json"); model_dump_json() would store a string'
    if is_dataclass(kind):
        return (
            f"{problem}: convert it with dataclasses.asdict(), "
            "or with msgspec.to_builtins() if it has fields such as a datetime, UUID or Decimal"
        )
    if hasattr(kind, "__struct_fields__") or hasattr(kind, "__attrs_attrs__"):
        return f"{problem}: convert it with msgspec.to_builtins()"
    for base in kind.__mro__:
        if conversion := _CONVERSIONS.get(base.__name__):
            return f"{problem}: convert it with {conversion}"
    return problem
