"""Rejects an argument or result of a replicated class that would not arrive with all its data.

msgspec builds a value from its annotation, so a subclass would arrive as its base class, and `__post_init__` would run
again. The sender therefore decodes the bytes that it has encoded, and compares the result with the original.

If the annotation specifies a type, a value may be converted to it losslessly: a tuple becomes a list, 1 becomes 1.0,
and a dict becomes a dataclass. A `datetime` keeps its time zone (zones.py).

A value may also arrive in its msgspec representation: under `Any`, a date arrives as a string. Programs written for
release 4 rely on this. Such a value is rejected only if `is_exact` is set.
"""

from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from dataclasses import is_dataclass
from datetime import datetime
from functools import cache, cached_property
from itertools import repeat
from typing import Any, NamedTuple

from msgspec import MsgspecError, Struct
from msgspec import inspect as types
from msgspec.msgpack import decode, encode

from redpaxos.classes.fields import Annotation, without_sets
from redpaxos.classes.undeclared import default_paths, undeclared_paths
from redpaxos.classes.zones import Originals, decode_zoned, is_zoned, with_zones, without_zones

_ANY = types.AnyType()
_PLAIN = frozenset({str, int, float, bool, bytes, type(None)})
_PLAIN_TYPES = (types.StrType, types.IntType, types.FloatType, types.BoolType, types.BytesType, types.NoneType)
_COLLECTIONS = (list, tuple, set, frozenset)
_MAPPINGS = (dict, frozendict)
# The containers of these packages, such as a defaultdict, hold nothing but their items.
_KNOWN_PACKAGES = ("builtins", "collections", "redpaxos")
_ABSENT = object()


class Passed(Annotation):
    """The annotation of an argument or a result."""

    def __init__(self, what: str, hint: Any, *, is_exact: bool = False) -> None:
        super().__init__(what, hint)
        self._declared = types.type_info(hint)
        self._is_exact = is_exact
        # The repr of a type includes all its parts, even if it is recursive.
        described = repr(self._declared)
        self._has_records = "fields=" in described
        self._has_defaults = "required=False" in described
        # Most records are *flat*: dataclasses of numbers and strings. They have a fast path.
        self._flat_names: frozenset[str] = frozenset()
        if isinstance(self._declared, types.DataclassType) and all(map(_is_plain, self._declared.fields)):
            self._flat_names = frozenset(field.name for field in self._declared.fields)

    def encode(self, value: object) -> bytes:
        """Encode a value. Raise TypeError if it does not match the annotation, or would not round-trip."""
        # Most values are plain, and need no comparison part by part.
        if (plain := self._encoded_if_plain(value)) is not None:
            return plain
        flat = self._encoded_if_flat(value) if self._flat_names else None
        if flat is not None:
            return flat
        try:
            encoded = super().encode(value)
            arrived = self.decode(encoded)
            originals: Originals = {}
            _compare(_Pair("", value, arrived, self._declared), originals, is_exact=self._is_exact)
            return with_zones(encoded, arrived, originals) if originals else encoded
        except _DifferenceError as difference:
            raise TypeError(f"{self._what} would not arrive as it is: {difference}") from None
        except TypeError:
            raise
        except Exception as error:
            # Decoding runs the user's `__post_init__`, and comparing runs the user's `__eq__`.
            raise TypeError(f"{self._what} cannot be copied: {error!r}") from error

    def _encoded_if_plain(self, value: object) -> bytes | None:
        """Return the encoding of a scalar that round-trips, or None for any other value."""
        if type(value) not in _PLAIN:
            return None
        try:
            encoded = encode(value)
            arrived = self._decode(encoded)
        except ValueError, OverflowError, MsgspecError:
            return None
        return encoded if type(arrived) is type(value) and arrived == value else None

    def _encoded_if_flat(self, value: object) -> bytes | None:
        """Return the encoding of a flat dataclass that round-trips, or None for any other value."""
        with suppress(Exception):
            encoded = encode(value)
            arrived = self._decode(encoded)
            if type(arrived) is type(value) and vars(arrived) == vars(value) and encode(arrived) == encoded:
                return encoded
        return None

    def decode(self, encoded: bytes) -> Any:
        """Decode a value, including its time zones if they were encoded."""
        if is_zoned(encoded):
            return self._checked(lambda: decode_zoned(encoded, self._decode))
        return super().decode(encoded)

    def default_paths(self, encoded: bytes) -> list[str]:
        """Return the paths of the attributes that have their default values. A receiver may lack these attributes."""
        return default_paths(without_zones(encoded), self._declared) if self._has_defaults else []

    def require_declared(self, encoded: bytes, defaults: Collection[str]) -> None:
        """Raise ValueError if decoding a valid value drops an attribute that is not listed in `defaults`."""
        if not self._has_records:
            return
        if self._flat_names and self._flat_names.issuperset(decode(without_zones(encoded))):
            return
        if lost := undeclared_paths(without_zones(encoded), self._declared).difference(defaults):
            name = min(lost).removeprefix(".")
            raise ValueError(f"{self._what} has the attribute {name!r}, which this node's version of the class lacks")

    def encode_unchecked(self, value: object) -> bytes:
        """Encode a result as release 4 does.

        All replicas that execute a call from the log must agree on these bytes.
        """
        return super().encode(value)


class _Pair(NamedTuple):
    """A value or a part of one, as it was sent and as it arrives. `place` is the path to it, such as `.lines[0]`."""

    place: str
    sent: Any
    arrived: Any
    declared: types.Type


class _DifferenceError(Exception):
    """Describes where and how a part of a value would change."""

    def __init__(self, pair: _Pair, how: str) -> None:
        super().__init__(f"at {pair.place}, {how}" if pair.place else how)


def _compare(pair: _Pair, originals: Originals, *, is_exact: bool) -> None:
    """Raise _DifferenceError if a value or any part of it would not arrive as it was sent.

    Each `datetime` that would only lose its zone is added to `originals`.
    """
    kind = type(pair.sent)
    is_same_class = kind is type(pair.arrived)
    if is_same_class and kind in _PLAIN and pair.sent == pair.arrived:
        return
    if pair.arrived is _ABSENT:
        raise _DifferenceError(pair, "the value would be lost")
    if not is_exact and _is_set_without_records(pair):
        # Converted items cannot be paired, and have no attributes to lose. So this only collects time zones.
        with suppress(_DifferenceError, TypeError):
            _compare(pair, originals, is_exact=True)
        return
    if is_same_class or _may_convert(pair):
        parts = _parts(pair)
    elif not is_exact and _keeps_data(pair):
        parts = _converted_parts(pair)
    else:
        raise _DifferenceError(pair, f"{kind.__name__} would become {type(pair.arrived).__name__}")
    for part in parts:
        _compare(part, originals, is_exact=is_exact)
    is_datetime = isinstance(pair.sent, datetime) and isinstance(pair.arrived, datetime)
    if is_datetime and pair.sent.tzinfo is not pair.arrived.tzinfo:
        originals[id(pair.arrived)] = pair.sent


def _may_convert(pair: _Pair) -> bool:
    """Return whether a value is allowed to arrive as another class. Its parts must still be preserved."""
    kind: type = type(pair.sent)
    is_known = kind.__module__.partition(".")[0] in _KNOWN_PACKAGES
    if isinstance(pair.sent, _MAPPINGS):
        # A user-defined container subclass may hold data besides its items, which would be lost.
        return is_known
    if _is_record(kind):
        # A module that was loaded twice has two classes of each name. A subclass with the same name does not count.
        return kind.__qualname__ == type(pair.arrived).__qualname__ and not isinstance(pair.sent, type(pair.arrived))
    if isinstance(pair.sent, _COLLECTIONS):
        is_same_family = isinstance(pair.sent, type(pair.arrived))
        return is_known and (is_same_family or _is_named(pair.declared))
    # A plain value may be parsed into the annotated type, such as a string into a date or an Enum member.
    is_parsed = kind in _PLAIN and type(pair.arrived) not in _PLAIN
    return is_parsed or (_is_named(pair.declared) and pair.sent == pair.arrived)


def _is_set_without_records(pair: _Pair) -> bool:
    """Return whether a value is sent or arrives as a set, and its annotation has no record."""
    is_set = isinstance(pair.sent, set | frozenset) or isinstance(pair.arrived, set | frozenset)
    return is_set and "fields=" not in repr(pair.declared)


def _keeps_data(pair: _Pair) -> bool:
    """Return whether a value that arrives as another class loses nothing but its class."""
    if _is_record(pair.sent.__class__):
        becomes_base = isinstance(pair.sent, type(pair.arrived))
        return not becomes_base and not undeclared_paths(encode(without_sets(pair.sent)), pair.declared)
    return not (isinstance(pair.sent, (*_MAPPINGS, *_COLLECTIONS)) and _public_attributes(pair.sent))


def _converted_parts(pair: _Pair) -> Iterable[_Pair]:
    """Return the parts of a value that arrives as another class, such as a record as a dict."""
    if isinstance(pair.sent, (*_MAPPINGS, *_COLLECTIONS)):
        return _parts(pair)
    if not _is_record(pair.sent.__class__):
        return ()
    sent = {field.encode_name: getattr(pair.sent, name) for name, field in _fields(pair.sent.__class__).items()}
    if isinstance(pair.arrived, _MAPPINGS):
        # The encoding of a Struct may add a tag, and omit defaults.
        return _entries(pair._replace(sent={key: sent.get(key, value) for key, value in pair.arrived.items()}))
    return _attributes(pair._replace(sent=sent)) if _is_record(pair.arrived.__class__) else ()


def _parts(pair: _Pair) -> Iterable[_Pair]:
    """Return the parts of a value. Raise _DifferenceError if their number differs, or if a leaf value differs."""
    if _is_record(pair.arrived.__class__):
        return _attributes(pair)
    if isinstance(pair.sent, _MAPPINGS):
        return _entries(pair)
    if isinstance(pair.sent, _COLLECTIONS):
        return _items(pair)
    # _may_convert() has already checked a value that arrives as another type.
    is_converted = type(pair.sent) is not type(pair.arrived)
    if is_converted or _is_equal(pair.sent, pair.arrived):
        return ()
    # Omit the values from the message, since they may be secret.
    raise _DifferenceError(pair, "the value would change, as by a __post_init__ that runs again")


def _is_equal(sent: object, arrived: object) -> bool:
    """Return whether two leaf values are equal. NaN can only be compared by its encoding."""
    with suppress(TypeError):
        return sent == arrived or encode(sent) == encode(arrived)
    return False


def _attributes(pair: _Pair) -> Iterator[_Pair]:
    """Yield the attributes of a record, which may have been sent as a dict or a list."""
    fields = _fields(pair.arrived.__class__)
    sent: dict[Any, object]
    if isinstance(pair.sent, _MAPPINGS):
        names = {field.encode_name: field.name for field in fields.values()}
        sent = {names.get(key, key): value for key, value in pair.sent.items()}
    elif isinstance(pair.sent, _COLLECTIONS):
        if len(pair.sent) > len(fields):
            raise _DifferenceError(pair, "an item would be lost")
        sent = dict(zip(fields, pair.sent, strict=False))
    else:
        sent = {name: getattr(pair.sent, name) for name in (*fields, *_public_attributes(pair.sent))}
    for name, value in sent.items():
        arrived = getattr(pair.arrived, name, _ABSENT)
        # Most attributes are plain, and need no pair.
        if type(value) in _PLAIN and type(value) is type(arrived) and value == arrived:
            continue
        yield _Pair(f"{pair.place}.{name}", value, arrived, fields[name].type if name in fields else _ANY)


def _public_attributes(record: object) -> list[str]:
    """Return the names in a record's `__dict__`. Private names and cached properties are skipped as caches."""
    names = [name for name in getattr(record, "__dict__", ()) if not name.startswith("_")]
    return [name for name in names if not isinstance(getattr(type(record), name, None), cached_property)]


def _entries(pair: _Pair) -> Iterator[_Pair]:
    """Yield the keys and values of a dict."""
    if len(pair.sent) != len(pair.arrived):
        raise _DifferenceError(pair, "a key would be lost")
    declared = _member(pair.declared, types.DictType | types.FrozenDictType | types.TypedDictType)
    key_type = getattr(declared, "key_type", _ANY)
    value_type = getattr(declared, "value_type", _ANY)
    field_types = {field.name: field.type for field in getattr(declared, "fields", ())}
    for (key, value), (arrived_key, arrived_value) in zip(pair.sent.items(), pair.arrived.items(), strict=True):
        place = f"{pair.place}[{key!r}]"
        yield _Pair(place, key, arrived_key, key_type)
        yield _Pair(place, value, arrived_value, field_types.get(key, value_type))


def _items(pair: _Pair) -> Iterator[_Pair]:
    """Yield the items of a list, a tuple or a set."""
    if len(pair.sent) > len(pair.arrived):
        raise _DifferenceError(pair, "an item would be lost")
    arrived = pair.arrived
    if isinstance(pair.sent, set | frozenset) or isinstance(arrived, set | frozenset):
        # A set has no order, so each sent item is paired with the arrived one that equals it.
        equal_items = {item: item for item in arrived}
        arrived = [equal_items.get(item, _ABSENT) for item in pair.sent]
    for index, parts in enumerate(zip(pair.sent, arrived, _item_types(pair.declared), strict=False)):
        yield _Pair(f"{pair.place}[{index}]", *parts)


def _item_types(declared: types.Type) -> Iterable[types.Type]:
    """Return the declared type of each item of a collection."""
    collection = _member(declared, types.CollectionType | types.TupleType | types.NamedTupleType)
    if isinstance(collection, types.TupleType):
        return collection.item_types
    if isinstance(collection, types.NamedTupleType):
        return [field.type for field in collection.fields]
    return repeat(getattr(collection, "item_type", _ANY))


def _member(declared: types.Type, kinds: Any) -> types.Type | None:
    """Return the declared type, or the member of a declared union, that is an instance of `kinds`.

    msgspec allows only one such member in a union. Return None if there is no match.
    """
    if isinstance(declared, types.Metadata):
        return _member(declared.type, kinds)
    if isinstance(declared, types.UnionType):
        return next(filter(None, (_member(one, kinds) for one in declared.types)), None)
    return declared if isinstance(declared, kinds) else None


def _is_plain(field: types.Field) -> bool:
    members = field.type.types if isinstance(field.type, types.UnionType) else (field.type,)
    return all(isinstance(member, _PLAIN_TYPES) for member in members)


def _is_named(declared: types.Type) -> bool:
    """Return whether the annotation is a specific type, not `Any`."""
    return _member(declared, types.AnyType) is None


@cache
def _is_record(kind: type) -> bool:
    return issubclass(kind, Struct) or is_dataclass(kind) or hasattr(kind, "__attrs_attrs__")


@cache
def _fields(record: type) -> dict[str, types.Field]:
    return {field.name: field for field in getattr(types.type_info(record), "fields", ())}
