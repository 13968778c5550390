"""Keep the error of one task from stopping the others, and log it once."""

from collections.abc import Iterator
from contextlib import contextmanager
from logging import getLogger
from traceback import format_tb
from typing import Any

from redpaxos.celery.timetables import digest, one_line
from redpaxos.rpc.refusals import public_type

_log = getLogger(__name__)


class Failures:
    """The errors that one beat has logged, so that a task that fails in each tick does not fill the log.

    A repeated error is logged again only if the failing step has meanwhile succeeded or raised a different error.
    """

    def __init__(self) -> None:
        self._logged: dict[tuple[Any, str], str] = {}  # The digest of the last error, by task and outcome.

    @contextmanager
    def contain(self, name: Any, outcome: str, *, but_not: tuple[type[Exception], ...] = ()) -> Iterator[None]:
        """Log and suppress an error in the block, as `task NAME OUTCOME`.

        Errors of the classes in `but_not` are re-raised instead.
        """
        try:
            yield
        except but_not:
            raise
        except Exception as error:
            if self._logged.get((name, outcome)) != digest(error):
                self._logged[name, outcome] = digest(error)
                _log_error(name, outcome, error)
        else:
            self._logged.pop((name, outcome), None)


def _log_error(name: Any, outcome: str, error: Exception) -> None:
    # A whole traceback would end with the error's raw text, which could forge lines of the log. So log only its frames.
    frames = "".join(format_tb(error.__traceback__)).rstrip()
    _log.error(
        "task %.100s %s: %s: %s\n%s", one_line(name), outcome, public_type(error).__name__, one_line(error), frames
    )
