"""Run a user callback each time the client's ephemeral keys are lost."""

import inspect
import reprlib
from collections.abc import Callable

from redpaxos.errors import RejectedError
from redpaxos.rpc.futures import log_failure
from redpaxos.rpc.sessions.ephemeral import EphemeralKeys
from redpaxos.support.signatures import signature_of
from redpaxos.support.threads import start_thread


def check_callback(callback: Callable[[], object]) -> None:
    """Raise RejectedError unless the callback can be called without arguments.

    The check is made early because months could pass before the callback first runs.
    """
    try:
        signature_of(callback, follow_wrapped=False).bind()
    except ValueError:
        pass  # Some built-in functions have no signature.
    except TypeError:
        raise RejectedError(f"callback must be a function without arguments, found {reprlib.repr(callback)}") from None


def add_callback(keys: EphemeralKeys, callback: Callable[[], object]) -> Callable[[], None]:
    """Register a callback to run on its own thread at each loss, and return a function that removes it."""
    check_callback(callback)
    if inspect.iscoroutinefunction(callback):
        raise RejectedError("callback is a coroutine function, which only the client of redpaxos.asyncio can run")

    def call() -> None:
        try:
            callback()
        except BaseException as error:  # Even SystemExit could end only this thread, so it is logged too.
            log_failure(error)

    def start() -> None:
        start_thread("redpaxos-lost", call)

    keys.listeners[start] = None
    return lambda: keys.listeners.pop(start, None)
