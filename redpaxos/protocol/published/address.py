"""Extracts the fields needed to respond to a published request, even if the request is invalid."""

import contextlib
import json
import re
from itertools import islice

import msgspec
from msgspec import Raw, Struct

REPLY_NAME = re.compile(r"[A-Za-z0-9_.-]{1,128}")
"""A reply name has no colon, so it cannot reach another channel."""

# Longer fields are not echoed. The longest valid id fits, even with every character escaped.
_FIELD_BYTES = 2048
# These limit the time that is spent on invalid JSON, so that a burst of it delays no heartbeat.
_SCANNED_BYTES = 2 * 1024 * 1024
_TOKEN_COUNT = 64
_STRING = rb'"(?:[^"\\]++|\\.)*+"?'
_TOKEN = re.compile(rb"(?P<open>[\[{]+)|(?P<close>[\]}]+)|(?P<key>%b)(?:\s*+:\s*+(?P<text>%b))?" % (_STRING, _STRING))
_ABSENT = Raw(b"null")


class Address(Struct, frozen=True, gc=False):
    """The request fields needed to send a rejection. A missing or unreadable field is empty."""

    id: str = ""
    decree: str = ""
    reply: str = ""
    read: int | None = None
    cancel: str = ""


class _Fields(Struct, gc=False):
    id: Raw = _ABSENT
    decree: Raw = _ABSENT
    reply: Raw = _ABSENT
    read: Raw = _ABSENT
    lookup: Raw = _ABSENT
    cancel: Raw = _ABSENT


_decoder = msgspec.json.Decoder(_Fields)


def address_of(payload: bytes) -> Address:
    """Return the address of any payload, without loading its value into memory."""
    try:
        fields = _decoder.decode(payload)
    except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
        fields = _parse_leniently(payload[:_SCANNED_BYTES])
    reply = _decoded(fields.reply, str) or ""
    return Address(
        _decoded(fields.id, str) or "",
        _decoded(fields.decree, str) or "",
        reply if REPLY_NAME.fullmatch(reply) else "",
        _decoded(fields.read, int),
        _decoded(fields.cancel, str) or "",
    )


def is_read(payload: bytes) -> bool:
    """Return whether the payload is an object with the key "read" or "lookup". This is cheaper than address_of()."""
    with contextlib.suppress(msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
        fields = _decoder.decode(payload)
        return fields.read != _ABSENT or fields.lookup != _ABSENT
    return False


def _decoded[Field](field: Raw, kind: type[Field]) -> Field | None:
    if field is not _ABSENT and len(field) <= _FIELD_BYTES:
        with contextlib.suppress(msgspec.MsgspecError, UnicodeDecodeError):
            return msgspec.json.decode(field, type=kind)
    return None


def _parse_leniently(payload: bytes) -> _Fields:
    """Return the string fields of invalid JSON. The standard library accepts NaN and unpaired surrogates."""
    try:
        # Numbers are not needed, and converting them is the slowest part.
        found = json.loads(payload.decode("utf-8-sig", "surrogateescape"), strict=False, parse_int=len, parse_float=len)
    except ValueError, RecursionError:
        found = None
    if not isinstance(found, dict):
        return _scan(payload)
    texts = map(found.get, ("id", "decree", "reply"))
    return _Fields(*(Raw(json.dumps(text)) if isinstance(text, str) else _ABSENT for text in texts))


def _scan(payload: bytes) -> _Fields:
    """Scan the first tokens of malformed JSON for the string fields of the outermost object."""
    found: dict[bytes, Raw] = {}
    depth = 0
    for token in islice(_TOKEN.finditer(payload), _TOKEN_COUNT):
        depth += len(token["open"] or b"") - len(token["close"] or b"")
        if depth == 1 and token["text"]:
            found[token["key"]] = Raw(token["text"])
    return _Fields(*(found.get(key, _ABSENT) for key in (b'"id"', b'"decree"', b'"reply"')))
