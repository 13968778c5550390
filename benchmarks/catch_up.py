"""`python -m benchmarks catch-up`: a node rejoins under load after missing a large number of commands.

It uses real nodes with their own data directories, and one client with a fixed number of outstanding puts. A follower
is killed, the others continue, and the follower is restarted. The benchmark reports how long it takes to catch up, how
much memory it uses, and how much the others slow down meanwhile. The slowdown also depends on the core count: if all
nodes share two cores, the restarted node takes CPU time from the others.
"""

import shutil
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from pathlib import Path
from typing import Any

from msgspec import Struct
from rich.console import Console

from benchmarks.conditions import gather, load_average
from benchmarks.failover import CLUSTER, running_cluster, wait_until
from redpaxos.client import Client
from redpaxos.kv import Put
from redpaxos.transport.open import open_transport
from tests.helpers.cluster import MEMBERS, Cluster

_KEY_COUNT = 100_000
_DEADLINE_SECONDS = 600.0
_POLL_SECONDS = 0.25
# A node that is at most this many slots behind has caught up.
_FOLLOWS_SLOTS = 64


class Plan(Struct, frozen=True):
    """The number of missed and of outstanding commands, and the duration of each steady-state measurement."""

    command_count: int = 1_000_000
    outstanding: int = 100
    value_bytes: int = 64
    steady_seconds: float = 10.0


class Outcome(Struct, frozen=True):
    """The test conditions and results, in seconds, commands per second and megabytes of resident memory."""

    conditions: dict[str, str]
    # The time until it read and verified its store and subscribed, and the time from then until it caught up.
    start_seconds: float
    catch_up_seconds: float
    behind_slots: int
    with_all: float
    without_it: float
    while_catching_up: float
    after: float
    # The restarted node's memory before, at its peak and after, and the leader's memory before and after.
    node_megabytes: tuple[float, float, float]
    leader_megabytes: tuple[float, float]


class Load:
    """A client that keeps a fixed number of puts outstanding."""

    def __init__(self, url: str, plan: Plan) -> None:
        self.done_count = 0
        self._plan = plan
        self._client = Client(open_transport(url), CLUSTER)
        self._free_slots = threading.Semaphore(plan.outstanding)
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def __enter__(self) -> "Load":
        self._thread.start()
        return self

    def __exit__(self, *error: object) -> None:
        self._stop.set()
        self._thread.join()
        self._client.close()

    def rate(self, seconds: float) -> float:
        """Measure the commands per second over the next `seconds`."""
        begun_at, count = time.monotonic(), self.done_count
        time.sleep(seconds)
        return (self.done_count - count) / (time.monotonic() - begun_at)

    def _run(self) -> None:
        value = b"x" * self._plan.value_bytes
        number = 0
        while not self._stop.is_set():
            self._free_slots.acquire()
            number += 1
            put = Put(f"key-{number % _KEY_COUNT:06}", value)
            self._client.kv.submit(put, timeout=_DEADLINE_SECONDS).add_done_callback(self._done)

    def _done(self, future: "Future[Any]") -> None:
        self._free_slots.release()
        self.done_count += future.exception() is None


class Stage(Struct):
    """The cluster under test, with its client and load."""

    nodes: Cluster
    client: Client
    load: Load
    report_progress: Callable[[str], None]

    def slots(self) -> dict[str, int]:
        """Return the slot count of each node."""
        return {
            report["node"]: report["slots"]
            for report in self.client.status(timeout=0.3)
            if report["kind"] == "proposer"
        }


def run_catch_up(plan: Plan, report_progress: Callable[[str], None], data_directory: Path | None = None) -> Outcome:
    """Start a cluster, kill and restart a node under load, and shut down."""
    directory = Path(tempfile.mkdtemp(prefix="redpaxos-catch-up-", dir=data_directory))
    conditions = gather(directory) | {
        "away for": f"{plan.command_count:,} commands, {plan.outstanding} outstanding, "
        f"values of {plan.value_bytes} bytes"
    }
    try:
        with running_cluster(directory) as (nodes, client), Load(nodes.url, plan) as load:
            return _measure(plan, Stage(nodes, client, load, report_progress), conditions)
    finally:
        shutil.rmtree(directory, ignore_errors=True)


def _measure(plan: Plan, stage: Stage, conditions: dict[str, str]) -> Outcome:
    load, megabytes = stage.load, stage.nodes.resident_megabytes
    stage.report_progress("all three nodes")
    wait_until(
        lambda: load.done_count > 0 and len(stage.slots()) == len(MEMBERS),
        "a steady load on all nodes",
        _DEADLINE_SECONDS,
        _POLL_SECONDS,
    )
    with_all = load.rate(plan.steady_seconds)
    leader = next(report["leader"] for report in stage.client.status() if report.get("leader"))
    away = next(name for name in MEMBERS if name != leader)
    before = megabytes(away)
    _miss(plan.command_count, stage, away)
    without_it = load.rate(plan.steady_seconds)
    leader_before = megabytes(leader)
    begun_at, count = time.monotonic(), load.done_count
    received_at, behind_slots = _rejoin(stage, away, leader)
    ended_at = time.monotonic()
    while_catching_up = (load.done_count - count) / (ended_at - begun_at)
    after = load.rate(plan.steady_seconds)
    conditions["load average after"] = load_average()
    return Outcome(
        conditions,
        received_at - begun_at,
        ended_at - received_at,
        behind_slots,
        with_all,
        without_it,
        while_catching_up,
        after,
        (before, megabytes(away, peak=True), megabytes(away)),
        (leader_before, megabytes(leader)),
    )


def _miss(command_count: int, stage: Stage, away: str) -> None:
    """Keep a node down for `command_count` commands."""
    stage.nodes.kill(away)
    wanted = stage.load.done_count + command_count
    while (left := wanted - stage.load.done_count) > 0:
        stage.report_progress(f"{away} is away: {left:,} commands to go")
        time.sleep(_POLL_SECONDS)


def _rejoin(stage: Stage, away: str, leader: str) -> tuple[float, int]:
    """Restart the node and wait until it catches up. Return when it first responded, and its lag in slots then."""
    stage.nodes.start(away)
    received: list[tuple[float, int]] = []

    def follows() -> bool:
        slots = stage.slots()
        if away not in slots or leader not in slots:
            return False
        behind_slots = slots[leader] - slots[away]
        received.append((time.monotonic(), behind_slots))
        stage.report_progress(f"{away} is back, {behind_slots:,} slots behind")
        return behind_slots <= _FOLLOWS_SLOTS

    wait_until(follows, f"{away} to follow", _DEADLINE_SECONDS, _POLL_SECONDS)
    return received[0]


def print_catch_up(outcome: Outcome, console: Console) -> None:
    """Print the test conditions and the results."""
    for name, value in outcome.conditions.items():
        console.print(f"{name:>26}  {value}", highlight=False)
    before, most, after = outcome.node_megabytes
    console.print(
        f"\n{outcome.behind_slots:,} slots behind, it followed {outcome.start_seconds:.1f} s (to start) and "
        f"{outcome.catch_up_seconds:.1f} s (to catch up) after it was started\n"
        f"commands a second: {outcome.with_all:,.0f} with all nodes, {outcome.without_it:,.0f} without it, "
        f"{outcome.while_catching_up:,.0f} while it came back, {outcome.after:,.0f} after\n"
        f"resident memory in MB: {before:.0f} before it went, {most:.0f} at the most, {after:.0f} after; the leader "
        f"{outcome.leader_megabytes[0]:.0f} before, {outcome.leader_megabytes[1]:.0f} after",
        highlight=False,
    )
