"""Decodes MessagePack part by part, in cases where msgspec would run `__post_init__` or drop unknown attributes."""

from collections.abc import Iterator
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from functools import reduce
from operator import or_
from types import NoneType
from typing import Any, Literal, get_origin
from uuid import UUID

from msgspec import Raw
from msgspec import inspect as types
from msgspec.msgpack import decode
from msgspec.structs import astuple

from redpaxos.classes.records import Unknown, build_record

_LEAVES: dict[type, Any] = {
    types.AnyType: Any,
    types.NoneType: NoneType,
    types.BoolType: bool,
    types.IntType: int,
    types.FloatType: float,
    types.StrType: str,
    types.BytesType: bytes,
    types.ByteArrayType: bytearray,
    types.DateTimeType: datetime,
    types.TimeType: time,
    types.DateType: date,
    types.TimeDeltaType: timedelta,
    types.UUIDType: UUID,
    types.DecimalType: Decimal,
}
_COLLECTIONS: dict[type, Any] = {
    types.ListType: list,
    types.SetType: set,
    types.FrozenSetType: frozenset,
    types.VarTupleType: tuple,
}
_ARRAYS = (*_COLLECTIONS, types.TupleType, types.NamedTupleType)
_MAPS = (types.DictType, types.FrozenDictType, types.TypedDictType, types.DataclassType, types.StructType)
# The header size of a MessagePack map or array, by its first byte.
_MAP_HEADERS = dict.fromkeys(range(0x80, 0x90), 1) | {0xDE: 3, 0xDF: 5}
_ARRAY_HEADERS = dict.fromkeys(range(0x90, 0xA0), 1) | {0xDC: 3, 0xDD: 5}


def types_in(info: types.Type) -> list[Any]:
    """Return msgspec's description of a type, and those of all its parts."""
    found: dict[int, object] = {}
    waiting: list[object] = [info]
    while waiting:
        one = waiting.pop()
        if isinstance(one, tuple):
            waiting += one
        elif isinstance(one, types.Type | types.Field) and id(one) not in found:
            found[id(one)] = one
            waiting += astuple(one)
    return list(found.values())


def class_of(info: Any) -> Any:
    """Return the class in a type description, without type arguments, or `object` if it has none."""
    named = getattr(info, "cls", object)
    return get_origin(named) or named


def items_of(plain: bytes) -> list[bytes]:
    """Return the encoded items of an array."""
    return list(map(bytes, decode(plain, type=list[Raw])))


def entries_of(plain: bytes) -> list[tuple[bytes, bytes]]:
    """Return the encoded keys and values of a map."""
    # msgspec has no raw keys, so the map gets the header of an array of twice its length.
    header_bytes = _MAP_HEADERS[plain[0]]
    length = int.from_bytes(plain[1:header_bytes]) if header_bytes > 1 else plain[0] & 0x0F
    items = items_of(b"\xdd" + (2 * length).to_bytes(4) + plain[header_bytes:])
    return list(zip(items[::2], items[1::2], strict=True))


def load_plain(info: types.Type, plain: bytes, unknown: Unknown) -> Any:
    """Decode a value of this type, and add the mismatches of its records to `unknown`."""
    leaves = []
    for option in _options(info):
        if isinstance(option, _ARRAYS) or getattr(option, "array_like", False):
            if plain[0] in _ARRAY_HEADERS and _has_tag(option, plain):
                return _load_array(option, items_of(plain), unknown)
        elif isinstance(option, _MAPS):
            if plain[0] in _MAP_HEADERS and _has_tag(option, plain):
                return _load_map(option, plain, unknown)
        elif isinstance(option, types.LiteralType):
            leaves.append(Literal[option.values])
        else:
            leaves.append(_LEAVES.get(type(option)) or option.cls)
    if not leaves:
        raise TypeError("the stored value has another type than the annotation")
    return decode(plain, type=reduce(or_, leaves))


def _options(info: types.Type) -> Iterator[Any]:
    if isinstance(info, types.Metadata):
        yield from _options(info.type)
    elif isinstance(info, types.UnionType):
        for member in info.types:
            yield from _options(member)
    else:
        yield info


def _has_tag(info: Any, plain: bytes) -> bool:
    """Return whether an encoding is untagged, or has the tag of this Struct."""
    if getattr(info, "tag", None) is None:
        return True
    tag = items_of(plain)[0] if info.array_like else decode(plain, type=dict[str, Raw]).get(info.tag_field)
    return tag is None or decode(tag) == info.tag


def _load_array(info: Any, items: list[bytes], unknown: Unknown) -> object:
    if type(info) in _COLLECTIONS:
        return _COLLECTIONS[type(info)](load_plain(info.item_type, item, unknown) for item in items)
    if isinstance(info, types.TupleType):
        return tuple(load_plain(one, item, unknown) for one, item in zip(info.item_types, items, strict=True))
    if getattr(info, "tag", None) is not None:
        del items[0]
    if len(items) > len(info.fields):
        # Without names, the extra attributes could not be stored again.
        raise TypeError(f"the stored {class_of(info).__name__} has more attributes than this version declares")
    pairs = list(zip(info.fields, items, strict=False))
    if isinstance(info, types.NamedTupleType):
        return class_of(info)(*(load_plain(field.type, item, unknown) for field, item in pairs))
    return _load_record(info, {field.encode_name: item for field, item in pairs}, unknown)


def _load_map(info: Any, plain: bytes, unknown: Unknown) -> object:
    if isinstance(info, types.DictType | types.FrozenDictType):
        entries = {
            load_plain(info.key_type, key, unknown): load_plain(info.value_type, value, unknown)
            for key, value in entries_of(plain)
        }
        return entries if isinstance(info, types.DictType) else frozendict(entries)
    stored = {name: bytes(raw) for name, raw in decode(plain, type=dict[str, Raw]).items()}
    if isinstance(info, types.TypedDictType):
        declared = {field.name: field.type for field in info.fields}
        return {name: load_plain(declared.get(name, types.AnyType()), raw, unknown) for name, raw in stored.items()}
    stored.pop(getattr(info, "tag_field", ""), None)
    return _load_record(info, stored, unknown)


def _load_record(info: Any, stored: dict[str, bytes], unknown: Unknown) -> object:
    declared = [(field, stored.pop(field.encode_name)) for field in info.fields if field.encode_name in stored]

    def load(unknown: Unknown) -> dict[str, object]:
        return {field.name: load_plain(field.type, raw, unknown) for field, raw in declared}

    return build_record(class_of(info), load, stored, None, unknown)
