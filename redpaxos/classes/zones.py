"""Preserves the time zones in the arguments and results of a replicated class.

MessagePack stores only the instant of a `datetime`, which is decoded in UTC, and release 4 supports no other format.
These *plain* bytes are therefore left unchanged, and a *zoned* encoding wraps them and adds each original `datetime`,
keyed by its path.

A class that has run under release 4 may rely on UTC. Its conversion (stored.py) records this reliance in the state, as
a table that belongs to no field. Release 5 also preserves such a table in snapshots and backups, so the replicas agree
without a check of the cluster version.
"""

from collections.abc import Callable
from datetime import datetime, timezone
from typing import Any
from zoneinfo import ZoneInfo

import msgspec
from msgspec import Struct
from msgspec.msgpack import encode

from redpaxos.classes.changes import Edit, Tables
from redpaxos.classes.exact import ValueCodec
from redpaxos.classes.fields import without_sets
from redpaxos.classes.values import declared_fields, is_record

Originals = dict[int, datetime]
"""Maps the id of a decoded `datetime` to the original, which is the same instant in another time zone."""

KEEP_UTC = Edit("/utc", [], {b"": b""}, is_replaced=True)
"""Marks a class as converted from release 4. The table has an entry because snapshots omit empty tables."""

# This byte is never used in MessagePack.
_ZONED = b"\xc1"
_EXACT = ValueCodec(datetime)


class _Zoned(Struct, frozen=True, array_like=True):
    plain: bytes
    # By the encoded attribute names, keys and positions that lead to each `datetime`.
    times: dict[bytes, bytes]


def has_zones(instance: object, tables: Tables) -> bool:
    """Return whether the arguments and results of a class with this state keep their time zones."""
    return KEEP_UTC.field not in tables or bool(getattr(type(instance), "__redpaxos_time_zones__", False))


def is_zoned(encoded: bytes) -> bool:
    """Return whether this argument or result has the zoned encoding, which release 4 cannot decode."""
    return encoded.startswith(_ZONED)


def with_zones(plain: bytes, decoded: object, originals: Originals) -> bytes:
    """Return the zoned encoding of a value, given its plain bytes and their decoded value."""
    times = {}

    def note(place: bytes, moment: datetime) -> datetime:
        if id(moment) in originals:
            times[place] = _EXACT.dump(_in_known_zone(originals[id(moment)]), {})
        return moment

    # This traversal replaces nothing. It only computes the same paths as the receiver's traversal.
    _with_times(decoded, b"", note)
    return _ZONED + encode(_Zoned(plain, times))


def without_zones(encoded: bytes) -> bytes:
    """Return the plain bytes of any argument or result."""
    return _unwrapped(encoded).plain if is_zoned(encoded) else encoded


def decode_zoned(encoded: bytes, decode_plain: Callable[[bytes], object]) -> object:
    """Decode a zoned encoding. Raises TypeError if this host lacks one of its time zones."""
    zoned = _unwrapped(encoded)

    def original(place: bytes, moment: datetime) -> Any:
        try:
            return _EXACT.load(zoned.times[place], {}) if place in zoned.times else moment
        except KeyError as error:  # ZoneInfoNotFoundError is a KeyError.
            raise TypeError(f"this host lacks a time zone ({error}): install the package tzdata") from None

    return _with_times(decode_plain(zoned.plain), b"", original)


def _unwrapped(encoded: bytes) -> _Zoned:
    return msgspec.msgpack.decode(encoded[1:], type=_Zoned)


def _in_known_zone(moment: datetime) -> datetime:
    """Return a copy as a plain `datetime`. A third-party zone, such as pytz's or pydantic's, becomes a fixed offset."""
    zone = moment.tzinfo
    has_key = type(zone) is ZoneInfo and zone.key is not None
    offset = moment.utcoffset()
    if not has_key and type(zone) is not timezone:
        zone = None if offset is None else timezone(offset)
    return datetime.combine(moment.date(), moment.time(), zone)


def _with_times(value: Any, place: bytes, replace: Callable[[bytes, datetime], datetime]) -> Any:
    """Return a freshly decoded value with each `datetime` replaced. Its records are modified in place.

    `place` is the encoded path to the value. A set has no positions, so each item serves as its own path step.
    """

    def part(step: object, item: object) -> object:
        return _with_times(item, place + encode(without_sets(step)), replace)

    kind: Any = type(value)
    if kind is datetime:
        return replace(place, value)
    if is_record(kind):
        # A record may be frozen.
        assign = msgspec.structs.force_setattr if isinstance(value, Struct) else object.__setattr__
        for name in declared_fields(kind):
            assign(value, name, part(name, getattr(value, name)))
        return value
    if kind in (dict, frozendict):
        return kind((part(("key", key), key), part(("value", key), item)) for key, item in value.items())
    if kind in (set, frozenset):
        return kind(part(item, item) for item in value)
    if isinstance(value, list | tuple):
        items = [part(position, item) for position, item in enumerate(value)]
        return kind(*items) if hasattr(kind, "_fields") else kind(items)
    return value
