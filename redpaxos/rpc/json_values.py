"""Decode the JSON text of an entry.

Python's own decoder defines the result. msgspec is several times as fast, and is used wherever it gives that result.
"""

import json
import math
from decimal import Decimal, InvalidOperation
from typing import Any

import msgspec

_INTEGER_DIGITS = 4000
"""By default, Python does not convert a string of more than 4300 digits to an int."""

# msgspec has its own limits on digits, so it gets no text with a very long number.
_NUMBERS_AS_ZEROS = bytes.maketrans(b"123456789-.", b"0" * 11)
_LONG_NUMBER = b"0" * 512
# A sample of the bytes rules out such a number in most texts, at a fraction of the cost.
_SAMPLE = slice(None, None, 32)
_SAMPLED_NUMBER = _LONG_NUMBER[_SAMPLE]


def from_json(text: bytes) -> Any:
    """Return the value of a JSON text."""
    may_be_long = text[_SAMPLE].translate(_NUMBERS_AS_ZEROS).find(_SAMPLED_NUMBER) >= 0
    if not may_be_long or _LONG_NUMBER not in text.translate(_NUMBERS_AS_ZEROS):
        try:
            return _decode_quickly(text)
        except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
            pass  # For example, the text has a lone surrogate, or a number that overflows a float.
    return _decode_exactly(text.decode(errors="surrogatepass"))


def _to_integer(digits: str) -> int | Decimal:
    """Parse an integer, as a Decimal if it is very long.

    Python refuses to convert very long integers, and such a value must not make the log unreadable.
    """
    return int(digits) if len(digits) <= _INTEGER_DIGITS else Decimal(digits)


def _to_float(digits: str) -> float | Decimal:
    """Parse a float.

    If the number overflows a float, return a Decimal. If it overflows a Decimal too, return infinity.
    """
    number = float(digits)
    if math.isfinite(number):
        return number
    try:
        return Decimal(digits)
    except InvalidOperation:
        return number


_decode_quickly = msgspec.json.Decoder().decode
_decode_exactly = json.JSONDecoder(parse_int=_to_integer, parse_float=_to_float).decode
