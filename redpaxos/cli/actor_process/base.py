"""What `actor run` and `consumer run --handler` share: signals, the causes of failures, and a bounded exit."""

import logging
import threading
import time
from abc import ABC, abstractmethod

from redpaxos.cli import foreground
from redpaxos.cli.actor_process.causes import Causes
from redpaxos.cli.actor_process.stopping import exit_after
from redpaxos.cli.exit_codes import ExitCode, exit_code_of

_log = logging.getLogger("redpaxos")

GRACE_SECONDS = 1.0
"""The least time for each step of a shutdown, and for the main thread to notice a signal."""


class Process(ABC):
    """One run of a command with Pykka actors. The user's module and constructors run on the main thread."""

    def __init__(self, title: str, stop_seconds: float, handler: logging.Handler) -> None:
        self._causes = Causes(handler)
        self._title = title
        self._stop_seconds = stop_seconds
        self._signalled = threading.Event()
        self._shutting_down = threading.Event()
        self._earlier_threads = set(threading.enumerate())

    def run(self, path: str, *, as_json: bool) -> None:
        """Run MODULE:NAME until a stop signal, or until its work is done. Raises the cause of any other end."""
        self._handle_signals()
        with self._causes.watching():
            try:
                self._serve(path, as_json=as_json)
            except Exception as error:
                self._shut_down(error)
                raise
            if failure := self._shut_down(None):
                raise failure
        _log.info("%s has stopped", self._title, extra={"event": "stopped"})

    @property
    @abstractmethod
    def _is_constructed(self) -> bool:
        """Whether the command's actors exist, so that the main thread runs no more of the user's code."""

    @abstractmethod
    def _serve(self, path: str, *, as_json: bool) -> None:
        """Start the actors, and return when it is time to stop them."""

    @abstractmethod
    def _stop(self, deadline: float) -> Exception | None:
        """Stop whatever has started. Return an error if an actor has failed, even on one of its last messages."""

    def _handle_signals(self) -> None:
        """Take the stop signals. Repeat this after the user's code, whose handlers would prevent the shutdown."""
        foreground.handle_signals(self._title, self._note_signal)

    def _note_signal(self) -> None:
        self._signalled.set()
        if not (self._is_constructed or self._shutting_down.wait(max(self._stop_seconds, GRACE_SECONDS))):
            exit_after(0, ExitCode.DONE)  # The main thread hangs in the user's module or constructor.

    def _shut_down(self, error: Exception | None) -> Exception | None:
        """Stop everything, and return the first error. Make sure that the process then exits with that error's code."""
        self._shutting_down.set()
        deadline = time.monotonic() + self._stop_seconds
        failure = self._stop(deadline)
        error = error or failure
        code = ExitCode.DONE if error is None else exit_code_of(error) or ExitCode.NODE_STOPPED
        has_own_threads = any(not each.daemon for each in set(threading.enumerate()) - self._earlier_threads)
        if self._is_constructed or has_own_threads:
            exit_after(max(deadline - time.monotonic(), GRACE_SECONDS), code)
        return error
