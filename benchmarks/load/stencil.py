"""Stencils: frames that differ in some numbers only, cut from one that was encoded.

The load shares its cores with the nodes that it measures, and what it spends they cannot. Filling a frame in takes a
tenth of encoding it.
"""

from collections.abc import Sequence
from struct import Struct

packed = Struct(">Q").pack
"""A number as MessagePack writes those from 2**32 on, behind a byte that says so."""

MARKS = tuple(0x2A4B4C4D4E4F5000 + number for number in range(4))
"""Numbers to cut out: no frame has them by chance."""


def stencil(frame: bytes, marks: Sequence[bytes]) -> bytes:
    """The frame as a template for the operator %, which takes other bytes for each of the marks; ValueError unless each
    is there once.
    """
    template = frame.replace(b"%", b"%%")
    for mark in marks:
        if template.count(mark) != 1:
            raise ValueError(f"{mark!r} is in the frame {template.count(mark)} times")
        template = template.replace(mark, b"%b")
    return template
