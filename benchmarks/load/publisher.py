"""Publish proposals as a program in any language would: JSON over plain sockets, with a limit on those in flight."""

import itertools
import time
from collections.abc import Iterator
from contextlib import closing

import msgspec

from benchmarks.load.base import Window
from benchmarks.load.wire import Wire
from benchmarks.measuring import Job

_RETRY_SECONDS = 2.0
_TIMEOUT_SECONDS = 60.0
_PROPOSAL = b'{"value":"' + b"v" * 64 + b'","id":"%b"}'


class _Chosen(msgspec.Struct):
    id: str | None = None


_decode = msgspec.json.Decoder(_Chosen).decode


def publish(url: str, cluster: str, ids: Iterator[str], outstanding: int) -> Iterator[int]:
    """Propose a 64-byte value for each id, and after each read yield the number of newly chosen values.

    If no response arrives for a while, the in-flight proposals are retried. Raises TimeoutError if nothing is chosen
    for a minute.
    """
    channel = f"redpaxos:{cluster}:propose"
    in_flight: set[str] = set()
    received_at = time.monotonic()
    with closing(Wire(url, f"redpaxos:{cluster}:chosen")) as wire:
        while (new := list(itertools.islice(ids, outstanding - len(in_flight)))) or in_flight:
            in_flight.update(new)
            wire.send((channel, _PROPOSAL % each.encode()) for each in new)
            received = wire.receive(_RETRY_SECONDS)
            now = time.monotonic()
            if received:
                received_at = now
                chosen = in_flight.intersection(_decode(payload).id for _, payload in received)
                in_flight -= chosen
                yield len(chosen)
            elif now - received_at >= _TIMEOUT_SECONDS:
                raise TimeoutError(f"{len(in_flight)} proposals were not chosen within {_TIMEOUT_SECONDS:.0f} s")
            elif now - received_at >= _RETRY_SECONDS:
                wire.send((channel, _PROPOSAL % each.encode()) for each in in_flight)


def published_rate(url: str, cluster: str, job: Job) -> float:
    """Return the rate per second at which proposals with ascending ids are chosen, after a warm-up."""
    window = Window(job, time.perf_counter())
    numbers = itertools.takewhile(lambda _: time.perf_counter() < window.end, itertools.count())
    ids = (f"{job.prefix}-{number:09}" for number in numbers)
    counts = publish(url, cluster, ids, job.outstanding)
    return sum(count for count in counts if window.begin <= time.perf_counter() < window.end) / job.seconds
