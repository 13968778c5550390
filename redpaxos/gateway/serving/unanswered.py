"""The requests that one connection has received and not yet answered.

The protocol does not delimit pipelines, so the backlog also records how the bytes arrived. An *offset* is a position in
the connection's input stream.
"""

import copy
import time
from collections import deque
from collections.abc import Iterator

from redpaxos.gateway import limits, resp
from redpaxos.gateway.commands import checked_command
from redpaxos.gateway.refusals import RefusalError

type ParsedRequest = list[bytes] | RefusalError
"""A request's words, with the command name in upper case, or the error that rejects it."""

_SEGMENT_BYTES = 1024
"""Clients and networks cut a pipeline into pieces of at least this size."""
_LARGE_BYTES = 4096
"""A smaller piece may come before one of this size, because redis-py writes each large command separately."""
_PAUSE_SECONDS = 0.25
"""The pieces of a pipeline follow each other within this time."""


class Unanswered:
    """Parses requests one group at a time, and infers which were sent together."""

    def __init__(self) -> None:
        self.parser = resp.RequestParser(most_bytes=limits.LOGIN_COMMAND_BYTES, skips=False)
        self.requests: deque[ParsedRequest] = deque()  # Parsed, but not started.
        self.received = 0  # The offset of the next byte.
        self.is_broken = False  # After a protocol error.
        self.is_inline = False  # Whether the client sends lines of text, as a shell script does.
        self._ends = [0]  # The start offset of the latest group, then the end offset of each of its requests.
        self._breaks: deque[int] = deque()  # The offsets at which the client seems to have begun a separate write.
        self.is_paused = False  # Whether the gateway has stopped reading from the socket.
        self._read_at = 0.0
        self._read_bytes = 0

    @property
    def taken(self) -> int:
        """The end offset of the last request whose execution has started."""
        return self._ends[-1 - len(self.requests)]

    @property
    def next_end(self) -> int:
        """The end offset of the next request to be executed, which is the first of `requests`."""
        return self._ends[-len(self.requests)]

    @property
    def may_continue(self) -> bool:
        """Whether more of the latest pipeline may still be in flight."""
        return self.is_paused or (self.has_read_recently and self._read_bytes >= _SEGMENT_BYTES)

    @property
    def has_read_recently(self) -> bool:
        """Whether the next bytes follow the previous ones closely enough to belong to the same pipeline."""
        return time.monotonic() - self._read_at < _PAUSE_SECONDS

    @property
    def is_cut(self) -> bool:
        """Whether the last request has arrived only in part."""
        return self.parser.has_begun and max((end for _, end in self._pending()), default=self.taken) < self.received

    def is_separate(self, size_bytes: int) -> bool:
        """Return whether the next read, which has this size, seems to begin a separate write by the client."""
        is_large_piece = size_bytes >= _LARGE_BYTES and self.has_read_recently
        return not self.may_continue and not is_large_piece

    def add(self, data: memoryview) -> None:
        """Append received bytes."""
        if not self.received:
            self.is_inline = data[0] != ord("*")
        if self.is_separate(len(data)):
            self._breaks.append(self.received)
        self.parser.buffer += data
        self.received += len(data)
        self._read_at = time.monotonic()
        self._read_bytes = len(data)

    def note_reading(self, *, is_paused: bool) -> None:
        """Record whether reading is paused, so that the gateway's pause is not mistaken for a pause by the client."""
        if self.is_paused:
            self._read_at = time.monotonic()
        self.is_paused = is_paused

    def parse_group(self) -> None:
        """Parse the next group of requests, up to the limits on a group's size."""
        buffer = self.parser.buffer
        least_bytes = len(buffer) - limits.GROUP_BYTES
        most_count = limits.GROUP_COUNT if self.parser.skips else 1  # A login changes the parser's limits.
        self._ends = [self.received - len(buffer)]
        while self._breaks and self._breaks[0] <= self._ends[0]:
            self._breaks.popleft()
        while buffer and len(self.requests) < most_count and len(buffer) > least_bytes and not self.is_broken:
            request = _next_request(self.parser)
            if request is None:
                break
            self.requests.append(request)
            self._ends.append(self.received - len(buffer))
            if isinstance(request, RefusalError):
                self.is_broken = isinstance(request, resp.ProtocolError)
            elif request[0] == b"RESET":
                break  # RESET logs out, which changes the limits too.

    def look_ahead(self) -> Iterator[tuple[list[bytes], int, bool]]:
        """Yield each valid pending request, its end offset, and whether it was sent separately.

        A request was sent separately if the client did not send it in the same write as the most recently started
        request.
        """
        breaks = set(self._breaks)
        is_separate = self.taken in breaks
        for request, end in self._pending():
            if not isinstance(request, RefusalError):
                yield request, end, is_separate
            is_separate = is_separate or end in breaks

    def may_contain(self, command: bytes) -> bool:
        """Return whether a pending request may have this command name. This is much faster than `look_ahead`."""
        is_parsed = any(isinstance(request, list) and request[0] == command for request in self.requests)
        return is_parsed or self.parser.is_inside_request or command in self.parser.buffer.upper()

    def _pending(self) -> Iterator[tuple[ParsedRequest, int]]:
        yield from zip(self.requests, self._ends[len(self._ends) - len(self.requests) :], strict=True)
        if not self.parser.has_begun:
            return
        parser = copy.deepcopy(self.parser)
        while True:
            request = _next_request(parser)
            if request is None or isinstance(request, resp.ProtocolError):
                return
            yield request, self.received - len(parser.buffer)


def _next_request(parser: resp.RequestParser) -> ParsedRequest | None:
    try:
        words = parser.next_request()
        if words is not None:
            words[0] = checked_command(words)
    except RefusalError as error:
        return error
    return words
