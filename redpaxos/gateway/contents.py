"""The storage format of Redis values. These values are persistent, so every later release must be able to read them.

A string is stored verbatim. Any other value begins with a magic prefix, the name of its type and a colon:

    string  the rest is a string that itself begins with the prefix
    hash    MessagePack: an array of [field, value]
    set     MessagePack: an array of members
    zset    MessagePack: an array of [member, score], with each score as a 64-bit float

Arrays are sorted by the bytes of the field or member, so equal contents have equal encodings, whichever server computed
them. Valid UTF-8 never begins with the prefix.
"""

import math
from typing import Annotated, Any, NamedTuple

import msgspec
from msgspec import Meta, msgpack

from redpaxos.gateway import limits
from redpaxos.gateway.refusals import RefusalError

STRING = b"string"
HASH = b"hash"
SET = b"set"
ZSET = b"zset"

_MARK = b"\xffredpaxos:"
_NOT_EMPTY = Meta(min_length=1)  # Redis has no empty hash or set.
_DECODERS: dict[bytes, msgpack.Decoder[Any]] = {
    HASH: msgpack.Decoder(Annotated[list[tuple[bytes, bytes]], _NOT_EMPTY]),
    SET: msgpack.Decoder(Annotated[list[bytes], _NOT_EMPTY]),
    ZSET: msgpack.Decoder(Annotated[list[tuple[bytes, float]], _NOT_EMPTY]),
}


class Contents(NamedTuple):
    """A key's type and contents, as Redis represents them."""

    kind: bytes  # The reply to TYPE.
    words: list[bytes]  # A string; a set's members; or alternating fields and values, or members and scores.

    def names(self) -> list[bytes]:
        """Return a list of a hash's fields, a set's or sorted set's members, or a string's one value."""
        return self.words[::2] if self.kind in (HASH, ZSET) else self.words


def to_value(contents: Contents) -> bytes:
    """Encode the contents for the store. Raises RefusalError if they are too large."""
    kind, words = contents
    if kind == STRING:
        if len(words[0]) > limits.READ_BYTES:
            raise RefusalError(f"a string may have at most {limits.READ_BYTES} bytes, so nothing was changed")
        return _MARK + STRING + b":" + words[0] if words[0].startswith(_MARK) else words[0]
    names = contents.names()
    if len(names) > limits.ELEMENT_COUNT:
        raise RefusalError(
            f"a {kind.decode()} may have at most {limits.ELEMENT_COUNT} elements, so nothing was changed"
        )
    elements: list[Any] = names
    if kind == HASH:
        elements = list(zip(names, words[1::2], strict=True))
    elif kind == ZSET:
        # Servers print a score with different digits, and differ in whether they keep the sign of a zero.
        scores = [float(score) + 0.0 for score in words[1::2]]
        elements = list(zip(names, scores, strict=True))
    return _MARK + kind + b":" + msgpack.encode(sorted(elements))


def from_value(value: bytes) -> Contents:
    """Decode a stored value. A value that was not written by a gateway is treated as a string."""
    as_it_is = Contents(STRING, [value])
    if not value.startswith(_MARK):
        return as_it_is
    kind, _, body = value.removeprefix(_MARK).partition(b":")
    if kind == STRING:
        return Contents(STRING, [body])
    try:
        elements = _DECODERS[kind].decode(body)
    except KeyError, msgspec.DecodeError:
        return as_it_is
    if kind == SET:
        return Contents(SET, elements)
    if kind == HASH:
        return Contents(HASH, [word for pair in elements for word in pair])
    if any(math.isnan(score) for _, score in elements):
        return as_it_is
    return Contents(ZSET, [word for member, score in elements for word in (member, b"%r" % score)])
