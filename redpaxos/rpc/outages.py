"""Keep retrying a read that has no time limit, while still reporting an outage or a replaced cluster."""

import logging
from collections.abc import Callable
from datetime import timedelta

from redpaxos.errors import NotDoneError
from redpaxos.rpc.connection import PAUSE_SECONDS
from redpaxos.rpc.futures import CLIENT_TIMEOUT, FOREVER_SECONDS, TIMEOUT_SECONDS, can_wait
from redpaxos.rpc.refusals import public_type
from redpaxos.rpc.thread import ClientThread

log = logging.getLogger("redpaxos")


def read_within[T](thread: ClientThread, timeout: float | timedelta, read: Callable[[float], T]) -> T:
    """Return `read(seconds)`. If `timeout` is infinite, retry until the cluster responds, and warn once.

    Raises NotDoneError when the client is closed, or when only a different cluster of the same name responds.
    """
    seconds = thread.seconds(timeout)
    if seconds < FOREVER_SECONDS:
        return read(seconds)
    seconds = min(thread.seconds(CLIENT_TIMEOUT), TIMEOUT_SECONDS)
    has_warned = False
    while True:
        try:
            return read(seconds)
        except NotDoneError as error:
            is_silence = public_type(error) is NotDoneError  # OtherClusterError, for example, is not retried.
            if not is_silence or thread.is_closing or not can_wait():
                raise
            if not has_warned:
                log.warning("a read without a timeout is still waiting for the cluster: %s", str(error))
                has_warned = True
        seconds = TIMEOUT_SECONDS  # The client's timeout may be too short for any response.
        thread.pause(PAUSE_SECONDS)
