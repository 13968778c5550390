"""Say why the process fails, however the user's code has configured logging."""

import logging
import threading
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from traceback import format_exception_only, walk_tb
from types import TracebackType
from typing import Any, cast

import pykka

from redpaxos.support.actor_failures import Failure, actor_of, observing

_log = logging.getLogger("redpaxos")

# An application may replace failed actors indefinitely, so only this many failures are kept.
_KEPT_COUNT = 20


class Causes:
    """The exceptions that have stopped actors of this process, as texts that keep no object alive."""

    def __init__(self, handler: logging.Handler) -> None:
        """`handler` is the command's own, which writes to standard error."""
        self._handler = handler
        # Each actor's URN and exception.
        self._summaries: deque[tuple[str, str]] = deque(maxlen=_KEPT_COUNT)
        self._unshown: deque[logging.LogRecord] = deque(maxlen=_KEPT_COUNT)

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Note the actors' exceptions. If the block fails, write the tracebacks that standard error still lacks."""
        try:
            with observing(self._note):
                yield
        except Exception:
            while self._unshown:
                self._handler.handle(self._unshown.popleft())
            raise

    def watch_exits(self) -> None:
        """Count sys.exit() in on_start() as a failure. It ends the thread silently, and Pykka calls the actor alive."""
        former_hook = threading.excepthook

        def note_exit(ended: threading.ExceptHookArgs) -> None:
            error = ended.exc_value
            actor = next(filter(None, (actor_of(frame) for frame, _ in walk_tb(ended.exc_traceback))), None)
            is_exit = error is not None and not isinstance(error, Exception)
            if is_exit and actor is not None and not actor.actor_stopped.is_set():
                self._note(Failure(actor.actor_ref, cast(BaseException, error), is_fatal=True))
                pykka.ActorRegistry.unregister(actor.actor_ref)
                actor.actor_stopped.set()
            former_hook(ended)

        threading.excepthook = note_exit

    def _note(self, failure: Failure) -> None:
        """Remember an exception that has stopped an actor."""
        if not failure.is_fatal:
            return
        error = failure.error
        self._summaries.append((failure.actor.actor_urn, format_exception_only(error)[0].strip()))
        # Pykka logs no traceback for a SystemExit.
        if not (isinstance(error, Exception) and self._is_shown(logging.getLogger("pykka"))):
            self._unshown.append(
                _record(f"{failure.actor.actor_class.__name__} has failed", error, error.__traceback__)
            )

    def log(self, problem: str, error: BaseException, frames: TracebackType | None) -> None:
        """Log the traceback of a failed import or constructor."""
        _log.error("%s", problem, exc_info=(type(error), error, frames), extra={"event": "failed"})
        if not self._is_shown(_log):
            self._unshown.append(_record(problem, error, frames))

    def describe(self, receivers: Sequence[pykka.ActorRef[Any]], consumer: str) -> str:
        """Return how these receivers of one class have ended. The first to fail may have stopped the others."""
        urns = {each.actor_urn for each in receivers}
        summary = next((text for urn, text in tuple(self._summaries) if urn in urns), "")
        end = f"has failed with {summary}" if summary else "has stopped"
        return f"{receivers[0].actor_class.__name__}, the receiver of consumer {consumer}, {end}"

    def _is_shown(self, log: logging.Logger) -> bool:
        return log.isEnabledFor(logging.ERROR) and log.propagate and self._handler in logging.root.handlers


def _record(problem: str, error: BaseException, frames: TracebackType | None) -> logging.LogRecord:
    record = logging.LogRecord(_log.name, logging.ERROR, "", 0, "%s", (problem,), None)
    record.exc_text = logging.Formatter().formatException((type(error), error, frames))
    record.event = "failed"
    return record
