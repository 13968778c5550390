"""A file in which a test and its hosts record what was due, what ran, and what happened to the hosts."""

import json
import os
import time
from pathlib import Path
from types import SimpleNamespace


class Ledger:
    """Lines of JSON in the order in which they were recorded.

    Each is one write, so a process that is killed or frozen blocks no other.
    """

    def __init__(self, path):
        self._path = Path(path)
        self._entries, self._read_bytes = [], 0

    def record(self, kind, **facts):
        """Add an entry, which also gets its `time` and `pid`."""
        with self._path.open("ab", buffering=0) as file:
            file.write(json.dumps({"kind": kind, "time": time.time(), "pid": os.getpid(), **facts}).encode() + b"\n")

    def entries(self, *kinds, **facts):
        """Return the entries of these kinds, or of all, that have these fields.

        Each has its position in the file as `number`.
        """
        with self._path.open("a+b") as file:
            file.seek(self._read_bytes)
            for line in file:
                if not line.endswith(b"\n"):
                    break  # It is being written.
                self._entries.append(SimpleNamespace(**{**json.loads(line), "number": len(self._entries)}))
                self._read_bytes += len(line)
        return [
            entry
            for entry in self._entries
            if (not kinds or entry.kind in kinds) and facts.items() <= vars(entry).items()
        ]


def record(kind, **facts):
    """Add an entry to the test's ledger, from a process of a host. It gets the number of that `host`."""
    Ledger(os.environ["SHOP_LEDGER"]).record(kind, host=int(os.environ["SHOP_HOST"]), **facts)
