"""Name the keys of a recipe, check its numbers, and wait for a change to its keys."""

import reprlib
import time
from contextlib import suppress

from redpaxos.errors import HistoryLostError, NotDoneError, RejectedError
from redpaxos.kv import KeyValueStore
from redpaxos.rpc.futures import FOREVER_SECONDS, checked_seconds
from redpaxos.rpc.kv_messages import checked_key

_MARK = "/#"
"""Ends a name, so that the keys of "a" and "a/b" stay apart."""
_NAME_LENGTH = 900
_CHECK_SECONDS = 10.0
"""How often a waiting caller reads the keys again although it saw no change."""


def prefix_of(kind: str, name: object) -> str:
    """Return what all keys of the recipe with this name begin with. Raises RejectedError if the name is invalid."""
    if not isinstance(name, str) or not 0 < len(name) <= _NAME_LENGTH or _MARK in name:
        raise RejectedError(f"the name of a {kind} is text of 1 to {_NAME_LENGTH} characters without {_MARK}, found {reprlib.repr(name)}")
    return checked_key(f"{kind}/{name}{_MARK}")


def is_whole(number: object) -> bool:
    """Return whether this is a whole number, which True is not."""
    return isinstance(number, int) and not isinstance(number, bool)


def checked_count(argument: str, count: int) -> int:
    """Return the count. Raises RejectedError, which names the argument, if it is not a whole number above 0."""
    if not is_whole(count) or count < 1:
        raise RejectedError(f"{argument} is a whole number, at least 1, found {reprlib.repr(count)}")
    return count


def deadline_of(timeout: float | None) -> float:
    """Return when a wait of `timeout` seconds ends, by the monotonic clock. None stands for no limit."""
    return time.monotonic() + (FOREVER_SECONDS if timeout is None else checked_seconds("timeout", timeout))


def await_change(store: KeyValueStore, prefix: str, revision: int, deadline: float) -> None:
    """Wait until a key with this prefix has changed after `revision`, but not beyond the deadline. May return earlier."""
    # If the cluster is away, the caller's next read says so, after the client's timeout.
    with suppress(HistoryLostError, NotDoneError):
        next(store.watch(prefix, revision + 1, timeout=min(max(0.0, deadline - time.monotonic()), _CHECK_SECONDS)), None)
