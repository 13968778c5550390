"""The client processes of a run, which exit with their parent, and the operations that they have reported."""

import subprocess
import sys
import threading
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import IO

import msgspec

from redpaxos.simulation.linearizability.history import Operation, RecordedOutcome
from tests.verification.nemesis.hosts import REPOSITORY

PLAYER = "tests.verification.nemesis.player"
"""The module that a client process runs by default."""
_END_SECONDS = 30.0
PATIENCE = 1.0
"""A multiplier for the progress deadlines. It is higher in tests, which must pass on a busy machine."""
# Requests that need a quorum. A node can return a decree that it has learned without one.
_WRITES = ("propose", "put", "delete", "compare_and_set_revision")


class Chronicle:
    """Every operation of every client, while it happens. Safe to share between threads."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._operations: dict[tuple[str, int], Operation] = {}
        # The invocation and response time of each completed write, in the order of reporting.
        self._done: list[tuple[int, int]] = []

    def record(self, client: str, number: int, operation: Operation) -> None:
        """Record an operation's current state."""
        with self._changed:
            self._operations[client, number] = operation
            if (
                operation.outcome is RecordedOutcome.DONE
                and operation.input[0] in _WRITES
                and operation.responded is not None
            ):
                self._done.append((operation.invoked, operation.responded))
                self._changed.notify_all()

    def history(self) -> list[Operation]:
        """Return the history so far."""
        with self._changed:
            return list(self._operations.values())

    @property
    def done_count(self) -> int:
        """The writes that are done."""
        with self._changed:
            return len(self._done)

    def await_more(self, count: int, timeout_seconds: float) -> None:
        """Wait until `count` more writes are done."""
        with self._changed:
            wanted = len(self._done) + count
            came = self._changed.wait_for(lambda: len(self._done) >= wanted, PATIENCE * timeout_seconds)
            assert came, (
                f"{len(self._done) + count - wanted} of {count} writes were done within {PATIENCE * timeout_seconds} s"
            )

    def served_clients(self) -> set[str]:
        """Return the client processes that have completed an operation."""
        with self._changed:
            return {client for (client, _), one in self._operations.items() if one.outcome is RecordedOutcome.DONE}

    def await_progress(self, since_nanoseconds: int, timeout_seconds: float) -> float:
        """Wait for a write that was invoked after this time, and return the seconds from then until its response."""
        first: list[int] = []
        seen = 0

        def is_there() -> bool:
            nonlocal seen
            fresh, seen = self._done[seen:], len(self._done)
            first.extend(responded for invoked, responded in fresh if invoked >= since_nanoseconds)
            return bool(first)

        with self._changed:
            assert self._changed.wait_for(is_there, PATIENCE * timeout_seconds), (
                f"no write was done within {PATIENCE * timeout_seconds} s"
            )
        return (min(first) - since_nanoseconds) / 1e9


class Company:
    """Client processes; use it in a `with` statement."""

    def __init__(self, cluster: str, members: Sequence[str], seed: int, directory: Path, module: str = PLAYER) -> None:
        self.chronicle = Chronicle()
        self._module = module
        self._cluster = cluster
        self._members = ",".join(members)
        self._seed = seed
        # Each process's error output.
        self._directory = directory
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        # The reader of each process's output.
        self._threads: dict[str, threading.Thread] = {}

    def __enter__(self) -> Company:
        return self

    def __exit__(self, *error: object) -> None:
        for name in list(self._processes):
            self.kill(name)

    def join(self, name: str, url: str, inside: Iterable[str] = ()) -> None:
        """Start a client process, on a host perhaps."""
        arguments = [url, self._cluster, self._members, name, str(self._seed)]
        command = [*inside, sys.executable, "-m", self._module, *arguments]
        with self._complaints(name).open("ab") as complaints:
            process = subprocess.Popen(
                command, cwd=REPOSITORY, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=complaints
            )
        self._processes[name] = process
        assert process.stdout is not None
        thread = threading.Thread(target=self._listen, args=(name, process.stdout))
        thread.start()
        self._threads[name] = thread

    def kill(self, name: str) -> None:
        """Kill a client with SIGKILL. Its requests in flight stay unknown."""
        with self._processes.pop(name) as process:
            process.kill()
            self._threads.pop(name).join(_END_SECONDS)

    def finish(self) -> list[Operation]:
        """Let all clients finish their requests in flight, and return the whole history."""
        for process in self._processes.values():
            assert process.stdin is not None
            process.stdin.close()
        for name, process in self._processes.items():
            assert process.wait(_END_SECONDS) == 0, self._complaints(name).read_text()
        for thread in self._threads.values():
            thread.join(_END_SECONDS)
        return self.chronicle.history()

    def _complaints(self, name: str) -> Path:
        return self._directory / f"{name}.txt"

    def _listen(self, name: str, said: IO[bytes]) -> None:
        decoder = msgspec.json.Decoder(tuple[int, Operation])
        for line in said:
            if line.endswith(b"\n"):
                self.chronicle.record(name, *decoder.decode(line))
