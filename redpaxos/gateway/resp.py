"""Read and write the Redis protocol, RESP2 and RESP3.

A *request* is a list of *words*, which are bytes. A *reply* stays in its encoded form: the embedded Redis speaks the
client's version of the protocol, so the gateway only has to find where each reply ends.
"""

import re
from collections.abc import Sequence

from redpaxos.gateway import limits
from redpaxos.gateway.refusals import RefusalError, shown

OK = b"+OK\r\n"

_END = b"\r\n"
_HEADER_BYTES = 16
"""The maximum length of a count or length header, including its terminator."""
_SKIPPED_BYTES = 512 * 1024 * 1024
"""Redis itself accepts no longer argument, so a client that announces one is broken."""
_WORD_OVERHEAD_BYTES = 6
"""The minimum protocol overhead for each word."""
_SHORT_LENGTH = re.compile(rb"\$([0-9]{1,8})\r\n")
_INTEGER = re.compile(rb"0|-?[1-9][0-9]{0,18}")
# The first byte of a reply gives its type.
_WITH_LENGTH = b"$=!"
_WITH_ELEMENTS = b"*~>"
_MAP = ord("%")
_WITH_ONE_LINE = b"+-:_,#("


class ProtocolError(RefusalError):
    """The bytes do not follow the protocol, so it is unknown where the next request begins."""

    def __init__(self, text: str) -> None:
        super().__init__(f"Protocol error: {text}")


class RequestParser:
    """Splits one connection's bytes into requests. It examines each byte once, however the input is fragmented."""

    def __init__(self, *, most_bytes: int, skips: bool) -> None:
        self.most_bytes = most_bytes  # The maximum size of one request.
        self.skips = skips  # Whether a larger request is skipped, instead of being a ProtocolError.
        self.buffer = bytearray()  # The owner appends received bytes.
        # The state of the request being parsed:
        self._words: list[bytes] = []
        self._missing_count = 0
        self._size_bytes = 0
        self._is_too_large = False
        self._unskipped_bytes = 0  # The rest of a word that is being skipped.

    @property
    def has_begun(self) -> bool:
        """Whether bytes of another request have arrived."""
        return bool(self.buffer or self._missing_count)

    @property
    def is_inside_request(self) -> bool:
        """Whether the start of an incomplete request has already left the buffer."""
        return bool(self._missing_count)

    def next_request(self) -> list[bytes] | None:
        """Return the next request, or None if it is not complete yet.

        Raises RefusalError after it has skipped a request that is too large. A ProtocolError is unrecoverable.
        """
        while not (self._missing_count or self._is_too_large):
            if not self.buffer:
                return None
            if self.buffer.startswith(b"*"):
                if not self._begin():
                    return None
                continue
            words = self._read_line()
            if words is None or words:  # An empty line is not a request.
                return words
        if not self._is_too_large:
            self._read_words()
        if self._is_too_large:
            self._skip_words()
        if self._missing_count or self._is_too_large:
            return None
        return self._words

    def _begin(self) -> bool:
        """Read how many words the next request has. Return False if that line is not complete yet."""
        count, end = self._read_header(b"*")
        if not end:
            return False
        del self.buffer[:end]
        self._words = []
        self._missing_count = count
        self._size_bytes = count * _WORD_OVERHEAD_BYTES
        if count > limits.WORD_COUNT or self._size_bytes > self.most_bytes:
            self._note_too_large()
        return True

    def _read_words(self) -> None:
        """Consume complete words until the request is complete or turns out to be too large."""
        buffer = self.buffer
        while self._missing_count:
            header = _SHORT_LENGTH.match(buffer)  # The fast path.
            length, start = (int(header[1]), header.end()) if header else self._read_header(b"$")
            if self._size_bytes + length > self.most_bytes:
                self._note_too_large()
                return
            end = start + length
            if not start or len(buffer) < end + len(_END):
                return
            if not buffer.startswith(_END, end):
                raise ProtocolError("a bulk string is longer than its declared length")
            self._words.append(bytes(buffer[start:end]))
            del buffer[: end + len(_END)]
            self._size_bytes += length
            self._missing_count -= 1

    def _note_too_large(self) -> None:
        if not self.skips:
            raise ProtocolError(f"before authentication, a command may have at most {self.most_bytes} bytes")
        self._is_too_large = True
        self._words = []

    def _skip_words(self) -> None:
        """Discard the received part of an oversized request, and raise RefusalError at its end.

        Closing the connection instead would make the client resend the same request.
        """
        while self._unskipped_bytes or self._missing_count:
            if not self._unskipped_bytes:
                length, start = self._read_header(b"$")
                if not start:
                    return
                self._unskipped_bytes = start + length + len(_END)
                self._missing_count -= 1
            skipped_bytes = min(self._unskipped_bytes, len(self.buffer))
            if not skipped_bytes:
                return
            del self.buffer[:skipped_bytes]
            self._unskipped_bytes -= skipped_bytes
        self._is_too_large = False
        raise RefusalError(f"a command may have at most {self.most_bytes} bytes and {limits.WORD_COUNT} arguments")

    def _read_header(self, mark: bytes) -> tuple[int, int]:
        """Parse the header that starts with `mark`. Return its number and end offset, or 0, 0 if it is incomplete."""
        buffer = self.buffer
        if buffer and buffer[0] != mark[0]:
            raise ProtocolError(f"expected {shown(mark)}, got {shown(bytes(buffer[:1]))}")
        end = buffer.find(_END, 0, _HEADER_BYTES)
        if end < 0 and len(buffer) < _HEADER_BYTES:
            return 0, 0
        digits = buffer[1 : max(end, 0)]
        number = int(digits) if digits.isdigit() else -1
        if not 0 <= number <= _SKIPPED_BYTES:
            raise ProtocolError("invalid bulk length" if mark == b"$" else "invalid multibulk length")
        return number, end + len(_END)

    def _read_line(self) -> list[bytes] | None:
        """Return the words of an inline command, or None if it is incomplete.

        People and health checks send inline commands.
        """
        end = self.buffer.find(b"\n", 0, limits.INLINE_BYTES)
        if end < 0:
            if len(self.buffer) >= limits.INLINE_BYTES:
                raise ProtocolError("too big inline request")
            return None
        line = bytes(self.buffer[:end])
        del self.buffer[: end + 1]
        if b'"' in line or b"'" in line:
            raise ProtocolError("quotes are not supported in inline commands: use redis-cli")
        # A web page can make a browser send text to the loopback address, and its lines would run as commands.
        if line[:5].upper() in (b"POST ", b"HOST:"):
            raise ProtocolError("this is not an HTTP server")
        return line.split()


class ReplySplitter:
    """Splits a stream of well-formed replies, nested to any depth.

    The output of clients' commands can be malformed, so embedded_redis/framing.py splits that instead.
    """

    def __init__(self) -> None:
        self._buffer = b""
        self._position = 0  # The buffer begins with a reply, which has been read up to here.
        self._missing_count = 1  # How many values this reply still lacks, at any depth.

    def feed(self, data: bytes) -> list[bytes]:
        """Consume more bytes, and return the replies that they complete. Raises ProtocolError on invalid input."""
        buffer = self._buffer + data
        position = self._position
        missing_count = self._missing_count
        replies: list[bytes] = []
        start = 0
        while (line_end := buffer.find(_END, position)) >= 0:
            kind = buffer[position]
            end = line_end + len(_END)
            if kind in _WITH_LENGTH:
                length = int(buffer[position + 1 : line_end])
                if length >= 0:  # RESP2 writes nil as a length of -1.
                    end += length + len(_END)
                if end > len(buffer):
                    break
            elif kind in _WITH_ELEMENTS:
                missing_count += max(0, int(buffer[position + 1 : line_end]))
            elif kind == _MAP:
                missing_count += 2 * int(buffer[position + 1 : line_end])
            elif kind not in _WITH_ONE_LINE:
                raise ProtocolError(f"unexpected reply type {shown(bytes([kind]))}")
            position = end
            missing_count -= 1
            if not missing_count:
                replies.append(buffer[start:end])
                start = end
                missing_count = 1
        self._buffer = buffer[start:]
        self._position = position - start
        self._missing_count = missing_count
        return replies


def words_in(reply: bytes) -> list[bytes]:
    """Decode a complete reply that is a flat array of bulk strings."""
    words = []
    position = reply.index(_END) + len(_END)
    while position < len(reply):
        line_end = reply.index(_END, position)
        start = line_end + len(_END)
        end = start + int(reply[position + 1 : line_end])
        words.append(reply[start:end])
        position = end + len(_END)
    return words


def integer_in(word: bytes) -> int:
    """Parse an integer argument. Raises RefusalError with Redis's error text if it is invalid."""
    if not _INTEGER.fullmatch(word) or not -(2**63) <= int(word) < 2**63:
        raise RefusalError("value is not an integer or out of range")
    return int(word)


def word_list(words: Sequence[bytes]) -> bytes:
    """Encode a list of words, which may be a request or a reply."""
    return b"*%d\r\n%b" % (len(words), b"".join([b"$%d\r\n%b\r\n" % (len(word), word) for word in words]))


def bulk(word: bytes) -> bytes:
    """Encode a bulk string."""
    return b"$%d\r\n%b\r\n" % (len(word), word)


def integer(number: int) -> bytes:
    """Encode a number."""
    return b":%d\r\n" % number


def nil(protocol: int) -> bytes:
    """Encode a null string or number."""
    return b"_\r\n" if protocol == 3 else b"$-1\r\n"


def nil_array(protocol: int) -> bytes:
    """Encode a null array."""
    return b"_\r\n" if protocol == 3 else b"*-1\r\n"


def array(replies: Sequence[bytes]) -> bytes:
    """Encode a list of replies."""
    return b"*%d\r\n%b" % (len(replies), b"".join(replies))


def push(protocol: int, replies: Sequence[bytes]) -> bytes:
    """Encode a message, or the confirmation of a subscription."""
    return b">" + array(replies)[1:] if protocol == 3 else array(replies)


def mapping(protocol: int, fields: dict[bytes, bytes]) -> bytes:
    """Encode a map of names to replies."""
    pairs = b"".join(bulk(name) + reply for name, reply in fields.items())
    return b"%%%d\r\n%b" % (len(fields), pairs) if protocol == 3 else b"*%d\r\n%b" % (2 * len(fields), pairs)
