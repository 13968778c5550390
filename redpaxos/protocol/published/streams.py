"""The limits on streams. They are the same on the JSON channel and for clients."""

from redpaxos.protocol.errors import MalformedError
from redpaxos.protocol.values import Append

STREAM_CHARACTERS = 256
"""The maximum length of a stream's name."""

END_VERSION = 2**62
"""Versions and times are below this limit, like all numbers in messages."""


def check_stream(name: str, field: str = "stream") -> str:
    """Return the name of a stream, or a prefix of names. Raise MalformedError if its length is invalid."""
    if not 0 < len(name) <= STREAM_CHARACTERS:
        raise MalformedError(field, f"expected 1 to {STREAM_CHARACTERS} characters, found {len(name)}")
    return name


def check_parts(append: Append) -> None:
    """Raise MalformedError unless the parts of an append divide its values among distinct streams."""
    parts = append.parts
    for part in parts:
        check_stream(part.stream)
        if part.if_version is not None and not 0 <= part.if_version < END_VERSION:
            raise MalformedError("if_version", "expected a version, which is at least 0 and below 2**62")
    counts = [part.count for part in parts]
    if parts and (not all(counts) or sum(counts) != len(append.values)):
        raise MalformedError("appends", "each part needs at least one value, and each value a stream")
    if len({part.stream for part in parts}) < len(parts):
        raise MalformedError("appends", "a stream occurs twice; put its values in one part")
