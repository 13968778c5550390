"""Derive a job's key from the arguments of a call, so that the same call has the same key in every process.

The key is the printed form of the arguments, normalized where equal values print differently: sets and dicts are
sorted, and 7.0 becomes 7. A key that different calls could share is rejected. For example, a key must not contain a
memory address, because a later object can reuse that address.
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
from redpaxos.support.signatures import signature_of

# A number that may be an object's id(). Shorter ids, such as that of None in some Python builds, are ignored, because
# they could just as well be order numbers.
_NUMBER = re.compile(r"0x[0-9a-fA-F]{9,16}|[1-9][0-9]{10,19}")
_MOST_DIGITS = 100
"""A decimal with a larger exponent is not normalized, because expanding it could exhaust memory."""
_ADDRESS = "a memory address"
_AMBIGUOUS = {
    _ADDRESS: re.compile(r" at 0x[0-9a-f]+>"),
    "a model that is not saved": re.compile(r" object \(None\)"),  # As Django prints it.
    # As NumPy, pandas and Django print a long collection.
    "a truncated collection": re.compile(r"\s\.\.\.[\s,]|\(remaining elements truncated\)"),
}
"""The kinds of text that different values may share, each with the pattern that detects it."""


class Key(NamedTuple):
    """The name of a job."""

    text: str  # The same for equal arguments.
    as_printed: str  # As Python prints the arguments. Release 3 stored records under this text.


def key_function(key: str | Callable[..., str], function: Callable[..., Any]) -> Callable[..., Key]:
    """Return a function that makes a job's key from the arguments of `function`.

    `key` is a format string, or a function of the same arguments. Raises RejectedError if the format string names an
    argument that `function` does not have.
    """
    if callable(key):
        return _checking(key)
    if not isinstance(key, str):
        raise RejectedError(f"key must be a format string or a function, found {reprlib.repr(key)}")
    signature = signature_of(function)
    _check_fields(key, signature)

    def key_of(*args: Any, **kwargs: Any) -> Key:
        arguments = _by_name(signature, args, kwargs)
        formatter = _PlainFormatter()
        text = formatter.vformat(key, (), arguments)
        return Key(_checked(text, [key, *formatter.values]), as_printed=key.format_map(arguments))

    return key_of


def key_of_all_arguments(prefix: str, function: Callable[..., Any]) -> Callable[..., Key]:
    """Return a function that makes a job's key from all arguments of `function`."""
    signature = signature_of(function)

    def key_of(*args: Any, **kwargs: Any) -> Key:
        arguments = _plain(_by_name(signature, args, kwargs))
        text = _checked(prefix + saferepr(arguments), [arguments])
        return Key(text, text)  # Release 3 made no such keys, so there is no second form.

    return key_of


def _checking(make_text: Callable[..., str]) -> Callable[..., Key]:
    """Wrap the user's key function so that the key it returns is validated."""

    def key_of(*args: Any, **kwargs: Any) -> Key:
        text = make_text(*args, **kwargs)
        return Key(_checked(text, [*args, *kwargs.values()]), as_printed=f"{text}")

    return key_of


def _check_fields(key: str, signature: inspect.Signature) -> None:
    """Raise RejectedError if a field of the format string does not begin with the name of an argument."""
    for _, field, _, _ in Formatter().parse(key):
        if field is not None and re.split(r"[.\[]", field)[0] not in signature.parameters:
            names = ", ".join(signature.parameters) or "none"
            raise RejectedError(f"the key {key!r} has {{{field}}}, but the arguments are: {names}")


class _PlainFormatter(Formatter):
    """Formats like `str.format`, but normalizes fields without a format spec, such as 7.0 to 7.

    It records the values that it formats, so that the resulting key can be checked against them.
    """

    def __init__(self) -> None:
        self.values: list[object] = []

    def convert_field(self, value: Any, conversion: str | None) -> Any:
        self.values.append(value)
        # `!r` and `!s` convert the value to text here, so format_field() would be too late to normalize it.
        return super().convert_field(self._made_plain(value) if conversion else value, conversion)

    def format_field(self, value: Any, format_spec: str) -> Any:
        # A format such as `.2f` or `s` is meant for the value's own type, so that value stays as it is.
        return super().format_field(value if format_spec else self._made_plain(value), format_spec)

    def _made_plain(self, value: Any) -> Any:
        """Return the normalized form of a value. That form is recorded too, because it appears in the key."""
        plain = _plain(value)
        if plain is not value:
            self.values.append(plain)
        return plain


def _plain(value: Any, holders: tuple[int, ...] = ()) -> Any:
    """Normalize a value so that equal values print identically: 7.0 becomes 7, and dicts are sorted by key.

    `holders` contains the ids of the enclosing collections.
    """
    kind = type(value)
    if id(value) in holders:  # A list or dict that contains itself.
        return value
    holders = (*holders, id(value))
    if kind is float and value.is_integer():
        return int(value)
    if kind is Decimal and _can_be_written_out(value):
        # So 7.00 prints as 7, and 7.50 as 7.5.
        return int(value) if value == int(value) else Decimal(f"{value:f}".rstrip("0"))
    if kind in (list, tuple, set, frozenset):
        return kind(_plain(member, holders) for member in value)
    if kind in (dict, frozendict):
        pairs = [_plain(pair, holders) for pair in value.items()]
        return kind(sorted(pairs, key=lambda pair: repr(pair[0])))
    return value


def _can_be_written_out(number: Decimal) -> bool:
    return number.is_finite() and abs(number.adjusted()) < _MOST_DIGITS


def _by_name(signature: inspect.Signature, args: Sequence[Any], kwargs: Mapping[str, Any]) -> dict[str, Any]:
    """Return the arguments of a call by name, including defaults."""
    bound = signature.bind(*args, **kwargs)
    bound.apply_defaults()
    return bound.arguments


def _checked(text: str, values: list[object]) -> str:
    """Validate a key that was built from `values`, and return it with the members of each set sorted.

    Raises RejectedError if calls with other values could produce the same key.
    """
    if not text or not isinstance(text, str):
        raise RejectedError(f"the key of a job must be text, found {reprlib.repr(text)}")
    text = f"{text}"  # A subclass of str, such as an enum, becomes plain text.
    parts = _parts_of(values, text)
    if flaw := _flaw_in(text, parts):
        advice = 'name a field, as in "pay/{order.id}"'
        raise RejectedError(f"the key {text!r:.200} has {flaw}, so other calls may get it too: {advice}")
    return _with_sorted_sets(text, parts)


def _parts_of(values: list[object], text: str) -> list[Any]:
    """Return the values and the objects reachable from them, breadth first: everything that `text` may show.

    An object may reference the whole program, so the search stops at a limit that grows with the text's length. Callers
    must inspect the results with type(), because isinstance() makes a lazy object load itself.
    """
    limit = 1000 + 4 * len(text)
    seen = {id(value): value for value in values}
    parts = list(seen.values())
    for part in parts:  # The list grows during the loop.
        if len(parts) > limit:
            break
        for held in _held_by(part)[:limit]:
            if id(held) not in seen:
                seen[id(held)] = held
                parts.append(held)
    return parts


def _held_by(part: Any) -> list[Any]:
    """Return the objects that `part` references. Returns an empty list for a class, a module or a function."""
    if issubclass(type(part), type | ModuleType | FunctionType):
        return []
    if type(part) in (dict, frozendict):
        return [*part, *part.values()]  # gc.get_referents() omits the string keys of a dict.
    return gc.get_referents(part)


def _flaw_in(text: str, parts: list[Any]) -> str:
    """Return why a key is ambiguous, or "" if it is not. `parts` are the objects that the key was built from."""
    numbers = {int(number, 0) for number in _NUMBER.findall(text)}  # With base 0, the prefix 0x means hexadecimal.
    if not numbers.isdisjoint(map(id, parts)):  # An object's id() is its memory address.
        return _ADDRESS
    for flaw, pattern in _AMBIGUOUS.items():
        for found in set(pattern.findall(text)):
            if not _was_passed_as_text(found, parts):
                return flaw
    return ""


def _was_passed_as_text(piece: str, parts: list[Any]) -> bool:
    """Return whether a piece of a key comes from a string argument, which is always acceptable."""
    # The key may show a text as it is, or as its repr.
    return any(piece in f"{part}{part!r}" for part in parts if issubclass(type(part), str | bytes))


def _with_sorted_sets(text: str, parts: list[Any]) -> str:
    """Sort the members of each set that appears in the text, because set order differs between processes."""
    if "{" not in text:
        return text
    for part in parts:
        if not issubclass(type(part), set | frozenset):
            continue
        printed = list(map(repr, part))
        unsorted = _in_braces(printed)
        if unsorted not in text:
            continue
        # A member may be a set too, or hold one.
        members = [
            _with_sorted_sets(shown, _parts_of([member], shown)) for member, shown in zip(part, printed, strict=True)
        ]
        members.sort(key=lambda shown: (len(shown), shown))  # So 9 comes before 10.
        text = text.replace(unsorted, _in_braces(members))
    return text


def _in_braces(members: list[str]) -> str:
    return "{" + ", ".join(members) + "}"
