"""Make a job's key from the arguments of a call, so that it means the same call in every process.

The key is the text that Python gives the arguments, changed where equal values print differently: sets and dicts are sorted, and 7.0
becomes 7. Text that does not tell calls apart is refused, such as a memory address, which the next object gets too.
"""

import gc
import inspect
import re
import reprlib
from collections.abc import Callable, Mapping, Sequence
from decimal import Decimal
from pprint import saferepr
from string import Formatter
from types import FunctionType, ModuleType
from typing import Any, NamedTuple

from redpaxos.errors import RejectedError

# The id of an object. Shorter ones, such as that of None in some builds of Python, may be the number of an order.
_NUMBER = re.compile(r"0x[0-9a-fA-F]{9,16}|[1-9][0-9]{10,19}")
_MOST_DIGITS = 100
"""A decimal with a larger exponent stays as it prints, because writing it out could fill the memory."""
_ADDRESS = "a memory address"
_VAGUE = {
    _ADDRESS: re.compile(r" at 0x[0-9a-f]+>"),
    "a model that is not saved": re.compile(r" object \(None\)"),  # As Django prints it.
    "a collection that is cut short": re.compile(
        r"\s\.\.\.[\s,]|\(remaining elements truncated\)"
    ),  # As NumPy, pandas and Django do.
}


class Key(NamedTuple):
    """The name of a job."""

    text: str
    as_printed: str  # Without those changes. Release 3 uses this text as the key.


def key_function(key: str | Callable[..., str], function: Callable[..., Any]) -> Callable[..., Key]:
    """Return a function that makes a job's key from the arguments of `function`. Raises RejectedError if `key` names others."""
    if callable(key):
        return lambda *args, **kwargs: Key(_checked(text := key(*args, **kwargs), [*args, *kwargs.values()]), f"{text}")
    if not isinstance(key, str):
        raise RejectedError(f"key must be a format string or a function, found {reprlib.repr(key)}")
    signature = inspect.signature(function)
    for _, field, _, _ in Formatter().parse(key):
        if field is not None and re.split(r"[.\[]", field)[0] not in signature.parameters:
            raise RejectedError(
                f"the key {key!r} has {{{field}}}, but the arguments are: {', '.join(signature.parameters) or 'none'}"
            )

    def key_of(*args: Any, **kwargs: Any) -> Key:
        arguments, formatter = _by_name(signature, args, kwargs), _PlainFormatter()
        text = formatter.vformat(key, (), arguments)
        return Key(_checked(text, [key, *formatter.values]), key.format_map(arguments))

    return key_of


def key_of_all_arguments(prefix: str, function: Callable[..., Any]) -> Callable[..., Key]:
    """Return a function that makes a job's key from all arguments of `function`."""
    signature = inspect.signature(function)

    def key_of(*args: Any, **kwargs: Any) -> Key:
        arguments = _plain(_by_name(signature, args, kwargs))
        return Key(text := _checked(prefix + saferepr(arguments), [arguments]), text)

    return key_of


class _PlainFormatter(Formatter):
    """Formats as `str.format` does, but each field without a format in its plain form. It keeps the values that it has printed."""

    def __init__(self) -> None:
        self.values: list[object] = []

    def convert_field(self, value: Any, conversion: str | None) -> Any:
        self.values.append(value)
        return super().convert_field(self._made_plain(value) if conversion else value, conversion)

    def format_field(self, value: Any, format_spec: str) -> Any:
        return super().format_field(value if format_spec else self._made_plain(value), format_spec)

    def _made_plain(self, value: Any) -> Any:
        if (plain := _plain(value)) is not value:
            self.values.append(plain)
        return plain


def _plain(value: Any, holders: tuple[int, ...] = ()) -> Any:
    """Return an equal value that prints as the others that equal it: 7 for 7.0, and a dict in the order of its keys."""
    kind = type(value)
    if id(value) in holders:  # A list or dict that holds itself.
        return value
    holders = (*holders, id(value))
    if kind is float and value.is_integer():
        return int(value)
    if kind is Decimal and value.is_finite() and abs(value.adjusted()) < _MOST_DIGITS:
        return int(value) if value == int(value) else Decimal(f"{value:f}".rstrip("0"))
    if kind in (list, tuple, set, frozenset):
        return kind(_plain(member, holders) for member in value)
    if kind is dict:
        return dict(sorted((_plain(pair, holders) for pair in value.items()), key=lambda pair: repr(pair[0])))
    return value


def _by_name(signature: inspect.Signature, args: Sequence[Any], kwargs: Mapping[str, Any]) -> dict[str, Any]:
    bound = signature.bind(*args, **kwargs)
    bound.apply_defaults()
    return bound.arguments


def _checked(text: str, values: list[object]) -> str:
    """Return the key for a text that was made of these values. Raises RejectedError if other calls may get the same text."""
    if not text or not isinstance(text, str):
        raise RejectedError(f"the key of a job must be text, found {reprlib.repr(text)}")
    text = f"{text}"
    parts = _parts_of(values, text)
    if flaw := _flaw_in(text, parts):
        raise RejectedError(
            f'the key {text!r:.200} has {flaw}, so other calls may get it too: name a field, as in "pay/{{order.id}}"'
        )
    return _with_sorted_sets(text, parts)


def _parts_of(values: list[object], text: str) -> list[Any]:
    """Return the values and what they hold, the nearest first. An object may hold the whole program, so the text's length is a limit.

    Look at their type(), because isinstance() makes a lazy object load itself.
    """
    parts, limit = {id(value): value for value in values}, 1000 + 4 * len(text)
    queue = list(parts.values())
    for part in queue:
        if len(queue) > limit:
            break
        if not issubclass(type(part), type | ModuleType | FunctionType):
            # The collector leaves out the keys of a dict that are text.
            held = [*part, *part.values()] if type(part) is dict else gc.get_referents(part)
            queue += (parts.setdefault(id(one), one) for one in held[:limit] if id(one) not in parts)
    return queue


def _flaw_in(text: str, parts: list[Any]) -> str:
    """Return what keeps the text from telling calls apart, if anything. What the caller has passed as text is never a flaw."""
    if not {int(number, 0) for number in _NUMBER.findall(text)}.isdisjoint(map(id, parts)):
        return _ADDRESS
    for flaw, pattern in _VAGUE.items():
        for found in set(pattern.findall(text)):
            if not any(found in f"{part}{part!r}" for part in parts if issubclass(type(part), str | bytes)):
                return flaw
    return ""


def _with_sorted_sets(text: str, parts: list[Any]) -> str:
    for part in parts if "{" in text else ():
        if issubclass(type(part), set | frozenset):
            members = list(map(repr, part))
            if (unsorted := f"{{{', '.join(members)}}}") in text:
                members = [
                    _with_sorted_sets(shown, _parts_of([member], shown))
                    for member, shown in zip(part, members, strict=True)
                ]
                members.sort(key=lambda shown: (len(shown), shown))  # So 9 comes before 10.
                text = text.replace(unsorted, f"{{{', '.join(members)}}}")
    return text
