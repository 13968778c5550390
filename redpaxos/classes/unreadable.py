"""A placeholder for a stored value that this version of a class cannot load. A call that uses it is rejected."""

from typing import Any, NoReturn


class UnreadableError(BaseException):
    """Aborts a method that used a placeholder. `except Exception` does not catch it."""


class Unreadable:
    """A placeholder that raises on any use, and logs the reason in `uses` in case the method catches the error."""

    def __init__(self, reason: str, uses: list[str], codec: object = None, encoded: bytes = b"") -> None:
        _state(self).update(reason=reason, uses=uses, codec=codec, encoded=encoded)

    def __hash__(self) -> int:
        return id(self)


def _state(placeholder: Unreadable) -> Any:
    return object.__getattribute__(placeholder, "__dict__")


def reject_use(placeholder: Unreadable, *_: object) -> NoReturn:
    """Record that the placeholder was used, and raise."""
    state = _state(placeholder)
    state["uses"].append(state["reason"])
    raise UnreadableError(state["reason"])


def reason_of(placeholder: Unreadable) -> str:
    """Return why the value cannot be loaded."""
    return str(_state(placeholder)["reason"])


def stored_bytes(placeholder: Unreadable, codec: object) -> bytes:
    """Return the value's original encoding. If `codec` is not the value's original codec, reject the use."""
    state = _state(placeholder)
    if state["codec"] is not codec:
        reject_use(placeholder)
    return bytes(state["encoded"])


# Python looks up special methods on the class, without `__getattribute__`.
_BINARY = ("add", "sub", "mul", "truediv", "floordiv", "mod", "divmod", "pow", "and", "or", "xor", "lshift", "rshift")
for _name in (
    *("getattribute", "setattr", "delattr", "getitem", "setitem", "delitem", "iter", "len", "contains"),
    *("repr", "format", "bool", "index", "round", "neg", "pos", "abs", "invert", "eq", "ne", "lt", "le", "gt", "ge"),
    *_BINARY,
    *(f"r{name}" for name in _BINARY),
):
    setattr(Unreadable, f"__{_name}__", reject_use)
