"""Say in plain words why msgspec has refused a value: the field, what it must be, and what was found."""

import reprlib
from collections.abc import Callable, Mapping
from enum import Enum
from types import UnionType
from typing import Annotated, Any, Literal, TypeVar, Union, get_args, get_origin

import msgspec
from msgspec import Struct, UnsetType

from redpaxos.paxos.json_channels import why_not_json

S = TypeVar("S", bound=Struct)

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
    """Return the first reason why the value is not of this type, such as "members[1] must be text, found 2", or else nothing.

    A mapping may stand for a struct that is not encoded as an array.
    """
    options = _options(kind)
    for option in options:
        if (parts := _parts(name, value, option)) is not None:
            return next(filter(None, (why_invalid(*part, strict=strict) for part in parts)), "")
    if any(_is_struct(option) for option in options) or not _converts(value, kind, strict):
        *others, last = map(_describe, options)
        return f"{name} must be {' or '.join(filter(None, (', '.join(others), last)))}, found {reprlib.repr(value)}"
    return ""


def struct_from_json(content: bytes, kind: type[S], dec_hook: Callable[[type, Any], Any] | None = None) -> S:
    """Return the struct that the JSON describes. Raise ValueError, which names the place or the field, if it describes none."""
    try:
        return msgspec.json.decode(content, type=kind, dec_hook=dec_hook)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        # The cause is what the struct's own __post_init__ has raised.
        raise ValueError(why_not_json(content) or error.__cause__ or _why_no_struct(content, kind, dec_hook)) from error


def _why_no_struct(content: bytes, kind: type[Struct], dec_hook: Callable[[type, Any], Any] | None) -> str:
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
                return f"{name} cannot be {reprlib.repr(bytes(found[name]).decode())[1:-1]}"
        elif field.required:
            return f"{name} is missing"
    return next((f"unknown key {reprlib.repr(name)}; {expected}" for name in found if name not in fields), expected)


def _options(kind: Any) -> list[Any]:
    return (
        [each for each in get_args(kind) if each is not UnsetType] if get_origin(kind) in (Union, UnionType) else [kind]
    )


def _is_struct(kind: Any) -> bool:
    return isinstance(kind, type) and issubclass(kind, Struct)


def _parts(name: str, value: Any, kind: Any) -> list[tuple[str, Any, Any]] | None:
    """Return the name, value and type of each field or element, if the value is such a struct or list."""
    if get_origin(kind) is Annotated:
        kind, limits = get_args(kind)[:2]
        if isinstance(value, list | tuple) and len(value) > (limits.max_length or len(value)):
            return None
    if get_origin(kind) in (list, tuple, frozenset) and isinstance(value, list | tuple | set | frozenset):
        return [(f"{name}[{index}]", element, get_args(kind)[0]) for index, element in enumerate(value)]
    if _is_struct(kind) and (
        isinstance(value, kind) or (isinstance(value, Mapping) and not kind.__struct_config__.array_like)
    ):
        given = value if isinstance(value, Mapping) else msgspec.structs.asdict(value)
        fields = [field for field in msgspec.structs.fields(kind) if field.name in given]
        return [(f"{name}.{field.name}".lstrip("."), given[field.name], field.type) for field in fields]
    return None


def _converts(value: Any, kind: Any, strict: bool) -> bool:
    try:
        msgspec.convert(value, kind, strict=strict, builtin_types=(bytes,))
        msgspec.msgpack.encode(value)
    except (msgspec.MsgspecError, TypeError, OverflowError, UnicodeError):
        return False
    return True


def _describe(kind: Any) -> str:
    origin, arguments = get_origin(kind), get_args(kind)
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
    return (
        "a list"
        if origin is not None
        else _NOUNS.get(kind) or f"{'an' if kind.__name__[0] in 'AEIOU' else 'a'} {kind.__name__}"
    )
