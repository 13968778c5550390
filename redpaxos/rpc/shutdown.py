"""How a client closes: by a call, by a signal handler during a call, or when the program no longer refers to it."""

import inspect
import threading
import warnings
from _thread import start_new_thread
from collections.abc import Iterable
from contextlib import suppress

from redpaxos.rpc.connection import Connection
from redpaxos.rpc.session import Session

_CLIENT_MODULES = (
    "redpaxos.client",
    "redpaxos.client.base",
    "redpaxos.client.log",
    "redpaxos.locks.holding",
    "redpaxos.rpc.connection",
    "redpaxos.rpc.log_reader",
    "redpaxos.rpc.queries",
    "redpaxos.rpc.session",
)
"""A call that may hold a lock has a frame in one of these modules."""


def close_all(connection: Connection, sessions: Iterable[Session]) -> None:
    """Close the sessions, and then the connection that they use."""
    for session in sessions:
        session.close()
    connection.close()


def close_unreferenced(connection: Connection, sessions: dict[float, Session]) -> None:
    """Close what is left of a client to which nothing refers any more. It may interrupt any code, so it waits for nothing.

    It starts a thread without the module `threading`, which takes locks that the interrupted code may hold.
    """
    if connection.is_forked:
        return
    with suppress(RuntimeError):  # No thread can be started: the interpreter ends, or there are too many.
        start_new_thread(close_all, (connection, sessions.values()))
    warnings.warn(f"{connection.name} was never closed: close a client when done, or use it in a `with`", ResourceWarning, stacklevel=3)


def interrupts_a_call() -> bool:
    """Return whether this is called by a signal handler that interrupted a client's call, which cannot continue before the handler ends."""
    frame = inspect.currentframe() if threading.current_thread() is threading.main_thread() else None
    # close() and the end of a `with` are no such calls.
    while frame is not None:
        if frame.f_globals.get("__name__") in _CLIENT_MODULES and frame.f_code.co_name not in ("close", "__exit__"):
            return True
        frame = frame.f_back
    return False
