"""Validate and compare JSON text, and explain why it is invalid."""

import json
import re
from collections.abc import Iterator
from itertools import accumulate, chain
from typing import NoReturn

import msgspec
from msgspec import Raw

from redpaxos.protocol.errors import MalformedError
from redpaxos.protocol.headers import bare
from redpaxos.protocol.values import ERASED_IN_OUTCOME

_FOUND_CHARACTERS = 12
_DEPTH = 100
_QUOTE = ord('"')
# Longer input is not passed to the standard library's parser, whose objects take up to 50 times as much memory.
_EXPLAINED_BYTES = 2 * 1024 * 1024
_PIECE_BYTES = 64 * 1024
# For _depth(): the signed byte that a bracket adds to the depth, and all other characters.
_STEPS = bytes.maketrans(b"[{]}", b"\1\1\xff\xff")
_OTHERS = bytes(character for character in range(256) if character not in b"[]{}")
# Matches every escape. The group captures an unpaired surrogate.
_ESCAPE = re.compile(r"\\ud[89ab]..\\ud[c-f]..|(\\ud[89a-f]..)|\\.", re.IGNORECASE)


def may_be_deep(values: list[bytes]) -> list[bytes]:
    """Return the values whose depth has to be checked. Strings, short values and those with few brackets are safe."""
    nested = [value for value in values if len(value) > 2 * _DEPTH and value[0] != _QUOTE]
    # Deleting the first few brackets is several times as fast as counting them all.
    shortened = [value.replace(b"[", b"", _DEPTH + 1).replace(b"{", b"", _DEPTH + 1) for value in nested]
    return [value for value, rest in zip(nested, shortened, strict=True) if len(value) - len(rest) > _DEPTH]


def check_json(text: bytes) -> bytes:
    """Return the string. Raise MalformedError unless it is a single JSON value that every reader can parse."""
    return _check_json(text, text.count(b"[") + text.count(b"{"))


def check_stored_json(text: bytes) -> bytes:
    """Like check_json(), but allow 100 arrays and 100 objects in any nesting.

    Releases before 5 accepted such values, so backups may contain them.
    """
    return _check_json(text, max(text.count(b"["), text.count(b"{")))


def _check_json(text: bytes, bracket_count: int) -> bytes:
    if not text.isascii():
        try:
            text.decode()
        except UnicodeDecodeError as error:
            raise MalformedError("value", f"not UTF-8 at byte {error.start + 1}") from error
    # Counting brackets is cheap, and avoids computing the depth of most values.
    if bracket_count > _DEPTH and _depth(text) > _DEPTH:
        raise MalformedError("value", f"nested more than {_DEPTH} deep")
    try:
        msgspec.json.decode(text, type=Raw)
    except msgspec.MsgspecError as error:
        raise MalformedError("value", f"not JSON: {why_not_json(text)}") from error
    return text


def is_same_json(first: bytes, second: bytes) -> bool:
    """Return whether two values are equal. Headers, spaces, escapes and the order of keys do not count.

    Nodes and clients both tell a retry from a reused id with this. A placeholder equals only itself.
    """
    if first == second or bare(first) == bare(second):
        return True
    try:
        return ERASED_IN_OUTCOME not in (first, second) and _comparable(first) == _comparable(second)
    except ValueError, RecursionError:
        return False


def _comparable(text: bytes) -> object:
    """Parse JSON for comparison. Numbers are left unparsed, because otherwise 1 would equal true."""
    return json.loads(bare(text), parse_int=str.encode, parse_float=str.encode)


def why_not_text(error: UnicodeEncodeError) -> str:
    """Return a message that identifies the character that cannot be encoded as UTF-8."""
    return _unpaired_surrogate(ascii(error.object[error.start])[1:-1], f"character {error.start + 1}")


def why_not_json(content: bytes) -> str:
    """Describe the error in JSON that msgspec rejected, with its position. Return "" if the syntax is valid.

    msgspec's messages can mislead: it reports half of an emoji as truncated input. The standard library's parser
    provides the position.
    """
    # Only UTF-8 is allowed.
    if (encoding := json.detect_encoding(content)) != "utf-8":
        return f"it is {encoding}, expected UTF-8 without a byte order mark"
    if len(content) > _EXPLAINED_BYTES:
        return _why_not_long_json(content)
    try:
        text = content.decode()
        # Integers stay text, because Python refuses to convert very long ones.
        json.loads(text, parse_int=str, parse_constant=_refuse_constant)
    except UnicodeDecodeError as error:
        return f"byte {error.start + 1} is not UTF-8"
    except json.JSONDecodeError as error:
        if error.pos == len(text) or error.msg.startswith("Unterminated"):
            return "it ends too early: a value, a closing quote or a closing bracket is missing"
        return f"unexpected {text[error.pos : error.pos + _FOUND_CHARACTERS]!r} at {_position(text, error.pos)}"
    except ValueError as error:
        return str(error)
    except RecursionError:
        return f"nested more than {_DEPTH} deep"
    # The standard library accepts half of a surrogate pair, and msgspec does not.
    half = next((escape for escape in _ESCAPE.finditer(text) if escape[1]), None)
    return _unpaired_surrogate(half[1], _position(text, half.start(1))) if half else ""


def _why_not_long_json(content: bytes) -> str:
    """Return msgspec's syntax error, or "" if the syntax is valid. This check needs no extra memory."""
    try:
        msgspec.json.decode(content, type=Raw)
    except msgspec.MsgspecError as error:
        return str(error)
    except RecursionError:
        return f"nested more than {_DEPTH} deep"
    return ""


def _refuse_constant(name: str) -> NoReturn:
    raise ValueError(f"JSON has no {name}")


def _position(text: str, index: int) -> str:
    line = text.count("\n", 0, index) + 1
    column = index - text.rfind("\n", 0, index)
    return f"line {line}, column {column}"


def _unpaired_surrogate(escape: str, position: str) -> str:
    return f"{escape} at {position} is a lone surrogate, such as half of an emoji"


def _depth(text: bytes) -> int:
    """Return the nesting depth of a JSON document. Brackets inside strings do not count."""
    # Each bracket becomes a byte of +1 or -1, so the running sum is the depth.
    steps = (memoryview(piece.translate(_STEPS, _OTHERS)).cast("b") for piece in outside_strings(text))
    return max(accumulate(chain.from_iterable(steps)), default=0)


def outside_strings(text: bytes) -> Iterator[bytes]:
    """Yield a JSON document in pieces, omitting its strings. This takes little memory for input of any size."""
    open_escape = b""  # A trailing backslash from the previous piece.
    quote_count = 0
    for start in range(0, len(text), _PIECE_BYTES):
        piece = (open_escape + text[start : start + _PIECE_BYTES]).replace(b"\\\\", b"")
        open_escape = b"\\" if piece.endswith(b"\\") else b""
        parts = piece.replace(b'\\"', b"").split(b'"')
        # The parts alternate between outside and inside a string.
        yield b"".join(parts[quote_count % 2 :: 2])
        quote_count += len(parts) - 1
