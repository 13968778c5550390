"""A low-level state machine counts votes, and a test runs it through simulated faults.

Run the test with `pytest examples/votes.py`. To use the machine, start each node in this directory with
`--machines votes=votes:Votes`.
"""

import json
from collections.abc import Callable, Iterable, Iterator
from typing import Any
from zlib import crc32


class Votes:
    """Counts how often each command was executed."""

    def __init__(self) -> None:
        self.counts: dict[str, int] = {}

    def execute(self, command: bytes) -> bytes:
        """Apply a command. Only this method may change the state."""
        self.counts[command.hex()] = self.counts.get(command.hex(), 0) + 1
        return self.query(command)

    def query(self, question: bytes) -> bytes:
        """Answer a read on a single node."""
        return b"%d" % self.counts.get(question.hex(), 0)

    def waiter(self, question: bytes) -> Callable[[], bytes]:
        """Return a function that is polled until its answer is not empty."""
        return lambda: self.query(question)

    def digest(self) -> int:
        """Return a checksum. A node that differs from the majority stops."""
        return crc32(next(self.snapshot()))

    def snapshot(self) -> Iterator[bytes]:
        """Return the state, in parts that later commands do not change."""
        return iter([json.dumps(self.counts, sort_keys=True).encode()])

    def restore(self, parts: Iterable[bytes]) -> None:
        """Load a snapshot into a new instance."""
        self.counts = json.loads(b"".join(parts))


def test_votes_are_counted_once(simulate: Callable[..., Any]) -> None:
    """Check the machine under crashes, power failures and lost messages."""
    names = [b"ann", b"bob"]
    summary = simulate(Votes, calls=names, questions=names, seeds=range(10))
    assert summary.outcomes["DONE"] > 50
