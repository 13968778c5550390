"""Alarms, and waiting for the first of several events. Each event is a reply."""

import math
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from time import monotonic
from typing import Any

from redpaxos.rpc.futures import Reply, wait_for
from redpaxos.rpc.thread import ClientThread


def alarm(thread: ClientThread, seconds: float) -> Reply[None]:
    """Return an event that occurs after this time, or when the client is closed."""
    event: Reply[None] = Reply()
    thread.start(event, thread.engine.loop.sleep, monotonic() + seconds)
    return event


def cancel(thread: ClientThread, event: Reply[None]) -> None:
    """End the alarm or watch behind an event, without waiting."""
    thread.post(thread.engine.loop.cancel, event)


@contextmanager
def woken_by(wake: Callable[[], object], *events: Reply[Any]) -> Iterator[None]:
    """Call `wake` if one of the events has occurred, or occurs during the block."""
    try:
        for event in events:
            event.wakers[wake] = None
            if event.done():
                wake()
        yield
    finally:
        for event in events:
            event.wakers.pop(wake, None)


def wait_for_any(*events: Reply[Any], until: float = math.inf) -> None:
    """Wait until one of the events has occurred, or until this time."""
    first: Reply[None] = Reply()
    with woken_by(first.finish, *events):
        wait_for(first, max(0.0, until - monotonic()))
