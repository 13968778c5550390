"""A PySyncObj node that generates its own load, like an application that embeds it.

A node without an address is an observer. PySyncObj's thread invokes a callback when a command is applied locally, and
each callback sends the next command.
"""

import threading
import time
from importlib import import_module
from typing import Any

from benchmarks.load.base import Window
from benchmarks.load.cpu import CpuClock
from benchmarks.measuring import Job, Sample, histogram

# Imported dynamically, because it has no type hints and may not be installed for type checking.
pysyncobj: Any = import_module("pysyncobj")

CONFIGURATIONS: dict[str, dict[str, Any]] = {
    # Each command is sent immediately.
    "at once": {"appendEntriesUseBatch": False},
    # Commands are sent in batches, every two milliseconds.
    "batches": {"appendEntriesUseBatch": True, "appendEntriesPeriod": 0.002, "autoTickPeriod": 0.002},
}
WHO_LEADS = "who leads"
"""A job that measures nothing: `total` is 1 if the node is the leader and all other nodes are connected."""


class Store(pysyncobj.SyncObj):  # type: ignore[misc]
    """A replicated dictionary."""

    def __init__(self, address: str | None, peers: list[str], configuration: str) -> None:
        self.values: dict[str, str] = {}
        super().__init__(address, peers, pysyncobj.SyncObjConf(**CONFIGURATIONS[configuration]))

    @pysyncobj.replicated  # type: ignore[untyped-decorator]
    def put(self, key: str, value: str) -> None:
        """Set a key."""
        self.values[key] = value


class PySyncObjLoad:
    """A load generator that runs one PySyncObj node."""

    def __init__(self, address: str, peers: str, configuration: str) -> None:
        self._store = Store(address or None, peers.split(","), configuration)

    def run(self, job: Job) -> Sample:
        """Keep the job's number of separate commands in flight."""
        if job.load == WHO_LEADS:
            leads = self._store.isReady() and bool(self._store._isLeader())  # noqa: SLF001 - its documented way to ask.
            return Sample(0, job.seconds, int(leads), {}, 0.0)
        window = Window(job, time.perf_counter())
        cpu = CpuClock(window)
        loop = _Loop(self._store, job, window)
        loop.start()
        while (now := time.perf_counter()) < window.end:
            cpu.sample(now)
            time.sleep(0.05)
        loop.done.wait(5.0)
        found = window.latencies
        return Sample(len(found), job.seconds, window.total, histogram(found), cpu.seconds, loop.failed)

    def close(self) -> None:
        """Stop the node."""
        self._store.destroy()


class _Loop:
    """Keeps commands in flight. All methods except start() run on the node's thread."""

    def __init__(self, store: Store, job: Job, window: Window) -> None:
        self._store = store
        self._window = window
        self._value = "v" * job.value_bytes
        self._prefix = job.prefix
        self._number = 0
        self._in_flight = job.outstanding
        self.failed = 0
        self.done = threading.Event()

    def start(self) -> None:
        """Send the initial commands."""
        for _ in range(self._in_flight):
            self._send()

    def _send(self) -> None:
        sent_at = time.perf_counter()
        self._number += 1

        def applied(result: Any, error: int) -> None:
            now = time.perf_counter()
            if error == pysyncobj.FAIL_REASON.SUCCESS:
                self._window.answered(sent_at, now)
            else:
                self.failed += 1
            if now < self._window.end:
                self._send()
                return
            self._in_flight -= 1
            if self._in_flight == 0:
                self.done.set()

        self._store.put(f"{self._prefix}-{self._number % 100_000}", self._value, callback=applied)
