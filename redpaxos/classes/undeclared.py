"""Finds the attributes in an encoded argument that the receiver's version of a class does not declare.

msgspec silently drops them. That is harmless only if the attribute has its default value, but the receiver does not
know the default. The sender therefore lists the attributes that have their defaults. Each attribute is identified by
its *path*, which is a chain of attribute names such as `.lines.currency`. All items of a collection share a path. In a
record that is encoded as an array, positions replace names.
"""

from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from msgspec import NODEFAULT, Raw
from msgspec import inspect as types
from msgspec.msgpack import Decoder, decode, encode

from redpaxos.classes.fields import without_sets

# The header size of a MessagePack map or array, by its first byte.
_MAP_HEADER_BYTES = dict.fromkeys(range(0x80, 0x90), 1) | {0xDE: 3, 0xDF: 5}
_ARRAY_HEADER_BYTES = dict.fromkeys(range(0x90, 0xA0), 1) | {0xDC: 3, 0xDD: 5}
_RECORDS = (types.DataclassType, types.StructType, types.TypedDictType, types.NamedTupleType)
_SCALARS = (types.StrType, types.IntType, types.FloatType, types.BoolType)
_decode_items = Decoder(list[Raw]).decode
_decode_attributes = Decoder(dict[str, Raw]).decode

# An attribute's path, its declaration if it has one, and its encoded value.
_Attribute = tuple[str, types.Field | None, Raw]


def undeclared_paths(encoded: bytes, declared: types.Type) -> set[str]:
    """Return the paths of the attributes that decoding a valid value would drop."""
    return {path for path, field, _ in _attributes(Raw(encoded), declared, "") if field is None}


def default_paths(encoded: bytes, declared: types.Type) -> list[str]:
    """Return the paths at which every attribute has its default value. The encoded value must be valid."""
    has_default: dict[str, bool] = {}
    for path, field, value in _attributes(Raw(encoded), declared, ""):
        has_default[path] = has_default.get(path, True) and _is_default(field, value)
    return [path for path in has_default if has_default[path]]


def _is_default(field: types.Field | None, value: Raw) -> bool:
    if field is None or field.required:
        return False
    if field.default is None or type(field.default) in (str, bool):
        return encode(field.default) == bytes(value)
    with suppress(Exception):
        # A factory function, such as `date.today`, may return a different value next time.
        default = field.default_factory() if isinstance(field.default_factory, type) else field.default
        # The second comparison matches a float field whose default is the integer 0.
        return default is not NODEFAULT and (encode(without_sets(default)) == bytes(value) or default == decode(value))
    return False


def _attributes(value: Raw, declared: types.Type, path: str) -> Iterator[_Attribute]:
    """Yield the attributes of all records in a value."""
    first_byte = memoryview(value)[0]
    is_map = first_byte in _MAP_HEADER_BYTES
    if not is_map and first_byte not in _ARRAY_HEADER_BYTES:
        return
    if isinstance(declared, _RECORDS):
        yield from _record_attributes(value, declared, path, is_map=is_map)
        return
    for part, part_type in _parts(value, declared, is_map=is_map):
        yield from _attributes(part, part_type, path)


def _parts(value: Raw, declared: types.Type, *, is_map: bool) -> list[tuple[Raw, types.Type]]:
    """Return the parts of a map or array with their types, or nothing if this union member does not match."""
    match declared:
        case types.Metadata():
            return [(value, declared.type)]
        case types.UnionType():
            return [(value, member) for member in declared.types]
        case types.DictType() | types.FrozenDictType() if is_map:
            part_types = (declared.key_type, declared.value_type)
            return [(part, part_types[index % 2]) for index, part in enumerate(_keys_and_values(bytes(value)))]
        case types.CollectionType() if not is_map:
            return [(item, declared.item_type) for item in _decode_items(value)]
        case types.TupleType() if not is_map:
            return list(zip(_decode_items(value), declared.item_types, strict=False))
        case _:
            return []


def _keys_and_values(encoded: bytes) -> list[Raw]:
    """Return the encoded keys and values of a map, alternating.

    The map is read as an array of twice its length, because an encoded record cannot be the key of a dict.
    """
    header_bytes = _MAP_HEADER_BYTES[encoded[0]]
    count = encoded[0] & 0x0F if header_bytes == 1 else int.from_bytes(encoded[1:header_bytes], "big")
    return _decode_items(b"\xdd" + (2 * count).to_bytes(4, "big") + encoded[header_bytes:])


def _record_attributes(value: Raw, record: Any, path: str, *, is_map: bool) -> Iterator[_Attribute]:
    """Yield the attributes of a record, or nothing if the value belongs to another union member."""
    is_array_like = getattr(record, "array_like", isinstance(record, types.NamedTupleType))
    if is_array_like == is_map:
        return
    has_tag = getattr(record, "tag", None) is not None
    if is_map:
        sent = _decode_attributes(value)
        fields = {field.encode_name: field for field in record.fields}
    else:
        sent = {str(position): item for position, item in enumerate(_decode_items(value))}
        fields = {str(position): field for position, field in enumerate(record.fields, start=int(has_tag))}
    if has_tag:
        tag = sent.pop(record.tag_field if is_map else "0", None)
        if tag is not None and decode(tag) != record.tag:
            return
    for name, part in sent.items():
        field = fields.get(name)
        yield f"{path}.{name}", field, part
        if field is not None and not isinstance(field.type, _SCALARS):
            yield from _attributes(part, field.type, f"{path}.{name}")
