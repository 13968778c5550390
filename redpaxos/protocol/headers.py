"""An entry's headers are stored in front of its value, in the same byte string. Since release 11.

Such a *stored value* is `<`, the headers as compact JSON, a line feed, and the value's JSON. Slots, stores, backups and
size limits treat it as opaque, and whatever erases or trims a value removes its headers too. It is not JSON, so a
reader that forgets to split it fails.
"""

import reprlib
from collections.abc import Mapping, Sequence

import msgspec

from redpaxos.protocol.errors import MalformedError

Headers = Mapping[str, str]

HEADERS_BYTES = 8192
"""The maximum size of one entry's headers, as compact JSON."""

MARK = b"<{"
"""The beginning of a stored value that has headers."""

_STORED = b"<%b\n%b"
_EXPECTED = "expected a mapping whose names and values are strings"
_encode = msgspec.json.Encoder().encode
_decode = msgspec.json.Decoder(dict[str, str]).decode


def split(stored: bytes) -> tuple[bytes, bytes]:
    """Return the JSON of the headers, which is empty if there are none, and the JSON of the value."""
    if not stored.startswith(MARK):
        return b"", stored
    head, _, value = stored.partition(b"\n")
    return head[1:], value


def join(headers: bytes, value: bytes) -> bytes:
    """Undo split()."""
    return _STORED % (headers, value) if headers else value


def bare(stored: bytes) -> bytes:
    """Return the value without its headers."""
    return stored.partition(b"\n")[2] if stored.startswith(MARK) else stored


def has_headers(values: Sequence[bytes]) -> bool:
    """Return whether any of these stored values has headers."""
    return MARK in [value[:2] for value in values]


def decode_headers(text: bytes) -> dict[str, str]:
    """Decode the first result of split(). Raises MalformedError if it is invalid."""
    try:
        return _decode(_checked_size(text)) if text else {}
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise MalformedError("headers", _EXPECTED) from error


def headers_of(stored: bytes) -> dict[str, str]:
    """Return the headers of a stored value. Raises MalformedError if they are invalid."""
    return decode_headers(split(stored)[0])


def join_decoded(headers: Sequence[dict[str, str] | None], values: Sequence[bytes]) -> list[bytes] | None:
    """A fast with_headers() for headers whose types a decoder has checked. Return None if any are too large."""
    texts = [_encode(each) if each else b"" for each in headers]
    if max(map(len, texts)) > HEADERS_BYTES:
        return None
    return [_STORED % pair if pair[0] else pair[1] for pair in zip(texts, values, strict=True)]


def with_headers(values: Sequence[bytes], headers: Headers | Sequence[Headers] | None) -> tuple[bytes, ...]:
    """Return stored values, given headers for all of them or for each. Raises MalformedError if those are invalid."""
    if headers is None:
        return tuple(values)
    if not isinstance(headers, list | tuple):
        return tuple(map(join, [_encoded(headers)] * len(values), values, strict=True))
    texts = list(map(_encoded, headers))
    if len(texts) != len(values):
        raise MalformedError("headers", f"a list needs one item for each of {len(values)} values, found {len(texts)}")
    return tuple(map(join, texts, values, strict=True))


def _encoded(headers: object) -> bytes:
    if not isinstance(headers, Mapping):
        raise MalformedError("headers", f"{_EXPECTED}, found {type(headers).__name__}")
    plain = {}
    for name, value in headers.items():
        if not isinstance(name, str) or not isinstance(value, str):
            raise MalformedError("headers", f"{_EXPECTED}, found {reprlib.repr(name)}: {type(value).__name__}")
        plain[str.__str__(name)] = str.__str__(value)  # msgspec refuses most subclasses of str.
    try:
        return _checked_size(_encode(plain)) if plain else b""
    except UnicodeEncodeError as error:
        raise MalformedError("headers", "they have a lone surrogate, such as half of an emoji") from error


def _checked_size(text: bytes) -> bytes:
    if len(text) > HEADERS_BYTES:
        raise MalformedError("headers", f"they have {len(text)} bytes, at most {HEADERS_BYTES} are allowed")
    return text
