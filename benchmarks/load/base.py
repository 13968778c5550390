"""The interface of a load generator, and the loop that serves it.

A load process prints `{"ready": true}`. It then reads one Job per line from stdin, and prints one Sample per line. Load
generators in other languages use the same protocol.
"""

import sys
from typing import IO, Protocol

import msgspec

from benchmarks.measuring import Job, Sample


class Load(Protocol):
    """A load generator that runs jobs. It is used by a single thread."""

    def run(self, job: Job) -> Sample:
        """Run a job. On return, every request has been answered or abandoned."""
        ...

    def close(self) -> None:
        """Release all resources."""
        ...


def serve(load: Load, jobs: IO[str] | None = None, samples: IO[str] | None = None) -> None:
    """Run jobs until the end of the input."""
    output = samples or sys.stdout
    print('{"ready": true}', file=output, flush=True)
    try:
        for line in jobs or sys.stdin:
            sample = load.run(msgspec.json.decode(line, type=Job))
            print(msgspec.json.encode(sample).decode(), file=output, flush=True)
    finally:
        load.close()


class Window:
    """The measurement window of a job. Earlier responses are warm-up, and later ones are not counted."""

    def __init__(self, job: Job, now: float) -> None:
        self.opened_at = now
        # More outstanding commands need a longer warm-up. etcd_load/main.go uses the same formula.
        self.begin = now + min(0.2, 0.2 * job.seconds) + job.outstanding / 2000
        self.end = self.begin + job.seconds
        self.latencies: list[float] = []
        self.total = 0

    def answered(self, sent_at: float, now: float) -> None:
        """Record a response."""
        self.total += 1
        if self.begin <= now < self.end:
            self.latencies.append(now - sent_at)

    def served(self, due_at: float, now: float) -> None:
        """Record the response to a random arrival. It counts however late it is."""
        self.total += 1
        if due_at >= self.begin:
            self.latencies.append(now - due_at)
