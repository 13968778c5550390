"""Collect the exceptions of a test's actors, for the pytest plugin."""

import traceback
from contextlib import ExitStack

from redpaxos.actors.failures import Failure, observing

_SHOWN_COUNT = 10


class ActorErrors(ExitStack):
    """The exceptions from a test's setup until close()."""

    def __init__(self) -> None:
        super().__init__()
        # Whether the test has the fixture `redpaxos_actor_errors`. Otherwise only texts are kept, because an exception
        # keeps the test's objects alive.
        self.is_strict = False
        self.errors: list[BaseException] = []
        self._seen: dict[int, BaseException] = {}
        self._texts: dict[tuple[str, str], str] = {}
        self.enter_context(observing(self._add))

    def raise_first(self) -> None:
        """Raise the first exception that the test has left in `errors`, and forget the others."""
        if self.errors:
            first = self.errors[0]
            self.errors.clear()
            raise first

    def take_tracebacks(self) -> str:
        """Return the tracebacks of the first few different exceptions since the last call."""
        texts = list(self._texts.values())
        self._texts = {}
        return "\n".join(texts)

    def _add(self, failure: Failure) -> None:
        error = failure.error
        if len(self._texts) < _SHOWN_COUNT:
            key = str(failure.actor), "".join(traceback.format_exception_only(error))
            self._texts.setdefault(key, "".join([f"{failure.actor}\n", *traceback.format_exception(error)]))
        if self.is_strict and id(error) not in self._seen:  # An exception may pass through several actors.
            self._seen[id(error)] = error
            self.errors.append(error)
