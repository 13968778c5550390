"""Determines which ZooKeeper replies complete a command.

A command is either one request, or two sequential requests. The request number encodes the difference: the reply to an
odd request completes a command, and an even request is followed by the next odd one.
"""

import struct

LENGTH = struct.Struct("!i")
"""The length prefix of every message."""

# The length, request number, transaction id and error code.
_HEAD = struct.Struct("!iiqi")
_NODE_EXISTS = -110


class ZooKeeperError(Exception):
    """A request failed."""


class Replies:
    """Splits the incoming byte stream into replies, which arrive in request order."""

    def __init__(self) -> None:
        # The start of an incomplete reply.
        self._rest = b""

    def feed(self, chunk: bytes) -> list[int]:
        """Return the requests whose replies are now complete. A "node exists" error counts as a normal reply."""
        data = self._rest + chunk
        place, numbers = 0, []
        while len(data) - place >= LENGTH.size and len(data) - place >= (
            size := LENGTH.size + LENGTH.unpack_from(data, place)[0]
        ):
            _, number, _, error = _HEAD.unpack_from(data, place)
            if error not in (0, _NODE_EXISTS):
                raise ZooKeeperError(f"request {number} failed with error {error}")
            numbers.append(number)
            place += size
        self._rest = data[place:]
        return numbers


def preceding(command: int) -> int:
    """Return the number of the first request of a two-request command."""
    return 2 * command + 2


def answering(command: int) -> int:
    """Return the number of the request whose reply completes this command."""
    return preceding(command) + 1


def is_answer(number: int) -> bool:
    """Return whether the reply to this request completes a command."""
    return number % 2 == 1
