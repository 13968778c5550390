"""Match names against Redis glob patterns: `*`, `?`, `[a-c]`, `[^a]`, and backslash escapes."""

import re

from redpaxos.gateway import limits
from redpaxos.gateway.refusals import RefusalError

# An unclosed character class ends with the pattern. As in Redis, even `]` may be the end of a range.
_PART = re.compile(rb"\\.|\[\^?(?:\\.|[^\]]-.|[^\]])*+\]?|.", re.DOTALL)
_CLASS_PART = re.compile(rb"\\(.)|([^\]])-(.)|([^\]])", re.DOTALL)
_LITERAL = re.compile(rb"[^*?\[\\]*")


class Glob:
    """A compiled glob pattern. Matching takes O(pattern length * name length), however many stars there are."""

    def __init__(self, pattern: bytes) -> None:
        if len(pattern) > limits.NAME_BYTES:
            raise RefusalError(f"a pattern may have at most {limits.NAME_BYTES} bytes, found {len(pattern)}")
        self.prefix: bytes = _LITERAL.findall(pattern)[0]  # Every name that matches begins with it.
        self._expression = re.compile(_translated(pattern), re.DOTALL)

    def matches(self, name: bytes) -> bool:
        """Return whether the whole name matches."""
        return self._expression.fullmatch(name) is not None


def _translated(pattern: bytes) -> bytes:
    """Return a pattern as a regular expression."""
    pieces = [b""]  # The parts between the stars.
    for part in _PART.findall(pattern):
        if part == b"*":
            pieces.append(b"")
        elif part == b"?":
            pieces[-1] += b"."
        elif part.startswith(b"["):
            pieces[-1] += _translated_class(part[1:])
        else:
            pieces[-1] += re.escape(part[-1:])
    if len(pieces) == 1:
        return pieces[0]
    first, *middle, last = pieces
    # A piece's earliest match leaves the most room for the others, so an atomic group never needs to backtrack.
    return first + b"".join(b"(?>.*?%b)" % piece for piece in middle) + b".*" + last


def _translated_class(text: bytes) -> bytes:
    """Return a regular expression for a character class, which is given without its opening bracket."""
    ranges = b""
    for escaped, first, last, single in _CLASS_PART.findall(text.removeprefix(b"^")):
        ends = escaped + first + last + single
        ranges += rb"\x%02x-\x%02x" % (min(ends), max(ends))
    if text.startswith(b"^"):
        return b"[^%b]" % ranges if ranges else b"."
    return b"[%b]" % ranges if ranges else b"(?!)"
