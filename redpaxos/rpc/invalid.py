"""Explain in plain words why msgspec rejected a value: the field, the expected type, and the actual value."""

import reprlib
from collections.abc import Callable, Mapping
from enum import Enum
from types import UnionType
from typing import Annotated, Any, Literal, Union, get_args, get_origin

import msgspec
from msgspec import Struct, UnsetType

from redpaxos.protocol.published.json_text import why_not_json
from redpaxos.support.text import shortened_utf8

_NOUNS: dict[Any, str] = {
    str: "text",
    bytes: "bytes",
    int: "a whole number",
    float: "a number",
    bool: "true or false",
    type(None): "None",
}
_LIMITS = {"gt": "above {}", "ge": "from {} on", "le": "up to {}", "max_length": "of a length up to {}"}


def why_invalid(name: str, value: Any, kind: Any, *, strict: bool = True) -> str:
    """Return the first reason why the value is not of this type, or an empty string if it is.

    A reason reads like "members[1] must be text, found 2". A mapping is accepted in place of a struct, unless the
    struct is encoded as an array.
    """
    options = _options(kind)
    for option in options:
        if (parts := _parts(name, value, option)) is not None:
            # The value has the right shape, so the fault can only be in a field or an element.
            reasons = (why_invalid(*part, strict=strict) for part in parts)
            return next(filter(None, reasons), "")
    # A value that can stand for a struct was handled above. msgspec would also take a list for some structs.
    expects_struct = any(_is_struct(option) for option in options)
    if not expects_struct and _converts(value, kind, strict):
        return ""
    *others, last = map(_describe, options)
    expected = f"{', '.join(others)} or {last}" if others else last
    return f"{name} must be {expected}, found {reprlib.repr(value)}"


def struct_from_json[S: Struct](content: bytes, kind: type[S], dec_hook: Callable[[type, Any], Any] | None = None) -> S:
    """Decode JSON into a struct.

    Raises ValueError, which names the position or the field, if the JSON is invalid or does not match the struct.
    """
    try:
        return msgspec.json.decode(content, type=kind, dec_hook=dec_hook)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        # Report the first that applies: bad syntax, the error of the struct's own __post_init__, which msgspec gives as
        # the cause, or else a wrong field.
        reason = why_not_json(content) or error.__cause__ or _why_no_struct(content, kind, dec_hook)
        raise ValueError(reason) from error


def _why_no_struct(content: bytes, kind: type[Struct], dec_hook: Callable[[type, Any], Any] | None) -> str:
    """Return why valid JSON does not describe the struct: the first field that is wrong, missing or unknown."""
    fields = {field.encode_name: field for field in msgspec.structs.fields(kind)}
    expected = f"expected an object with the keys {', '.join(fields)}"
    if not content.lstrip().startswith(b"{"):
        return expected
    found = msgspec.json.decode(content, type=dict[str, msgspec.Raw])
    for name, field in fields.items():
        if name in found:
            try:
                msgspec.json.decode(found[name], type=field.type, dec_hook=dec_hook)
            except msgspec.ValidationError:
                # Short, and with control characters escaped.
                quoted = reprlib.repr(shortened_utf8(memoryview(found[name])))
                return f"{name} cannot be {quoted[1:-1]}"  # Without the quotes that repr() adds.
        elif field.required:
            return f"{name} is missing"
    for name in found:
        if name not in fields:
            return f"unknown key {reprlib.repr(name)}; {expected}"
    return expected


def _options(kind: Any) -> list[Any]:
    """Return the types that a union allows, or else the type itself."""
    if get_origin(kind) in (Union, UnionType):
        return [each for each in get_args(kind) if each is not UnsetType]
    return [kind]


def _is_struct(kind: Any) -> bool:
    return isinstance(kind, type) and issubclass(kind, Struct)


def _parts(name: str, value: Any, kind: Any) -> list[tuple[str, Any, Any]] | None:
    """Return the name, value and type of each field or element.

    Return None unless `kind` is a struct or a collection, and the value has that form.
    """
    if get_origin(kind) is Annotated:
        kind, limits = get_args(kind)[:2]
        has_limit = isinstance(value, list | tuple) and limits.max_length
        if has_limit and len(value) > limits.max_length:
            return None  # The fault is the length, and not an element.
    if get_origin(kind) in (list, tuple, frozenset) and isinstance(value, list | tuple | set | frozenset):
        return [(f"{name}[{index}]", element, get_args(kind)[0]) for index, element in enumerate(value)]
    if not _is_struct(kind):
        return None
    if isinstance(value, kind):
        given = msgspec.structs.asdict(value)
    elif isinstance(value, Mapping) and not kind.__struct_config__.array_like:
        given = dict(value)
    else:
        return None
    fields = [field for field in msgspec.structs.fields(kind) if field.name in given]
    # The outermost struct may have the empty name, and then its fields get no dot.
    return [(f"{name}.{field.name}".lstrip("."), given[field.name], field.type) for field in fields]


def _converts(value: Any, kind: Any, strict: bool) -> bool:
    """Return whether msgspec accepts the value as this type, and can encode it."""
    try:
        # Without `builtin_types`, text would pass for bytes, as base64.
        msgspec.convert(value, kind, strict=strict, builtin_types=(bytes,))
        msgspec.msgpack.encode(value)  # Fails for integers beyond 64 bits, and for invalid Unicode.
    except msgspec.MsgspecError, TypeError, OverflowError, UnicodeError:
        return False
    return True


def _describe(kind: Any) -> str:
    """Return a type in plain words, such as "a whole number from 1 on"."""
    origin = get_origin(kind)
    arguments = get_args(kind)
    if origin is Annotated:
        limits = (
            words.format(limit)
            for key, words in _LIMITS.items()
            if (limit := getattr(arguments[1], key, None)) is not None
        )
        return f"{_describe(arguments[0])} {' and '.join(limits)}".rstrip()
    if origin is Literal:
        return f"one of {', '.join(map(repr, arguments))}"
    if isinstance(kind, type) and issubclass(kind, Enum):
        return f"one of {', '.join(f'{kind.__name__}.{member.name}' for member in kind)}"
    # Any other generic type counts as a collection, such as tuple[str, ...].
    if origin is not None:
        return "a list"
    if kind in _NOUNS:
        return _NOUNS[kind]
    article = "an" if kind.__name__[0] in "AEIOU" else "a"
    return f"{article} {kind.__name__}"
