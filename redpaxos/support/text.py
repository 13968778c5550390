"""Decode, parse and safely display text that users and other programs provide.

Input is UTF-8, and may have a byte order mark and Windows line endings.
"""

import codecs
import errno
import math
import re
from decimal import Decimal
from pathlib import Path
from typing import BinaryIO

_BYTE_ORDER_MARK = "\ufeff"
# Large enough for the largest value that any cluster accepts, even with every character escaped.
_INPUT_BYTES = 64 * 1024 * 1024
_UNIT_MILLISECONDS = {"d": 86_400_000, "h": 3_600_000, "m": 60_000, "s": 1000, "ms": 1}
_DURATION = "".join(rf"(?:(?P<{unit}>[0-9]+(?:\.[0-9]+)?|\.[0-9]+) ?{unit} ?)?" for unit in _UNIT_MILLISECONDS)
_SIZE = r"(?ai)([0-9]{1,20}(?:\.[0-9]{1,20})?) ?(?:([kmgt])(i?))?b?"
_SIZE_PREFIXES = "kmgt"

DURATION_EXAMPLES = "500ms, 10s, 5m, 2h, 30d or 1h30m"
SIZE_EXAMPLES = "500MB or 2GiB"


def read_all(stream: BinaryIO) -> bytes:
    """Read the rest of a buffered stream.

    Raises OSError with EFBIG if the stream exceeds the size limit, so that a huge stream cannot exhaust memory.
    """
    content = stream.read(_INPUT_BYTES + 1)
    if len(content) > _INPUT_BYTES:
        raise OSError(errno.EFBIG, f"it is larger than {_INPUT_BYTES >> 20} MiB")
    return content


def read_file(path: str | Path) -> bytes:
    """Read a user-specified file, with a size limit in case it is a dump or an endless device. Raises OSError."""
    with open(path, "rb") as file:
        return read_all(file)


def has_byte_order_mark(content: bytes) -> bool:
    """Return whether the content begins with a byte order mark."""
    return content.startswith((codecs.BOM_UTF8, codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))


def decode_text(content: bytes) -> str:
    """Decode UTF-8, without its byte order mark. Raises ValueError, which never quotes the content."""
    if b"\0" in content:  # ASCII text in UTF-16 is also valid UTF-8.
        raise ValueError("it has NUL bytes, like UTF-16: save it as UTF-8")
    try:
        return content.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise ValueError(f"line {line} is not UTF-8: save it as UTF-8") from None


def trimmed(text: str) -> str:
    """Strip the leading byte order mark and the trailing carriage return that `$(cat FILE)` leaves in the text."""
    return text.lstrip(_BYTE_ORDER_MARK).removesuffix("\r")


def parse_duration(given: str | float, unit: str = "s") -> float:
    """Return a duration such as "1h30m" as a number of `unit`, which is also the unit of a plain number.

    Invalid text returns NaN, which fails every range check. Units are lower case, since "1M" could mean a month.
    """
    try:
        return float(given)
    except ValueError:
        found = re.fullmatch(_DURATION, str(given).strip())
    if found is None or not found[0]:
        return math.nan
    milliseconds = sum(float(number) * _UNIT_MILLISECONDS[name] for name, number in found.groupdict("0").items())
    return milliseconds / _UNIT_MILLISECONDS[unit]


def duration_text(seconds: float) -> str:
    """Format a duration, rounded down, in the largest unit that fits at least twice. A negative one is 0."""
    for unit, length in (("days", 86400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * length:
            return f"{seconds // length:.0f} {unit}"
    return f"{max(0, seconds) // 1:.0f} s"


def parse_size(text: str) -> int | None:
    """Parse a size such as "64MiB" into bytes, or return None if it is invalid. KB is 1000 bytes, and KiB is 1024."""
    found = re.fullmatch(_SIZE, text.strip())
    if found is None:
        return None
    number, prefix, binary = found.groups()
    base = 1024 if binary else 1000
    exponent = _SIZE_PREFIXES.index(prefix.lower()) + 1 if prefix else 0
    size = Decimal(number) * base**exponent
    # "0.5" lacks a unit. Rounded down to 0, it would turn a limit off.
    return None if 0 < size < 1 else int(size)


def shortened(text: str, count: int = 60) -> str:
    """Elide the middle of a long string, keeping `count` characters in total.

    This keeps a message from echoing much of a large input.
    """
    return text if len(text) <= count else f"{text[: count // 2]}…{text[-(count // 2) :]}"


def shortened_utf8(content: bytes | memoryview, count: int = 60) -> str:
    """Like shortened(), but for UTF-8 bytes. Only the two ends are decoded."""
    end_bytes = 4 * count + 4  # More than `count` characters, even if the cut splits one.
    ends = bytes(content[:end_bytes]) + bytes(content[max(end_bytes, len(content) - end_bytes) :])
    return shortened(ends.decode(errors="ignore"), count)


def printable(text: str, *, keep: str = "") -> str:
    """Escape terminal control characters, except those in `keep`. The text may come from an untrusted client."""
    if text.isprintable():
        return text
    return "".join(each if each.isprintable() or each in keep else f"\\x{ord(each):02x}" for each in text)
