"""Jobs for load generators, the samples that they return, and their aggregation over rounds.

Latencies are reported as histograms with buckets that are 1% wide, so that samples can be merged across processes and
across load generators in other languages.
"""

import math
from collections import Counter
from collections.abc import Iterable, Sequence
from statistics import median

from msgspec import Struct

_WIDTH = math.log(1.01)
_NANO = 1e9


class Job(Struct, frozen=True):
    """The task of one load process: keep `outstanding` commands in flight for `seconds`."""

    # "log", "put", "decree" or "lock". benchmarks/calls has its own loads and styles.
    load: str
    outstanding: int
    seconds: float
    value_bytes: int = 64
    # "each": one message per command. "together": all pending commands in one message. "client": threads that use
    # redpaxos.Client.
    style: str = "each"
    # The prefix of every id and name. It is unique per measurement, but shared by competing clients.
    prefix: str = ""
    # The number of clients in this process, for in-process systems.
    clients: int = 1
    # Random arrivals a second, instead of a closed loop. Only the loads of benchmarks/calls support them.
    rate: int = 0


class Sample(Struct, frozen=True):
    """The results of one load process in the measurement window. `total` also counts commands outside the window."""

    count: int
    seconds: float
    total: int
    # The number of commands in each latency bucket.
    histogram: dict[int, int]
    # The load generator's CPU time during the measurement window.
    cpu_seconds: float
    # The number of commands retried after a timeout or after a response other than DONE.
    repeated: int = 0


class Measured(Struct, frozen=True):
    """The results of one round of a case, merged over all its load processes."""

    per_second: float
    histogram: dict[int, int]
    # The busiest load process's share of a core.
    load_cpu: float
    # The CPU time of all load processes for one command.
    load_seconds_each: float
    # CPU seconds of each process by kind, the busiest first, over `wall_seconds` and `total` commands.
    cpu_seconds: dict[str, list[float]]
    wall_seconds: float
    total: int
    repeated: int


class Summary(Struct, frozen=True):
    """Medians over the rounds of a case, in seconds. `spread` is the range of the rates divided by their median."""

    p50: float
    p99: float
    per_second: float
    spread: float
    load_cpu: float
    cpu_micros_per_command: dict[str, float]
    repeated: int


def histogram(latencies: Iterable[float]) -> dict[int, int]:
    """Count latencies, given in seconds, by bucket."""
    return dict(Counter(int(math.log(max(seconds * _NANO, 1.0)) / _WIDTH) for seconds in latencies))


def percentile(counts: dict[int, int], share: float) -> float:
    """Return the latency in seconds at this percentile, or infinity if no command completed."""
    wanted = share * sum(counts.values())
    for bucket in sorted(counts):
        wanted -= counts[bucket]
        if wanted <= 0:
            return math.exp((bucket + 0.5) * _WIDTH) / _NANO
    return math.inf


def merge(
    samples: Sequence[Sample], cpu_seconds: dict[str, list[float]], wall_seconds: float, *, same_work: bool = False
) -> Measured:
    """Merge the samples of several load processes. With `same_work`, contended work is counted only once."""
    counts: Counter[int] = Counter()
    for sample in samples:
        counts.update(sample.histogram)
    rates = [sample.count / sample.seconds for sample in samples]
    return Measured(
        per_second=max(rates) if same_work else sum(rates),
        histogram=dict(counts),
        load_cpu=max(sample.cpu_seconds / sample.seconds for sample in samples),
        load_seconds_each=sum(sample.cpu_seconds for sample in samples) / max(counts.total(), 1),
        cpu_seconds=cpu_seconds,
        wall_seconds=wall_seconds,
        total=max(sample.total for sample in samples) if same_work else sum(sample.total for sample in samples),
        repeated=sum(sample.repeated for sample in samples),
    )


def summarise(rounds: Sequence[Measured]) -> Summary:
    """Return the medians and the spread of these rounds."""
    rates = [each.per_second for each in rounds]
    middle = median(rates)
    kinds = sorted({kind for each in rounds for kind in each.cpu_seconds})
    return Summary(
        p50=median(percentile(each.histogram, 0.50) for each in rounds),
        p99=median(percentile(each.histogram, 0.99) for each in rounds),
        per_second=middle,
        spread=(max(rates) - min(rates)) / middle if middle else math.nan,
        load_cpu=median(each.load_cpu for each in rounds),
        cpu_micros_per_command={
            kind: median(sum(each.cpu_seconds.get(kind, ())) / max(each.total, 1) * 1e6 for each in rounds)
            for kind in kinds
        },
        repeated=sum(each.repeated for each in rounds),
    )
