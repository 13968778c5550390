"""Keep the error of one task from stopping the others, and log it once."""

from collections.abc import Iterator
from contextlib import contextmanager
from logging import getLogger
from traceback import format_tb
from typing import Any

from redpaxos.celery.timetables import digest, one_line

_log = getLogger(__name__)


class Failures:
    """The errors that one beat has logged. An error is logged again only if its step has succeeded in between, or failed otherwise."""

    def __init__(self) -> None:
        self._logged: dict[tuple[Any, str], str] = {}

    @contextmanager
    def contain(self, name: Any, outcome: str, *, but_not: tuple[type[Exception], ...] = ()) -> Iterator[None]:
        """Log an error of the block as `task NAME OUTCOME`, and go on after the block."""
        try:
            yield
        except but_not:
            raise
        except Exception as error:
            if self._logged.get((name, outcome)) != digest(error):
                self._logged[name, outcome] = digest(error)
                # The last line of a traceback has the error's text as it is, so only the frames follow.
                frames = "".join(format_tb(error.__traceback__))
                _log.error(
                    "task %.100s %s: %s: %s\n%s",
                    one_line(name),
                    outcome,
                    type(error).__name__,
                    one_line(error),
                    frames.rstrip(),
                )
        else:
            self._logged.pop((name, outcome), None)
