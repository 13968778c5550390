"""Read JSON Lines of any length, with any byte order mark and line endings."""

import io
import json
from collections.abc import Generator
from itertools import count
from typing import Any, BinaryIO

from msgspec import Raw

from redpaxos.errors import RejectedError
from redpaxos.rpc.arguments import SIZE_LIMIT, to_json
from redpaxos.support.text import has_byte_order_mark, shortened

_LINE_CHARACTERS = 16 * 1024 * 1024
"""No cluster accepts a value of this size, so a longer line is not read in full."""


class LineError(Exception):
    """A line cannot be read, or is not a valid value. The message includes the line number."""


def read_values(stream: BinaryIO) -> Generator[tuple[int, Raw], None, None]:
    """Yield the line number and the JSON text of each non-blank line. Raises LineError."""
    buffered: Any = stream if isinstance(stream, io.BufferedReader) else io.BufferedReader(stream)
    text = None
    number = 1
    try:
        text = _decoded(buffered)
        for number in count(1):
            line = text.readline(_LINE_CHARACTERS)
            if not line:
                return
            if len(line) == _LINE_CHARACTERS:
                raise LineError(f"line {number} is too long: {SIZE_LIMIT}")
            # Concatenated files have a byte order mark at the start of each part.
            if content := line.lstrip("\ufeff").strip():
                yield number, _value(content, number)
    except OSError as error:
        raise LineError(f"cannot read line {number}: {error.strerror}") from error
    except UnicodeDecodeError as error:
        raise LineError(f"line {number} or a later one is not {error.encoding.upper()}: save it as UTF-8") from error
    finally:
        # A wrapper would close the caller's stream when it is collected.
        if text is not None and not stream.closed:
            text.detach()
            if buffered is not stream:
                buffered.detach()


def _decoded(stream: io.BufferedReader) -> io.TextIOWrapper:
    """Return the stream as text. Invalid characters become surrogates, so that the error can name their line."""
    head = stream.peek(4)[:4]
    encoding = json.detect_encoding(head) if has_byte_order_mark(head) else "utf-8"
    errors = "surrogateescape" if encoding.startswith("utf-8") else "surrogatepass"
    return io.TextIOWrapper(stream, encoding, errors)


def _value(content: str, number: int) -> Raw:
    if "\0" in content:
        raise LineError(f"line {number} has NUL bytes, like UTF-16 without a byte order mark: save it as UTF-8")
    try:
        return Raw(to_json(Raw(content.encode())))
    except UnicodeEncodeError as error:
        raise LineError(f"line {number} is not UTF-8: save it as UTF-8") from error
    except RejectedError as error:
        cause = str(error).removeprefix("value: ").replace("at line 1, column", "at column")
        raise LineError(f"line {number} is not one valid value ({cause}): {shortened(content)}") from error
