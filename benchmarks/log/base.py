"""The interface of a log under test, and the loop that keeps its requests in flight."""

import os
import socket
import time
from collections.abc import Callable, Mapping
from typing import Protocol, TypeVar

from msgspec import Struct

from benchmarks.load.wire import connect
from benchmarks.systems.processes import ProcessError

T = TypeVar("T")

SMALL_VALUE = b'"%b"' % (b"v" * 62)
BLANK_ID = b"#" * 36
"""The placeholder for the id in a request template. It is as long as a UUID."""
BLANK_STREAM = b"???"
"""The placeholder for one of 4,096 stream names."""
_TIMEOUT_SECONDS = 60.0
_RETRY_SECONDS = 0.05
_CHUNK_BYTES = 256 * 1024
# This many bytes of a chunk are searched again with the next one, because a marker may span both.
_TAIL_BYTES = 32


class Load(Struct, frozen=True):
    """How many requests are in flight, and what each contains."""

    request_count: int
    value_count: int = 1
    value: bytes = SMALL_VALUE
    has_streams: bool = False


Limit = Callable[[int], bool]
"""Returns whether to send more requests, given the number sent so far."""


class Log(Protocol):
    """A replicated log. Call open() before use, and close() once."""

    def open(self) -> None:
        """Start all processes, and wait until the log accepts values."""

    def close(self) -> None:
        """Stop all processes."""

    def about(self) -> Mapping[str, str]:
        """Return the versions and settings that matter."""

    def append(self, load: Load, may_send: Limit) -> int:
        """Append until the limit, and wait for all responses. Return the number of values."""

    def entry_count(self) -> int:
        """Return how many values of append() the log has stored."""


class Answers(Struct, frozen=True):
    """Describes how to count the responses on a connection without parsing them."""

    connection: socket.socket
    # Occurs `marker_count` times for each successful request.
    marker: bytes
    marker_count: int
    failure_marker: bytes
    # The server's keepalive message, and the reply to it.
    keepalive: tuple[bytes, bytes] | None = None


def keep_in_flight(sending: socket.socket, template: bytes, answers: Answers, count: int, may_send: Limit) -> int:
    """Keep `count` requests in flight until the limit. Wait for all responses, and return the number sent."""
    sent_count = 0
    marker_count = 0
    tail = b""
    while True:
        free_count = count - sent_count + marker_count // answers.marker_count
        if free_count > 0 and may_send(sent_count):
            sending.sendall(with_new_ids(template, free_count))
            sent_count += free_count
        if marker_count >= sent_count * answers.marker_count:
            return sent_count
        data = tail + receive(answers.connection)
        marker_count += data.count(answers.marker) - tail.count(answers.marker)
        if answers.failure_marker in data:
            raise ProcessError(f"a request was refused: {data[data.index(answers.failure_marker) :][:200]!r}")
        if answers.keepalive and data.count(answers.keepalive[0]) > tail.count(answers.keepalive[0]):
            answers.connection.sendall(answers.keepalive[1])
        tail = data[-_TAIL_BYTES:]


def with_new_ids(template: bytes, count: int) -> bytes:
    """Return `count` copies of a request, each with a random id in place of BLANK_ID, and a random stream."""
    before, after = template.split(BLANK_ID)
    random_bytes = len(BLANK_ID) // 2
    ids = os.urandom(random_bytes * count).hex(" ", random_bytes).encode().split()
    if BLANK_STREAM in before:
        start, middle = before.split(BLANK_STREAM)
        return b"".join([start + each[: len(BLANK_STREAM)] + middle + each + after for each in ids])
    return before + (after + before).join(ids) + after


def open_connection(url: str) -> socket.socket:
    """Return a connection with a read timeout."""
    connection = connect(url)
    connection.settimeout(_TIMEOUT_SECONDS)
    return connection


def receive(connection: socket.socket) -> bytes:
    """Return the bytes that arrive next."""
    data = connection.recv(_CHUNK_BYTES)
    if not data:
        raise ConnectionError("the server closed the connection")
    return data


def retry(attempt: Callable[[], T | None], what: str) -> T:
    """Retry a function until it returns a truthy result. It may fail while a server is starting."""
    deadline = time.monotonic() + _TIMEOUT_SECONDS
    failure = None
    while time.monotonic() < deadline:
        try:
            if result := attempt():
                return result
        except OSError as error:
            failure = error
        time.sleep(_RETRY_SECONDS)
    raise ProcessError(f"not within {_TIMEOUT_SECONDS:.0f} s: {what}") from failure
