"""Write a node's log as text or as JSON lines, and fold a burst of the same trouble into one line with a count."""

import json
import logging
import re
import threading
from datetime import UTC, datetime
from typing import TextIO

from redpaxos.text import printable

_LINE = "%(asctime)s %(levelname)s %(message)s"
_BURST_SECONDS = 10.0
# So many different troubles are counted at a time. Others are written each time.
_TROUBLE_COUNT = 100
# Each client draws a name, so a thousand of them with a wrong secret would be a thousand troubles.
_CLIENT_NAME = re.compile(r"client-[0-9a-f]+")


class JsonLines(logging.Formatter):
    """Formats a record as one JSON object. Its `event` is a name that stays the same from release to release."""

    def __init__(self, node: str, cluster: str) -> None:
        super().__init__()
        self._origin = {"cluster": cluster, "node": node}

    def format(self, record: logging.LogRecord) -> str:
        line = {
            "time": datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds"),
            "level": record.levelname.lower(),
            "event": getattr(record, "event", None) or "other",
            **self._origin,
            "logger": record.name,
            "message": record.getMessage(),
            "count": getattr(record, "count", 1),
        }
        if record.exc_info:
            line["traceback"] = self.formatException(record.exc_info)
        return json.dumps(line)


class _TextLines(logging.Formatter):
    """Formats a record as one line, with escapes for what would control the terminal. Only a traceback adds lines."""

    def formatMessage(self, record: logging.LogRecord) -> str:  # noqa: N802
        return printable(super().formatMessage(record))

    def format(self, record: logging.LogRecord) -> str:
        text = printable(super().format(record), keep="\n")
        return f"{text} (repeated: {record.count})" if hasattr(record, "count") else text


class FoldingHandler(logging.StreamHandler[TextIO]):
    """Writes a warning at once, and folds its repetitions.

    For the next seconds, a *burst*, the handler only counts the same warning. Then it writes it once, with the count.
    """

    def __init__(self, stream: TextIO, formatter: logging.Formatter | None = None) -> None:
        super().__init__(stream)
        self.setFormatter(formatter or _TextLines(_LINE))
        # The last record of each recent warning, and how many were not written.
        self._bursts: dict[str, tuple[logging.LogRecord, int]] = {}

    def emit(self, record: logging.LogRecord) -> None:
        try:
            self._write_or_count(record)
        except Exception:
            self.handleError(record)

    def _write_or_count(self, record: logging.LogRecord) -> None:
        """Count a record that repeats a recent warning. Write any other, and begin a burst if it is a warning."""
        text = _CLIENT_NAME.sub("", record.getMessage())
        if text in self._bursts:
            _, count = self._bursts[text]
            self._bursts[text] = (record, count + 1)
            return
        super().emit(record)
        if record.levelno >= logging.WARNING and len(self._bursts) < _TROUBLE_COUNT:
            # The first burst starts the one timer that ends all bursts.
            if not self._bursts:
                timer = threading.Timer(_BURST_SECONDS, self.end_bursts)
                timer.daemon = True
                timer.start()
            self._bursts[text] = record, 0

    def end_bursts(self) -> None:
        """Write each warning that was repeated, with its count."""
        assert self.lock is not None
        with self.lock:
            bursts = self._bursts
            self._bursts = {}
            for record, count in bursts.values():
                if count:
                    super().emit(logging.makeLogRecord(vars(record) | {"count": count}))
