"""Encodes the values of a replicated class by their annotations, and computes the checksums that replicas compare.

The order of a dict is part of the state, since methods can see it. The order of a set is not, since it differs between
processes.
"""

import zlib
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from copy import copy, deepcopy
from dataclasses import is_dataclass
from datetime import datetime
from functools import cache, cached_property
from typing import Any, get_args, get_origin

import msgspec
from msgspec import Struct
from msgspec.inspect import CustomType, Field, Type, type_info
from msgspec.msgpack import encode

from redpaxos.classes.declarations import field_hints, require_unambiguous
from redpaxos.classes.exact import EXTRA_COLLECTIONS, ValueCodec
from redpaxos.classes.plain import types_in
from redpaxos.classes.values import parts_of

_SCALARS = frozenset({int, str, bytes, bool, type(None)})
# A checksum covers values only down to this depth, to stay within Python's recursion limit.
_DEPTH = 100


def _has_custom_type(part: object, seen: set[int]) -> bool:
    """Return whether msgspec's description of a type, which may be recursive, has a class that it cannot encode."""
    if isinstance(part, CustomType):
        return True
    if isinstance(part, tuple):
        return any(_has_custom_type(each, seen) for each in part)
    if not isinstance(part, Type | Field) or id(part) in seen:
        return False
    seen.add(id(part))
    return _has_custom_type(msgspec.structs.astuple(part), seen)


class Annotation:
    """Encodes and decodes the values of one annotation.

    If a value does not match the annotation, every method raises a TypeError that mentions `what`.
    """

    def __init__(self, what: str, hint: Any) -> None:
        self._what = what
        if _has_custom_type(type_info(hint), set()):
            raise TypeError(
                f"{what} has the type {hint}, which msgspec cannot encode: use built-in types, dataclasses or Structs"
            )
        self._decode = msgspec.msgpack.Decoder(hint).decode

    def encode(self, value: object) -> bytes:
        """Encode a value to the same bytes in every process, even if one process holds 1 and another 1.0."""
        return encode(without_sets(self.copy(value)))

    def decode(self, encoded: bytes) -> Any:
        """Decode the bytes into a new value."""
        return self._checked(lambda: self._decode(encoded))

    def copy(self, value: object) -> Any:
        """Return the value as another process would receive it."""
        return self._checked(lambda: self._decode(encode(without_sets(value))))

    def _checked(self, convert: Callable[[], Any]) -> Any:
        try:
            return convert()
        except (msgspec.MsgspecError, TypeError, ValueError, OverflowError, RecursionError) as error:
            raise TypeError(f"{self._what} is invalid: {error}") from None


class _ExactAnnotation(Annotation):
    """The annotation of a field with a collection that msgspec does not support. Release 4 rejected such fields."""

    def __init__(self, what: str, hint: Any) -> None:
        self._what = what
        self._codec = ValueCodec(hint)

    def decode(self, encoded: bytes) -> Any:
        return self._checked(lambda: self._codec.load(encoded, {}))

    def copy(self, value: object) -> Any:
        return self.decode(self._checked(lambda: self.encode(value)))

    def encode(self, value: object) -> bytes:
        return self._codec.dump(value, {})


def _annotation_of(name: str, hint: Any, first: object) -> Annotation:
    custom = _custom_types(hint)
    needs_exact = custom or any(type(part) is deque for part in parts_of(first))
    kind = _ExactAnnotation if needs_exact and custom.issubset(EXTRA_COLLECTIONS) else Annotation
    return kind(f"field {name!r}", hint)


def _custom_types(hint: Any) -> set[type]:
    """Return the classes in an annotation that msgspec does not support."""
    custom = {info.cls for info in types_in(type_info(hint)) if isinstance(info, CustomType)}
    arguments = get_args(hint) if get_origin(hint) in EXTRA_COLLECTIONS else ()
    return custom.union(*map(_custom_types, arguments))


class Fields:
    """The annotated attributes of an object, which make up its entire state.

    The constructor raises AmbiguousClassError if the object may have other state, and TypeError for an invalid field.
    """

    def __init__(self, owner: object) -> None:
        self._owner = owner
        kind = type(owner)
        require_unambiguous(owner)
        self._annotations = {
            name: _annotation_of(name, hint, getattr(owner, name, None)) for name, hint in field_hints(kind).items()
        }
        if missing := [name for name in self._annotations if not hasattr(owner, name)]:
            raise TypeError(f"field {missing[0]!r} needs a first value")
        for name, annotation in self._annotations.items():
            # Copy the value, so that nodes in one process do not share a default in the class body. Use the value that
            # a snapshot would restore, unless a method could distinguish it from the initial value.
            first = getattr(owner, name)
            restored = annotation.copy(first)
            is_same = _shape(restored, set()) == _shape(first, set())
            setattr(owner, name, restored if is_same else deepcopy(first))
        self._first_checksums = self._checksums()

    def digest(self) -> int:
        """Return a checksum of the fields that differ from their initial values.

        Adding a field in a later version therefore does not change the checksum.
        """
        return zlib.crc32(encode(sorted(self._checksums().items() - self._first_checksums.items())))

    def save(self) -> dict[str, bytes | None]:
        """Return the encoding of each field, with None for a field that cannot be encoded.

        A node with such a field keeps running, but cannot use its snapshots.
        """
        exact = {name: one.encode for name, one in self._annotations.items() if isinstance(one, _ExactAnnotation)}
        return {name: _encoded(value, exact.get(name, encode)) for name, value in self._values().items()}

    def load(self, saved: dict[str, bytes | None]) -> None:
        """Set the saved fields, and leave the others unchanged. Raise TypeError if a field does not match the class."""
        for name, encoded in saved.items():
            if name not in self._annotations:
                raise TypeError(f"field {name!r} needs an annotation in the body of the class")
            if encoded is None:
                raise TypeError(f"field {name!r} held a value that msgspec cannot encode")
            setattr(self._owner, name, self._annotations[name].decode(encoded))

    def undo(self, saved: dict[str, bytes | None]) -> list[str]:
        """Revert the fields that have changed since they were saved, and return their names."""
        # No encoding is empty, so an attribute that was added since counts as changed.
        changed = [name for name, encoded in self.save().items() if encoded != saved.get(name, b"")]
        for name in changed:
            if name in saved:
                self.load({name: saved[name]})
            else:
                delattr(self._owner, name)
        return changed

    def _values(self) -> dict[str, object]:
        """Return the annotated fields and all other attributes of the object, by name."""
        annotated = {name: getattr(self._owner, name, None) for name in self._annotations}
        return annotated | getattr(self._owner, "__dict__", {})

    def _checksums(self) -> dict[str, int]:
        seen: set[int] = set()
        return {name: zlib.crc32(_shape(value, seen)) for name, value in sorted(self._values().items())}


def _encoded(value: object, dump: Callable[[object], bytes] = encode) -> bytes | None:
    try:
        return dump(value)
    except TypeError, ValueError, OverflowError, RecursionError:
        return None


@cache
def _is_record(kind: type) -> bool:
    return issubclass(kind, Struct) or is_dataclass(kind) or hasattr(kind, "__attrs_attrs__")


@cache
def _defaults(record: type) -> dict[str, bytes | None]:
    """Map the name of each field of a record to the shape of its default.

    The shape is None if the field has no default, or if the default can differ between processes.
    """
    defaults: dict[str, bytes | None] = {}
    fields: Iterable[Field] = ()
    # msgspec may be unable to describe a record that appears in no annotation, and a digest must not raise.
    with suppress(NameError, TypeError):
        fields = getattr(type_info(record), "fields", ())
    for field in sorted(fields, key=lambda field: field.name):
        # Any other factory, such as `date.today`, may return a different value in each process.
        is_plain_factory = field.default_factory in (list, dict, frozendict, set, frozenset, tuple)
        default = field.default_factory() if is_plain_factory else field.default
        defaults[field.name] = None if default is msgspec.NODEFAULT else _shape(default, set())
    return defaults


def _attributes(record: Any) -> dict[str, bytes | None]:
    """Return the fields as _defaults() does, and the attributes that the class does not declare.

    The undeclared attributes are included because a snapshot loses them. Private attributes and cached properties are
    left out, because a read may fill them on one replica.
    """
    defaults = _defaults(record.__class__)
    names = getattr(record, "__dict__", {}).keys()
    if names <= defaults.keys():
        return defaults
    public = (name for name in sorted(names - defaults.keys()) if not name.startswith("_"))
    undeclared = [name for name in public if not isinstance(getattr(record.__class__, name, None), cached_property)]
    return defaults | dict.fromkeys(undeclared)


def without_sets(value: Any) -> Any:
    """Return a value that decodes to the same result, with each set replaced by a sorted tuple."""
    if isinstance(value, set | frozenset):
        return tuple(sorted(map(without_sets, value), key=encode))
    if isinstance(value, list | tuple):
        return tuple(map(without_sets, value))
    if isinstance(value, dict | frozendict):
        # A frozendict may be a key or the item of a set.
        kind = dict if isinstance(value, dict) else frozendict
        return kind({without_sets(key): without_sets(item) for key, item in value.items()})
    if _is_record(value.__class__):
        value = copy(value)
        # A record may be frozen.
        assign = msgspec.structs.force_setattr if isinstance(value, Struct) else object.__setattr__
        for name in _defaults(value.__class__):
            assign(value, name, without_sets(getattr(value, name)))
    return value


def _shape(value: Any, seen: set[int], depth: int = 0) -> bytes:
    """Return a value's *shape*: bytes that describe everything that a method can observe about the value.

    The shape includes the types, and whether a mutable object was already `seen` elsewhere in the state. A snapshot can
    lose either piece of information. In that case the restored state has a different digest, so the node does not use
    that snapshot.
    """
    kind = value.__class__
    if kind in _SCALARS:
        return _encoded(value) or b""
    if kind is float:
        # A float field may hold 1, which is restored as 1.0.
        return encode(int(value) if value.is_integer() and abs(value) < 2**63 else value)
    # A type counts as mutable if it is unhashable, or hashed by identity.
    is_mutable = kind.__hash__ in (None, object.__hash__)
    is_shared = is_mutable and id(value) in seen
    if is_shared or depth > _DEPTH:
        return b"again"
    if is_mutable:
        seen.add(id(value))
    return encode((kind.__name__, _content(value, seen, depth + 1)))


def _content(value: Any, seen: set[int], depth: int) -> object:
    """Return the shapes of a value's parts, or its encoding if it has no parts."""
    if _is_record(value.__class__):
        # An attribute at its default is left out, so that one which a later version adds does not change the shape.
        attributes = _attributes(value).items()
        return [
            (name, shape)
            for name, default in attributes
            if (shape := _shape(getattr(value, name, None), seen, depth)) != default
        ]
    if isinstance(value, list | tuple):
        return [_shape(one, seen, depth) for one in value]
    if isinstance(value, dict | frozendict):
        return [[_shape(one, seen, depth) for one in part] for part in (value, value.values())]
    if isinstance(value, set | frozenset):
        return sorted(_shape(one, seen, depth) for one in value)
    if isinstance(value, datetime):
        # The encoding preserves only the instant, which is decoded in UTC.
        return _encoded(value), str(value.tzinfo)
    return _encoded(value)
