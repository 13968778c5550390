"""Read JSON Lines of any length, in UTF-8 with any line endings."""

import io
from collections.abc import Callable, Generator
from itertools import count
from typing import BinaryIO

from msgspec import Raw

from redpaxos.errors import RejectedError
from redpaxos.rpc.arguments import SIZE_LIMIT, to_json
from redpaxos.support.text import shortened

_LINE_CHARACTERS = 16 * 1024 * 1024
"""No cluster accepts a value of this size, so a longer line is not read in full."""
_ARRAY_ADVICE = "to append each element of a JSON array, convert it to JSON Lines first, as jq -c '.[]' does"


def array_advice(beginning: str) -> str:
    """Return advice to add to a message, if the input's first value begins like an array."""
    return f"; {_ARRAY_ADVICE}" if beginning.lstrip("\ufeff \t").startswith("[") else ""


def _layout_advice(first_line: str) -> str:
    """Return advice to add to a message, if an invalid first line shows that the input is JSON of another layout."""
    if first_line.lstrip("\ufeff").strip() == "{":
        return "; each object must be on one line, so convert indented JSON with jq -c ."
    return array_advice(first_line)


class LineError(Exception):
    """A line cannot be read, or is not a valid value. The message includes the line number."""


def read_values(stream: BinaryIO) -> Generator[tuple[int, Raw]]:
    """Yield the line number and the JSON text of each non-blank line. Raises LineError."""
    return read_lines(stream, lambda text: Raw(to_json(Raw(text))), "value")


def read_lines[T](stream: BinaryIO, parse: Callable[[bytes], T], noun: str) -> Generator[tuple[int, T]]:
    """Yield the number of each non-blank line, and the result of `parse`, whose RejectedError becomes a LineError.

    For error messages, `noun` says what a line holds.
    """
    # Invalid bytes become surrogates, so that the error can name their line.
    text = io.TextIOWrapper(stream, "utf-8", "surrogateescape")
    number = 1
    is_first = True
    try:
        for number in count(1):
            line = text.readline(_LINE_CHARACTERS)
            if not line:
                return
            try:
                value = _parsed(line, number, parse, noun)
            except LineError as error:
                raise LineError(f"{error}{_layout_advice(line) if is_first else ''}") from error
            if value is not None:
                is_first = False
                yield number, value
    except OSError as error:
        raise LineError(f"cannot read line {number}: {error.strerror}") from error
    finally:
        # A wrapper would close the caller's stream when it is collected.
        if not stream.closed:
            text.detach()


def _parsed[T](line: str, number: int, parse: Callable[[bytes], T], noun: str) -> T | None:
    """Return the line's parsed content, or None if the line is blank."""
    if len(line) == _LINE_CHARACTERS:
        raise LineError(f"line {number} is too long: {SIZE_LIMIT}")
    # Concatenated files have a byte order mark at the start of each part.
    content = line.lstrip("\ufeff").strip()
    if not content:
        return None
    if "\0" in content:
        raise LineError(f"line {number} has NUL bytes, like UTF-16 or compressed data: save it as plain UTF-8")
    try:
        return parse(content.encode())
    except UnicodeEncodeError as error:
        raise LineError(f"line {number} is not UTF-8: save it as UTF-8") from error
    except RejectedError as error:
        cause = str(error).removeprefix("value: ").replace("at line 1, column", "at column")
        raise LineError(f"line {number} is not one valid {noun} ({cause}): {shortened(content)}") from error
