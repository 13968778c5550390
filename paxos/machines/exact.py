"""Encodes the values in a replicated class's state so that they come back exactly as they were.

Most values are *plain*: msgspec encodes them, and decodes them by their annotation. A value that would come back as
another is *tagged* with its type instead: a `defaultdict`, a `datetime` with a zone, a number beyond 64 bits, or one
that its annotation does not describe. Each part of a tagged value is again plain or tagged.

A *record* is a dataclass, a Struct or a class of attrs. Another version of the class may have stored attributes that
this version's record lacks. They are kept beside the record, and stored with it again.
"""

import sys
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import is_dataclass
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum
from functools import cache, cached_property, reduce
from types import NoneType, UnionType
from typing import Annotated, Any, Union, get_args, get_origin, get_type_hints
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
from msgspec import Raw, Struct
from msgspec.inspect import Field, type_info
from msgspec.msgpack import Decoder, decode, encode

SCALARS = frozenset({int, str, bytes, bool, NoneType})

# No MessagePack begins with this byte.
_TAGGED = b"\xc1"
_COLLECTIONS = (list, tuple, set, frozenset, deque)
_MAPPINGS = (dict, defaultdict, OrderedDict, Counter)
_SIMPLE = (str, bytes, bool, NoneType, float, bytearray, date, timedelta, Decimal, UUID)
_BUILT_IN: dict[str, type] = {
    kind.__name__: kind for kind in (*_COLLECTIONS, *_MAPPINGS, *_SIMPLE, int, datetime, time)
}

Unknown = dict[int, tuple[object, dict[str, bytes]]]
"""By the id of a record: the record, and its encoded attributes that this version of the class does not declare."""


class ValueCodec:
    """Encodes and decodes the values of one annotation. Its methods may raise any exception of the user's code."""

    def __init__(self, hint: Any) -> None:
        self._decode = Decoder(hint).decode
        self._options = list(_options_of(hint))

    def dump(self, value: object, unknown: Unknown) -> bytes:
        """Return the value's encoding, or raise if no encoding would bring the same value back."""
        # Only a tagged encoding has room for the attributes that this version does not declare.
        has_unknown = bool(unknown) and any(id(part) in unknown for part in parts_of(value))
        if not has_unknown:
            with suppress(Exception):
                plain = encode(value)
                if is_same(value, self._decode(plain)):
                    return plain
        tagged = _TAGGED + encode((_name_of(value.__class__), self._content(value, unknown)))
        if not is_same(value, self.load(tagged, {})):
            raise TypeError(f"a value of the type {value.__class__.__name__} would come back as another")
        return tagged

    def load(self, encoded: bytes, unknown: Unknown) -> Any:
        """Return a new value, and add to `unknown` what its records do not declare."""
        if encoded.startswith(_TAGGED):
            name, content = decode(encoded[1:])
            return self._build(self.type_named(name), content, unknown)
        value = self._decode(encoded)
        # msgspec drops undeclared attributes in silence. If it has, the value encodes to other bytes.
        if type(value) not in SCALARS and encode(value) != encoded:
            _note_unknown(value, encoded, unknown)
        return value

    @cached_property
    def keys(self) -> "ValueCodec":
        """The codec for the keys of a mapping."""
        arguments = self._arguments(is_mapping=True)
        return _codec_of(arguments[0] if len(arguments) == 2 else Any)

    @cached_property
    def values(self) -> "ValueCodec":
        """The codec for the values of a mapping."""
        arguments = self._arguments(is_mapping=True)
        return _codec_of(arguments[1] if len(arguments) == 2 else Any)

    @cached_property
    def items(self) -> "ValueCodec":
        """The codec for the items of a list, a set, or a tuple of one type."""
        arguments = [argument for argument in self._arguments(is_mapping=False) if argument is not ...]
        return _codec_of(arguments[0] if len(arguments) == 1 else Any)

    def _arguments(self, *, is_mapping: bool) -> tuple[Any, ...]:
        """Return what stands in the brackets of the annotation's mapping, or of its other collection."""
        for option in self._options:
            origin = get_origin(option)
            # Any collection can be iterated, and only a mapping has keys.
            if hasattr(origin, "__iter__") and hasattr(origin, "keys") is is_mapping:
                return get_args(option)
        return ()

    def _content(self, value: Any, unknown: Unknown) -> object:
        """Return what _build() needs besides the type to make this value again."""
        kind = value.__class__
        if is_record(kind):
            return _dump_attributes(value, unknown)
        if kind in _MAPPINGS:
            factory = getattr(value, "default_factory", None)
            pairs = [(self.keys.dump(key, unknown), self.values.dump(one, unknown)) for key, one in pairs_of(value)]
            return _name_of(factory) if factory else "", pairs
        if kind in _COLLECTIONS or _is_named_tuple(kind):
            return getattr(value, "maxlen", None), [self.items.dump(item, unknown) for item in value]
        if kind in (datetime, time):
            # `fold` tells apart the two moments that have the same time of day when clocks are set back.
            return value.replace(tzinfo=None).isoformat(), value.fold, _describe_zone(value.tzinfo)
        if kind is int:
            # MessagePack has no number beyond 64 bits.
            return hex(value)
        if issubclass(kind, Enum):
            return _codec_of(Any).dump(value.value, unknown)
        if kind in _SIMPLE:
            return encode(value)
        raise TypeError(f"a value of the type {kind.__name__} cannot be stored")

    def _build(self, kind: Any, content: Any, unknown: Unknown) -> object:
        """Return the value of this type that has this content."""
        if is_record(kind):
            return _build_record(kind, content, unknown)
        if kind in _MAPPINGS:
            factory, pairs = content
            entries = {self.keys.load(key, unknown): self.values.load(one, unknown) for key, one in pairs}
            return defaultdict(self.values.type_named(factory), entries) if factory else _mapping(kind, entries)
        if kind in _COLLECTIONS or _is_named_tuple(kind):
            maxlen, encoded = content
            return _collection(kind, [self.items.load(item, unknown) for item in encoded], maxlen)
        if kind in (datetime, time):
            text, fold, zone = content
            return kind.fromisoformat(text).replace(fold=fold, tzinfo=_zone_from(zone))
        if kind is int:
            return int(content, 16)
        if issubclass(kind, Enum):
            return kind(_codec_of(Any).load(content, unknown))
        return decode(content, type=kind)

    def type_named(self, name: str) -> Any:
        """Return the type of this name in the annotation or in its module. Imports nothing.

        If neither has the name, the annotation's only record counts, since a later version may have renamed it.
        """
        if name in _BUILT_IN:
            return _BUILT_IN[name]
        module, _, path = name.partition(":")
        annotated = [get_origin(option) or option for option in self._options]
        for kind in annotated:
            if _name_of(kind) == name:
                return kind
        with suppress(KeyError, AttributeError):
            return reduce(getattr, path.split("."), sys.modules[module])
        records = [kind for kind in annotated if isinstance(kind, type) and is_record(kind)]
        if len(records) != 1:
            raise TypeError(f"{path} is not found by its name in the module {module}")
        return records[0]


def _codec_of(hint: Any) -> ValueCodec:
    with suppress(TypeError):
        return _shared_codec(hint)
    # The annotation cannot be hashed, or msgspec does not know it. Tags then say what it would have said.
    return _shared_codec(Any)


@cache
def _shared_codec(hint: Any) -> ValueCodec:
    return ValueCodec(hint)


def _options_of(hint: Any) -> Iterator[Any]:
    """Yield the members of a union, or else the annotation itself, without metadata."""
    origin = get_origin(hint)
    if origin is Annotated:
        yield from _options_of(get_args(hint)[0])
    elif origin in (Union, UnionType):
        for member in get_args(hint):
            yield from _options_of(member)
    else:
        yield hint


def _name_of(kind: Any) -> str:
    """Return the name under which a type or a function is stored."""
    name = getattr(kind, "__qualname__", "")
    return name if _BUILT_IN.get(name) is kind else f"{getattr(kind, '__module__', '')}:{name}"


def _is_named_tuple(kind: type) -> bool:
    return issubclass(kind, tuple) and hasattr(kind, "_fields")


def _mapping(kind: Any, entries: dict[object, object]) -> object:
    return defaultdict(None, entries) if kind is defaultdict else kind(entries)


def _collection(kind: Any, items: list[object], maxlen: int | None) -> object:
    if kind is deque:
        return deque(items, maxlen)
    return kind(*items) if _is_named_tuple(kind) else kind(items)


def _describe_zone(zone: object) -> object:
    """Return a zone's key, or the microseconds of a fixed offset with its name if it was given one."""
    if zone is None:
        return None
    if isinstance(zone, ZoneInfo) and zone.key:
        return zone.key
    if not isinstance(zone, timezone):
        raise TypeError(f"the time zone {zone!r} cannot be stored: use zoneinfo.ZoneInfo or datetime.timezone")
    offset, *name = zone.__getinitargs__()  # type: ignore[attr-defined]
    return offset // timedelta(microseconds=1), *name


def _zone_from(described: Any) -> ZoneInfo | timezone | None:
    if described is None:
        return None
    if isinstance(described, str):
        return ZoneInfo(described)
    microseconds, *name = described
    return timezone(timedelta(microseconds=microseconds), *name)


# ---- records ---------------------------------------------------------------------------------------------------------


@cache
def is_record(kind: type) -> bool:
    """Return whether this is a dataclass, a Struct or a class of attrs."""
    return issubclass(kind, Struct) or is_dataclass(kind) or hasattr(kind, "__attrs_attrs__")


@cache
def declared_fields(record: type) -> dict[str, Field]:
    """Return the fields of a record by name."""
    fields: Iterable[Field] = type_info(record).fields  # type: ignore[attr-defined]
    return {field.name: field for field in fields}


@cache
def _codecs(record: type) -> dict[str, ValueCodec]:
    hints = get_type_hints(record, include_extras=True)
    return {name: _codec_of(hints.get(name, Any)) for name in declared_fields(record)}


def _attributes(record: Any) -> dict[str, object]:
    """Return the attributes that are a record's state: all but cached properties and undeclared private ones."""
    kind = record.__class__
    own: dict[str, object] | None = getattr(record, "__dict__", None)
    if own is not None and own.keys() == declared_fields(kind).keys():
        # Nearly every record has exactly its declared attributes.
        return own
    attributes = {name: getattr(record, name) for name in declared_fields(kind)}
    for name in getattr(record, "__dict__", attributes).keys() - attributes.keys():
        is_cache = name.startswith("_") or isinstance(getattr(kind, name, None), cached_property)
        if not is_cache:
            attributes[name] = getattr(record, name)
    return attributes


def _dump_attributes(record: Any, unknown: Unknown) -> tuple[dict[str, bytes], dict[str, bytes]]:
    """Return the encoded attributes that some version declares, and those that a method has added."""
    kind = record.__class__
    _, kept = unknown.get(id(record), (record, {}))
    declared = dict(kept)
    added = {}
    for name, value in sorted(_attributes(record).items()):
        if name in declared_fields(kind):
            declared[declared_fields(kind)[name].encode_name] = _codecs(kind)[name].dump(value, unknown)
        else:
            added[name] = _codec_of(Any).dump(value, unknown)
    return declared, added


def _build_record(kind: Any, content: Any, unknown: Unknown) -> object:
    """Make a record without its constructor, whose `__post_init__` has run on these values before."""
    declared, added = content
    attributes = {name: _codec_of(Any).load(encoded, unknown) for name, encoded in added.items()}
    for name, field in declared_fields(kind).items():
        if field.encode_name in declared:
            attributes[name] = _codecs(kind)[name].load(declared.pop(field.encode_name), unknown)
        elif name not in attributes:
            attributes[name] = _default_of(field)
    # A Struct cannot be made without its constructor, so its attributes are set again below, in case `__post_init__`
    # has changed them. They are set by force, because a record may be frozen.
    is_struct = issubclass(kind, Struct)
    record = kind(**{name: attributes[name] for name in declared_fields(kind)}) if is_struct else object.__new__(kind)
    for name, value in attributes.items():
        if is_struct and name in declared_fields(kind):
            msgspec.structs.force_setattr(record, name, value)
        elif is_struct:
            vars(record)[name] = value
        else:
            object.__setattr__(record, name, value)
    # What is left of the stored attributes is not declared by this version.
    if declared:
        unknown[id(record)] = (record, declared)
    return record


def _default_of(field: Field) -> object:
    if field.required:
        raise TypeError(f"the stored record lacks the attribute {field.name!r}, which has no default")
    return field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()


def _note_unknown(value: Any, plain: bytes | Raw, unknown: Unknown) -> None:
    """Add to `unknown` the attributes that a plain encoding has, and that the records in its value lack."""
    parts: Iterable[tuple[object, Raw]] = ()
    kind = value.__class__
    config = getattr(kind, "__struct_config__", None)
    # A Struct that is encoded as an array has no names for its attributes, so none can be kept.
    if is_record(kind) and not getattr(config, "array_like", False):
        stored = decode(plain, type=dict[str, Raw])
        # The key that names a Struct's class in a union is no attribute.
        stored.pop(getattr(config, "tag_field", ""), None)
        fields = [field for field in declared_fields(kind).values() if field.encode_name in stored]
        parts = [(getattr(value, field.name), stored.pop(field.encode_name)) for field in fields]
        if stored:
            unknown[id(value)] = (value, {name: bytes(raw) for name, raw in stored.items()})
    elif kind in (list, tuple):
        parts = zip(value, decode(plain, type=list[Raw]), strict=False)
    elif kind is dict:
        # Keys that are records cannot be decoded without their type.
        with suppress(TypeError, msgspec.MsgspecError):
            stored = decode(plain, type=dict[Any, Raw])
            parts = zip(value.values(), stored.values(), strict=True) if len(stored) == len(value) else ()
    for part, raw in parts:
        _note_unknown(part, raw, unknown)


# ---- comparing values ------------------------------------------------------------------------------------------------


def pairs_of(mapping: dict[Any, Any]) -> Iterable[tuple[Any, Any]]:
    """Return the entries of a mapping in its order. A dict that notes what is used does not notice this."""
    return mapping.items() if isinstance(mapping, OrderedDict) else dict.items(mapping)


def parts_of(value: object) -> list[object]:
    """Return the value and all that it holds, without scalars. An object that is there twice is listed twice."""
    parts: list[object] = []
    seen: set[int] = set()
    waiting = [value]
    while waiting:
        part: Any = waiting.pop()
        if type(part) in SCALARS:
            continue
        parts.append(part)
        if id(part) in seen:
            continue
        seen.add(id(part))
        if is_record(part.__class__):
            waiting += _attributes(part).values()
        elif isinstance(part, dict):
            waiting += dict.keys(part)
            waiting += dict.values(part)
        elif isinstance(part, _COLLECTIONS):
            waiting += part
    return parts


def is_same(one: Any, other: Any) -> bool:
    """Return whether no method could tell two values apart, except by the order of a set."""
    kind = one.__class__
    if kind is not other.__class__:
        return False
    if kind in SCALARS:
        return bool(one == other)
    if is_record(kind):
        mine = _attributes(one)
        theirs = _attributes(other)
        if SCALARS.issuperset(map(type, mine.values())):
            # Nearly every record has only scalars. Among them `True` is equal to 1.
            return list(map(type, mine.values())) == list(map(type, map(theirs.get, mine))) and mine == theirs
        return mine.keys() == theirs.keys() and all(map(is_same, mine.values(), map(theirs.get, mine)))
    if isinstance(one, dict):
        has_same_factory = getattr(one, "default_factory", None) is getattr(other, "default_factory", None)
        return has_same_factory and is_same(list(pairs_of(one)), list(pairs_of(other)))
    if isinstance(one, set | frozenset):
        # This finds each item's equal in the other set, which may be of another type, as 1.0 is for 1.
        equals = {item: item for item in other}
        return one == other and all(is_same(item, equals[item]) for item in one)
    if isinstance(one, _COLLECTIONS):
        return len(one) == len(other) and all(map(is_same, one, other))
    # Equal values may differ in their zone or their digits, and NaN is not equal to itself.
    return repr(one) == repr(other)
