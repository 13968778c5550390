"""Count and log the failed calls for one entry, and time the pauses between them."""

import logging
import traceback

from redpaxos.consumers.keys import ConsumerKeys
from redpaxos.consumers.waiting import alarm
from redpaxos.paxos.values import Entry
from redpaxos.rpc.futures import Reply
from redpaxos.support.text import printable

log = logging.getLogger("redpaxos.consumers")

FIRST_PAUSE_SECONDS = 0.5
_LAST_PAUSE_SECONDS = 30.0
_ERROR_CHARACTERS = 200


class CommandError(Exception):
    """An external command has failed, so a traceback would explain nothing."""


class Failures:
    """The failed calls for one entry."""

    def __init__(self, keys: ConsumerKeys, entry: Entry) -> None:
        self.entry = entry
        self.count = 0
        self.error = ""
        self.pause: Reply[None] = Reply()  # Done once the next call may start.
        self._keys = keys
        self._pause_seconds = FIRST_PAUSE_SECONDS

    def add(self, error: Exception) -> None:
        """Log a failure, and start the pause that follows it."""
        self.count += 1
        self.error = _describe(error)
        self.pause = alarm(self._keys.thread, self._pause_seconds)
        self._pause_seconds = min(2 * self._pause_seconds, _LAST_PAUSE_SECONDS)
        shows_traceback = self.count == 1 and self.error.isprintable() and _has_useful_traceback(error)
        log.warning(
            "consumer %s: attempt %d failed for %s: %s",
            self._keys.name,
            self.count,
            place_of(self.entry),
            printable(self.error),
            exc_info=error if shows_traceback else None,
        )


def place_of(entry: Entry) -> str:
    """Name an entry in a log message."""
    return f"stream {entry.stream!r} at revision {entry.revision}"


def _describe(error: Exception) -> str:
    """Return the error's type and message, as short and valid Unicode."""
    try:
        message = str(error)
    except Exception:
        message = ""
    text = f"{type(error).__name__}: {message}" if message else type(error).__name__
    return text[:_ERROR_CHARACTERS].encode(errors="replace").decode()


def _has_useful_traceback(error: Exception) -> bool:
    """Return whether to log the traceback. It may quote an entry, and `logging` does not escape control characters."""
    text = "".join(traceback.format_exception(error))
    return not isinstance(error, CommandError) and printable(text, keep="\n\t") == text
