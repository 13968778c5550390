"""Compare published proposals, puts and locks with a baseline: `python -m benchmarks published`.

Each round starts new clusters, so that no round inherits a long log. The systems alternate for each row, and ratios are
computed within a round. All connections use TCP on loopback. The publisher runs in this process.
"""

import math
import secrets
import shutil
import tempfile
import time
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, nullcontext
from pathlib import Path
from statistics import median

from msgspec import Struct

import redpaxos
from benchmarks.conditions import gather, is_memory
from benchmarks.links import RelayProcess
from benchmarks.load.publisher import publish, published_rate
from benchmarks.measuring import Job
from benchmarks.peers.roster import OURS, Setting
from benchmarks.report import markdown
from benchmarks.rounds import opened
from benchmarks.systems.base import Route, direct, measure
from benchmarks.systems.checkout import THIS_CHECKOUT, Checkout
from benchmarks.systems.redpaxos_cluster import CLUSTER, RedpaxosCluster
from redpaxos.admin.health import Health

_BASELINE = "baseline"
_STEP_COUNT = 10
_WATCH_SECONDS = 60.0
# A system keeps working for a moment after its load.
_PAUSE_SECONDS = 0.1


class Row(Struct, frozen=True):
    """One load. If it `is_published`, it has published proposals instead of puts."""

    label: str
    outstanding: int = 1
    load: str = "put"
    style: str = "each"
    is_published: bool = False
    is_watched: bool = False


# Measure single requests first, while the nodes have no pending writes from a heavy load.
_ROWS = {
    "published-1": Row("published, one at a time", is_published=True),
    "put-1": Row("lone puts", style="client"),
    "watch": Row("lone puts beside an idle watch at the leader", style="client", is_watched=True),
    "lock": Row("free lock", load="lock", style="client"),
    "published-1000": Row("published, 1,000 in flight", 1000, is_published=True),
    "put-1000": Row("puts, 1,000 in flight", 1000),
}
DEFAULT_ROWS = (*_ROWS, "growth")
ROW_NAMES = (*DEFAULT_ROWS, "growth-before")


class Plan(Struct, frozen=True):
    """What to measure, and for how long."""

    rows: tuple[str, ...]
    round_count: int
    seconds: float
    entry_count: int
    delay_seconds: float = 0.0  # Added to every link in each direction, except for `growth`.


class Step(Struct, frozen=True):
    """The results for one tenth of a growing log. The byte counts are the leader's, per entry."""

    entry_count: int
    per_second: float
    written_bytes: float  # Bytes passed to write calls, excluding sockets.
    disk_bytes: float  # Disk writes as counted by the kernel, in whole pages.


class Outcome(Struct, frozen=True):
    """The results of a run."""

    conditions: dict[str, str]
    rates: dict[str, dict[str, list[float]]] = {}  # By row and system, for each round.
    growth: dict[str, list[Step]] = {}  # By system.


def run_published(
    plan: Plan, baseline: Checkout, report_progress: Callable[[str], None], data_directory: Path | None
) -> Outcome:
    """Measure the plan's rows."""
    with tempfile.TemporaryDirectory(prefix="redpaxos-bench-", dir=data_directory) as temporary:
        directory = Path(temporary)
        outcome = Outcome(gather(directory))
        outcome.conditions["rounds"] = f"{plan.round_count} of {plan.seconds} s a case"
        outcome.conditions[_BASELINE] = str(baseline.directory)
        if is_memory(directory):
            outcome.conditions["WARNING"] = "the data is in memory: name a directory on a disk with --data-dir"
        checkouts = {OURS: THIS_CHECKOUT, _BASELINE: baseline}
        outcome.conditions["link delay"] = f"{plan.delay_seconds * 1000:g} ms"
        with _links(plan.delay_seconds, directory) as route:
            _compare(plan, checkouts, Setting(directory, route=route), report_progress, outcome)
        for row, name in (("growth", OURS), ("growth-before", _BASELINE)):
            if row in plan.rows:
                report_progress(f"{name}: {plan.entry_count:,} random ids")
                with _clusters({name: checkouts[name]}, directory / row, direct) as (cluster,):
                    outcome.growth[name] = list(_grow(cluster, plan.entry_count // _STEP_COUNT))
        return outcome


@contextmanager
def _links(delay_seconds: float, directory: Path) -> Iterator[Route]:
    if not delay_seconds:
        yield direct
        return
    with closing(RelayProcess(delay_seconds, directory / "relay.log")) as relay:
        yield relay.route


@contextmanager
def _clusters(checkouts: dict[str, Checkout], directory: Path, route: Route | None) -> Iterator[list[RedpaxosCluster]]:
    """Run a new cluster of each checkout, and delete the data afterwards."""
    clusters = [
        RedpaxosCluster(directory / name, route=route, checkout=checkout, client_count=1, name=name)
        for name, checkout in checkouts.items()
    ]
    with opened(clusters):
        yield clusters
    shutil.rmtree(directory)


def _compare(
    plan: Plan, checkouts: dict[str, Checkout], place: Setting, report_progress: Callable[[str], None], outcome: Outcome
) -> None:
    """Run the rounds, and add their rates to the outcome."""
    rows = [row for name, row in _ROWS.items() if name in plan.rows]
    if not rows:
        return
    for number in range(plan.round_count):
        report_progress(f"round {number + 1} of {plan.round_count}")
        with _clusters(checkouts, place.directory / "round", place.route) as clusters:
            outcome.conditions.update({f"{each.name} runs as": each.about()["release"] for each in clusters})
            for row in rows:
                rates = outcome.rates.setdefault(row.label, {cluster.name: [] for cluster in clusters})
                for cluster in reversed(clusters) if number % 2 else clusters:
                    rates[cluster.name].append(_rate(cluster, row, plan.seconds))


def _rate(system: RedpaxosCluster, row: Row, seconds: float) -> float:
    time.sleep(_PAUSE_SECONDS)
    job = Job(row.load, row.outstanding, seconds, style=row.style, prefix=secrets.token_hex(4))
    if row.is_published:
        return published_rate(system.url, CLUSTER, job)
    with _idle_watch(system, seconds) if row.is_watched else nullcontext():
        return measure(system, job, 1).per_second


@contextmanager
def _idle_watch(cluster: RedpaxosCluster, seconds: float) -> Iterator[None]:
    """Watch a key at the leader. The key changes only at the end, so that no watch remains for the next row."""
    leader = _leader(cluster)
    with ThreadPoolExecutor(1) as pool, redpaxos.connect(cluster.url, cluster=CLUSTER) as client:
        changes = client.kv.watch("watched", node=leader, timeout=seconds + _WATCH_SECONDS)
        change = pool.submit(changes.__next__)
        yield
        client.kv.put("watched", b"end")
        change.result()


def _leader(cluster: RedpaxosCluster) -> str:
    with redpaxos.connect(cluster.url, cluster=CLUSTER) as client:
        client.kv.get("read")  # Waits until a node leads.
        return Health(client.status(timeout=10)).leader


def _grow(cluster: RedpaxosCluster, step_size: int) -> Iterator[Step]:
    """Publish proposals with UUIDs as ids, 1,000 in flight, and yield each step."""
    for number in range(1, _STEP_COUNT + 1):
        pid = cluster.pid(_leader(cluster))
        ids = (str(uuid.uuid4()) for _ in range(step_size))
        before = _io_counters(pid)
        began = time.perf_counter()
        count = sum(publish(cluster.url, CLUSTER, ids, 1000))
        seconds = time.perf_counter() - began
        used = {name: (value - before[name]) / count for name, value in _io_counters(pid).items()}
        yield Step(number * step_size, count / seconds, used["wchar"], used["write_bytes"])


def _io_counters(pid: int) -> dict[str, int]:
    fields = (line.split(": ") for line in Path(f"/proc/{pid}/io").read_text().splitlines())
    return {name: int(value) for name, value in fields}


def published_tables(outcome: Outcome) -> Iterator[str]:
    """Yield the results as Markdown tables."""
    if outcome.rates:
        rows = [
            [label, name, *compared(rates[OURS], theirs)]
            for label, rates in outcome.rates.items()
            for name, theirs in rates.items()
            if name != OURS
        ]
        yield markdown(["load", "beside", "ours a second", "theirs", "median ratio", "lowest to highest"], rows)
    for name, steps in outcome.growth.items():
        rows = [
            [
                f"{step.entry_count:,}",
                f"{step.per_second:,.0f}",
                f"{step.per_second / steps[0].per_second:.2f}",
                f"{step.written_bytes:,.0f}",
                f"{step.disk_bytes:,.0f}",
            ]
            for step in steps
        ]
        yield markdown(
            [f"random ids, {name}", "a second", "× the first", "leader's bytes written per entry", "on disk"], rows
        )


def compared(ours: list[float], theirs: list[float]) -> list[str]:
    """Return the cells for the median rates, and for the median and range of the rounds' ratios."""
    ratios = [mine / other if other else math.inf for mine, other in zip(ours, theirs, strict=True)]
    spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
    return [f"{median(ours):,.0f}", f"{median(theirs):,.0f}", f"{median(ratios):.2f}", spread]
