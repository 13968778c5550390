"""Log the progress and the end of a node's long work.

Work that takes more than ten seconds is logged every 30 seconds.
"""

import logging
from collections import Counter

from redpaxos.admin import progress
from redpaxos.admin.report import Report

_log = logging.getLogger("redpaxos")

# Work is logged once this many consecutive checks have seen it, because retention causes brief work all the time.
_FIRST_CHECK_COUNT = 2
_REPEAT_CHECK_COUNT = 6
# Each kind of work has a description, an event for its progress, and an event and a text for its end.
_WORK = (
    (progress.copying, "copying", "copied", "has finished copying from the other nodes"),
    (progress.freeing, "freeing_space", "space_freed", "has finished freeing space"),
)


class ProgressLog:
    """Follows one node's reports, across its restarts."""

    def __init__(self) -> None:
        self._check_counts: Counter[str] = Counter()

    def note(self, report: Report) -> None:
        """Log the work in the report of a periodic check, if a line is due."""
        for describe, event, end_event, end_text in _WORK:
            if text := describe(report):
                self._check_counts[event] += 1
                if self._check_counts[event] % _REPEAT_CHECK_COUNT == _FIRST_CHECK_COUNT:
                    _log.info("node %s %s", report.node, text, extra={"event": event})
            elif not report.silent_loops and self._check_counts.pop(event, 0) >= _FIRST_CHECK_COUNT:
                _log.info("node %s %s", report.node, end_text, extra={"event": end_event})
