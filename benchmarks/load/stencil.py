"""Templates for frames that differ only in a few numbers, built from one encoded frame.

The load generator competes for cores with the nodes that it measures. Filling in a template takes a tenth of the time
of encoding a frame.
"""

from collections.abc import Sequence
from struct import Struct

packed = Struct(">Q").pack
"""Packs a number as MessagePack does from 2**32 upwards, without the type byte."""

MARKS = tuple(0x2A4B4C4D4E4F5000 + number for number in range(4))
"""Placeholder numbers that do not occur in a frame by chance."""


def stencil(frame: bytes, marks: Sequence[bytes]) -> bytes:
    """Turn a frame into a `%` template with a slot for each placeholder.

    Raises ValueError unless each placeholder occurs exactly once.
    """
    template = frame.replace(b"%", b"%%")
    for mark in marks:
        if template.count(mark) != 1:
            raise ValueError(f"{mark!r} is in the frame {template.count(mark)} times")
        template = template.replace(mark, b"%b")
    return template
