"""Delimit the embedded Redis's output by command, and turn each command's output into exactly one reply.

Redis and Valkey quote a client's text in some errors without removing its line breaks. Such output parses as several
replies, as the start of a longer one, or not at all. So parsing never decides where an output ends: each command is
followed by an ECHO of a random token, and its output is whatever precedes that token.
"""

import re
import secrets

from redpaxos.gateway import resp
from redpaxos.gateway.refusals import RefusalError, shown

_CRLF = b"\r\n"
_LINE_BREAKS_TO_SPACES = bytes.maketrans(_CRLF, b"  ")
# The first line of a value. Some clients end a line at a bare CR or LF. A push (`>`) is not a reply.
_HEADER = re.compile(
    rb"(?:[$=!](?P<length>\d{1,10})|[*~](?P<elements>\d{1,10})|%(?P<pairs>\d{1,10})"
    rb"|:-?\d+|[-+,(][^\r\n]*|[$*]-1|#[tf]|_)\r\n"
)


class Exchange:
    """One request to the embedded Redis, and the output of each of its commands."""

    def __init__(self, commands: list[bytes]) -> None:
        # Chosen after the commands and never reused, so no command or stored value can contain it.
        token = secrets.token_hex(16).encode()
        self.request = resp.word_list([b"ECHO", token]).join([*commands, b""])
        self.outputs: list[bytes] = []
        self._delimiter = resp.bulk(token)
        self._command_count = len(commands)
        self._buffer = bytearray()  # The bytes received since the last delimiter.

    @property
    def is_complete(self) -> bool:
        """Whether the delimiter of every command has arrived."""
        return len(self.outputs) >= self._command_count

    def feed(self, data: bytes) -> None:
        """Consume more output. Raises ProtocolError if there is output after the last delimiter."""
        search_start = max(0, len(self._buffer) - len(self._delimiter))
        self._buffer += data
        if self._buffer.find(self._delimiter, search_start) >= 0:
            *outputs, rest = bytes(self._buffer).split(self._delimiter)
            self.outputs += outputs
            self._buffer = bytearray(rest)
        has_surplus = self._buffer or len(self.outputs) > self._command_count
        if self.is_complete and has_surplus:
            raise resp.ProtocolError("the embedded Redis sent output that belongs to no command")


def single_reply(output: bytes) -> bytes:
    """Return a command's output as exactly one reply, with spaces for the line breaks of an error.

    Raises RefusalError for any other malformed output. Inside an array, the second line of an error is
    indistinguishable from the next element, so it cannot be repaired.
    """
    if output.startswith(b"-"):
        return output.removesuffix(_CRLF).translate(_LINE_BREAKS_TO_SPACES) + _CRLF
    if not _is_one_value(output):
        raise RefusalError(f"the command produced a malformed reply, so nothing was changed: {shown(output)}")
    return output


def _is_one_value(output: bytes) -> bool:
    """Return whether the output is one complete value and nothing else. It may nest to any depth."""
    position = 0
    missing_count = 1
    while missing_count:
        header = _HEADER.match(output, position)
        if header is None:
            return False
        position = header.end()
        missing_count -= 1
        length, elements, pairs = header.groups()
        if length:
            position += int(length)
            if not output.startswith(_CRLF, position):
                return False
            position += len(_CRLF)
        elif elements:
            missing_count += int(elements)
        elif pairs:
            missing_count += 2 * int(pairs)
    return position == len(output)
