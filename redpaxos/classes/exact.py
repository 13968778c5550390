"""Encodes the values in a replicated class's state so that they round-trip exactly.

Most values are *plain*: msgspec encodes them, and decodes them by their annotation. A value that would not round-trip
is *tagged* with its type instead: a `defaultdict`, a `datetime` with a time zone, an integer beyond 64 bits, or a value
that does not match its annotation. Each part of a tagged value is again plain or tagged.

A record with a `__post_init__` hook is also tagged, because only a tagged encoding can hold the attributes that the
hook derives. A record is tagged too if it has attributes that only another version of the class declares.
"""

import sys
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime, time, timedelta, timezone
from enum import Enum
from functools import cache, cached_property, reduce
from types import NoneType, UnionType
from typing import Annotated, Any, Union, get_args, get_origin, is_typeddict
from zoneinfo import ZoneInfo

import msgspec
from msgspec.inspect import type_info
from msgspec.msgpack import Decoder, decode, encode

from redpaxos.classes.declarations import class_hints
from redpaxos.classes.plain import class_of, entries_of, items_of, load_plain, types_in
from redpaxos.classes.records import Unknown, build_record, hook_of, runs_code
from redpaxos.classes.unreadable import Unreadable, stored_bytes
from redpaxos.classes.values import (
    COLLECTIONS,
    MAPPINGS,
    SCALARS,
    SIMPLE,
    STORABLE,
    attributes_of,
    declared_fields,
    describe,
    holds_data,
    is_named_tuple,
    is_record,
    is_same,
    pairs_of,
    parts_of,
    transient_attributes,
)

# This byte is never used in MessagePack.
_TAGGED = b"\xc1"
_BUILT_IN: dict[str, type] = {kind.__name__: kind for kind in STORABLE}
# The key, among a record's added attributes, of `absent` for build_record(). Release 5 ignores it.
_ABSENT = "__absent__"
_NIL = encode(None)
_NO_NAMES = encode([])
_COMPLETE_MARK = encode(_ABSENT) + encode(_NO_NAMES)

EXTRA_COLLECTIONS = (defaultdict, deque, Counter, OrderedDict)
"""The collections that are allowed in a field's annotation although msgspec does not support them."""


class ValueCodec:
    """Encodes and decodes the values of one annotation. Any exception from user code may propagate."""

    def __init__(self, hint: Any) -> None:
        self._decode = Decoder(hint).decode
        self._options = list(_options_of(hint))
        self._info = type_info(hint)
        self._kinds = [get_origin(option) or option for option in self._options]
        self._records = [kind for kind in self._kinds if isinstance(kind, type) and is_record(kind)]
        self._extra = next((kind for kind in self._kinds if kind in EXTRA_COLLECTIONS), None)
        inner = list(map(class_of, types_in(self._info)))
        self.has_records = any(map(is_record, inner))
        self._has_typed_dict = any(map(is_typeddict, inner))
        self._runs_code = any(map(runs_code, inner))
        # The types whose plain encoding always round-trips.
        exact = (str, bytes, bool, int, float, NoneType)
        self._exact = {kind for kind in exact if hint in (kind, Any)}
        self._tags: dict[object, str] = {}

    def dump(self, value: Any, unknown: Unknown, parts: list[Any] | None = None) -> bytes:
        """Return the value's encoding, or raise if no encoding round-trips.

        If the caller already has the result of `parts_of(value)`, it can pass that as `parts`.
        """
        if type(value) is Unreadable:
            return stored_bytes(value, self)
        if type(value) in SCALARS:
            return self.dump_part(value, unknown)
        transient = _transient_in(parts_of(value) if parts is None else parts)
        if not transient:
            return self.dump_part(value, unknown)
        # Release 5 derives attributes only from a plain encoding, so prefer that.
        encoded = self._plain_by_parts(value, unknown) or self.dump_part(value, unknown, has_transient=True)
        _require_derived(transient, _transient_in(parts_of(self.load(encoded, {}))))
        return encoded

    def dump_part(self, value: Any, unknown: Unknown, has_transient: bool = False) -> bytes:
        """Encode a part of a value.

        `has_transient` means that the value has attributes that are derived on loading instead of stored. dump() checks
        those attributes.
        """
        kind = value.__class__
        if kind in self._exact and (kind is not int or value.bit_length() < 64):
            return encode(value)
        may_run_code = self._runs_code and kind not in SCALARS and not (kind in (list, dict, set) and not value)
        if not may_run_code and not (unknown and _has_undeclared(value, unknown)):
            try:
                plain = encode(value)
                if is_same(value, self._decode(plain)):
                    return plain
            except Exception:
                plain = b""
        # In a plain encoding, the keys of a TypedDict keep the types that another version declares.
        plain = self._plain_by_parts(value, unknown) if self._has_typed_dict and not self._records else b""
        if plain:
            return plain
        try:
            return self._tagged(value, unknown, has_transient)
        except TypeError:
            # It may be impossible to look up a record's class by name.
            if plain := self._plain_by_parts(value, unknown):
                return plain
            raise

    def _plain_by_parts(self, value: object, unknown: Unknown) -> bytes:
        """Return the plain encoding if it round-trips through load_plain(), and empty bytes otherwise."""
        with suppress(Exception):
            plain = encode(value)
            if not _has_undeclared(value, unknown) and is_same(value, load_plain(self._info, plain, {})):
                return plain
        return b""

    def _tagged(self, value: Any, unknown: Unknown, has_transient: bool) -> bytes:
        kind = value.__class__
        content = self._content(value, unknown, has_transient)
        tagged = _TAGGED + encode((self._tag_of(kind), content))
        # The parts were checked individually, and these types consist only of their parts.
        is_checked = is_record(kind) or kind in (list, tuple, deque)
        if not is_checked and not is_same(value, self.load(tagged, {})):
            raise TypeError(f"a value of the type {kind.__name__} would come back as another")
        return tagged

    def _tag_of(self, kind: type) -> str:
        """Return the name under which a type is stored. The module is omitted for the annotation's only record type."""
        if kind not in self._tags:
            name = f":{kind.__qualname__}" if self._records == [kind] else _name_of(kind)
            if self.type_named(name) is not kind:
                raise TypeError(f"a value of the type {kind.__name__} would come back as another")
            self._tags[kind] = name
        return self._tags[kind]

    def load(self, encoded: bytes, unknown: Unknown) -> Any:
        """Decode a value. Note in `unknown` how each loaded record differs from its stored form."""
        if encoded.startswith(_TAGGED):
            name, content = decode(encoded[1:])
            return self._build(self.type_named(name), content, unknown)
        if self._extra and encoded != _NIL:
            # An earlier version annotated this as a list or a dict.
            split = items_of if self._extra is deque else entries_of
            return self._build(self._extra, (None, split(encoded)), unknown)
        if not self._runs_code:
            with suppress(msgspec.ValidationError):
                value = self._decode(encoded)
                # If msgspec dropped or added an attribute, the value encodes to different bytes.
                if not (self.has_records or self._has_typed_dict) or encode(value) == encoded:
                    return value
        return load_plain(self._info, encoded, unknown)

    @cached_property
    def keys(self) -> ValueCodec:
        """The codec for the keys of a mapping."""
        arguments = self._arguments(is_mapping=True)
        return _codec_of(arguments[0] if len(arguments) == 2 or (arguments and self._extra) else Any)

    @cached_property
    def values(self) -> ValueCodec:
        """The codec for the values of a mapping."""
        arguments = self._arguments(is_mapping=True)
        return _codec_of(arguments[1] if len(arguments) == 2 else Any)

    @cached_property
    def items(self) -> ValueCodec:
        """The codec for the items of a list, a set, or a tuple of one type."""
        arguments = [argument for argument in self._arguments(is_mapping=False) if argument is not ...]
        return _codec_of(arguments[0] if len(arguments) == 1 else Any)

    def _arguments(self, *, is_mapping: bool) -> tuple[Any, ...]:
        """Return the type arguments of the annotation's mapping if `is_mapping`, or else of its other collection."""
        for option in self._options:
            origin = get_origin(option)
            # Every collection is iterable, but only a mapping has keys.
            if hasattr(origin, "__iter__") and hasattr(origin, "keys") is is_mapping:
                return get_args(option)
        return ()

    def _content(self, value: Any, unknown: Unknown, has_transient: bool) -> object:
        """Return the data that _build() needs, besides the type, to reconstruct this value."""
        kind = value.__class__
        if is_record(kind):
            return _dump_attributes(value, unknown, has_transient)
        if kind in MAPPINGS:
            self._require_known_keys(value)
            factory = getattr(value, "default_factory", None)
            pairs = [
                (self.keys.dump_part(key, unknown, has_transient), self.values.dump_part(one, unknown, has_transient))
                for key, one in pairs_of(value)
            ]
            return _name_of(factory) if factory else "", pairs
        if kind in COLLECTIONS or is_named_tuple(kind):
            return getattr(value, "maxlen", None), [
                self.items.dump_part(item, unknown, has_transient) for item in value
            ]
        if kind in (datetime, time):
            # `fold` disambiguates the repeated times when clocks are set back.
            return value.replace(tzinfo=None).isoformat(), value.fold, _describe_zone(value.tzinfo)
        if kind is int:
            # MessagePack integers are limited to 64 bits.
            return hex(value)
        if issubclass(kind, Enum):
            return _codec_of(Any).dump(value.value, unknown)
        if kind in SIMPLE:
            return encode(value)
        raise TypeError(f"a value of the type {kind.__name__} cannot be stored")

    def _require_known_keys(self, mapping: dict[object, object]) -> None:
        """Raise TypeError if a TypedDict has an undeclared key whose value could change type in a tagged encoding.

        Only another version of the class declares such a key, so its type is unknown here.
        """
        for kind in filter(is_typeddict, self._kinds):
            for key in mapping.keys() - class_hints(kind).keys():
                # That version may treat a string as a date, or a list as a set.
                if isinstance(mapping[key], str | list | dict | frozendict):
                    raise TypeError(f"{kind.__name__} does not declare the key {key!r}, so its type is not known")

    def _build(self, kind: Any, content: Any, unknown: Unknown) -> object:
        """Reconstruct a value from its type and content."""
        if is_record(kind):
            return _build_record(kind, content, unknown)
        if kind in MAPPINGS:
            factory, pairs = content
            entries = {self.keys.load(key, unknown): self.values.load(one, unknown) for key, one in pairs}
            return defaultdict(self.values.type_named(factory), entries) if factory else _mapping(kind, entries)
        if kind in COLLECTIONS or is_named_tuple(kind):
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
        """Look up a type by name in the annotation or in its module, without importing anything.

        A later version may have moved the type to another module, or renamed the annotation's only record.
        """
        if name in _BUILT_IN:
            return _BUILT_IN[name]
        module, _, path = name.partition(":")
        for kind in self._kinds:
            if name in (_name_of(kind), f":{getattr(kind, '__qualname__', '')}"):
                return kind
        with suppress(KeyError, AttributeError):
            return reduce(getattr, path.split("."), sys.modules[module])
        family = list(self._records)
        for kind in family:
            family += kind.__subclasses__()
        found = {kind for kind in (*self._kinds, *family) if getattr(kind, "__qualname__", "") == path}
        if not found and not module:
            found = set(self._records)
        if len(found) != 1:
            raise TypeError(f"the class {name.lstrip(':')} is not found by its name")
        return found.pop()


def _codec_of(hint: Any) -> ValueCodec:
    with suppress(TypeError):
        return _shared_codec(hint)
    # The annotation is unhashable, or msgspec does not support it. Tags then carry the type information.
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


def _mapping(kind: Any, entries: dict[object, object]) -> object:
    return defaultdict(None, entries) if kind is defaultdict else kind(entries)


def _collection(kind: Any, items: list[object], maxlen: int | None) -> object:
    if kind is deque:
        return deque(items, maxlen)
    return kind(*items) if is_named_tuple(kind) else kind(items)


def _describe_zone(zone: object) -> object:
    """Return a time zone's key, or a fixed offset in microseconds with its name, if any."""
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
def _codecs(record: type) -> dict[str, ValueCodec]:
    hints = class_hints(record)
    return {name: _codec_of(hints.get(name, Any)) for name in declared_fields(record)}


def _has_undeclared(value: object, unknown: Unknown) -> bool:
    return any(id(part) in unknown and unknown[id(part)].undeclared for part in parts_of(value))


def _transient_in(parts: list[Any]) -> list[tuple[type, str, object]]:
    """Return the transient attributes of the records among these objects, each with its record's class."""
    found = []
    for part in parts:
        kind = part.__class__
        if is_record(kind):
            for name, value in transient_attributes(part).items():
                found.append((kind, name, value))
    return found


def _require_derived(transient: list[tuple[type, str, object]], derived: list[tuple[type, str, object]]) -> None:
    """Raise TypeError unless loading a value would derive the same transient attributes as it has now."""
    loaded: dict[tuple[type, str], list[object]] = {}
    for kind, name, value in derived:
        loaded.setdefault((kind, name), []).append(describe(value, kind))
    for kind, name, value in transient:
        if (kind, name) not in loaded and not holds_data(value, kind):
            # A method has cached something like a compiled pattern.
            continue
        try:
            loaded[kind, name].remove(describe(value, kind))
        except KeyError, ValueError:
            raise TypeError(
                f"the attribute {name!r} of {kind.__name__} has an unsupported type or shares an object, and is not "
                "what __post_init__ derives; use functools.cached_property for a cache"
            ) from None


def _dump_attributes(record: Any, unknown: Unknown, has_transient: bool) -> tuple[dict[str, bytes], dict[str, bytes]]:
    """Return a record's encoded attributes in two dicts.

    The first has the attributes that any version of the class declares. The second has those that a method added.
    """
    kind = record.__class__
    declared = dict(unknown[id(record)].undeclared) if id(record) in unknown else {}
    added = {}
    fields = declared_fields(kind)
    codecs = _codecs(kind)
    for name, value in attributes_of(record).items():
        if name in fields:
            declared[fields[name].encode_name] = codecs[name].dump_part(value, unknown, has_transient)
        else:
            added[name] = _shared_codec(Any).dump_part(value, unknown, has_transient)
            # This value is newer than one that another version has stored under the same name.
            declared.pop(name, None)
    if hook_of(kind):
        added[_ABSENT] = _NIL if has_transient and _transient_in(parts_of(record)) else _NO_NAMES
    return declared, added


def gains_marks(stored: bytes, encoded: bytes) -> bool:
    """Return whether a new encoding marks more records as complete than the stored one, which predates release 15."""
    return encoded.count(_COMPLETE_MARK) > stored.count(_COMPLETE_MARK)


def _build_record(kind: Any, content: Any, unknown: Unknown) -> object:
    declared, added = content
    mark = added.pop(_ABSENT, b"")
    absent = decode(mark or _NO_NAMES)
    stored = {name: (_shared_codec(Any), encoded) for name, encoded in added.items()}
    for name, field in declared_fields(kind).items():
        if field.encode_name in declared:
            stored[name] = (_codecs(kind)[name], declared.pop(field.encode_name))

    def load(unknown: Unknown) -> dict[str, object]:
        return {name: codec.load(encoded, unknown) for name, (codec, encoded) in stored.items()}

    # The remaining stored attributes are not declared by this version.
    return build_record(kind, load, declared, absent, unknown, is_complete=mark == _NO_NAMES)
