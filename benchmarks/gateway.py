"""Measures the cost of a lock through the gateway: `python -m benchmarks gateway`.

Three nodes, Redis and one gateway run as processes. The caller is this process, with redis-py's unmodified lock.

1. An uncontended lock, compared with `cluster.lock()`. They alternate, and each ratio is taken within a round.
2. A holder renews its lock while 100 threads of another process poll it.
3. The gateway's memory, without and with 1,000 idle connections.
"""

import multiprocessing
import os
import resource
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path
from statistics import median, quantiles
from typing import Any

import redis
from msgspec import Struct
from redis.exceptions import LockNotOwnedError

import redpaxos
from benchmarks.conditions import gather
from benchmarks.report import markdown, milliseconds
from benchmarks.rounds import opened
from benchmarks.systems.processes import cpu_seconds_of
from benchmarks.systems.redpaxos_cluster import CLUSTER, RedpaxosCluster
from redpaxos.cli.child_process import die_with
from tests.gateway.gateways import ProcessGateway

NATIVE = "`cluster.lock()`"
THROUGH_GATEWAY = "redis-py's lock through the gateway"
_KINDS = ("caller", "gateway", "embedded Redis", "nodes", "redis")
_WAITER_COUNT = 100
_POLL_PAUSES_SECONDS = (0.1, 0.0)
"""The poll intervals: redis-py's default, and no pause at all."""
_HELD = "held"
_LOCK_SECONDS = 1.0
_RENEW_SECONDS = 0.1
_IDLE_COUNT = 1000


class Plan(Struct, frozen=True):
    """The duration of each measurement."""

    round_count: int = 40
    round_seconds: float = 0.4
    polling_seconds: float = 8.0


class Round(Struct, frozen=True):
    """The results of one round with an uncontended lock."""

    per_second: float
    p50: float
    # The CPU time per acquire and release, by kind of process.
    cpu_seconds: dict[str, float]

    @property
    def all_cpu_seconds(self) -> float:
        """The total CPU time of all processes."""
        return sum(self.cpu_seconds.values())


class Polling(Struct, frozen=True):
    """The results for a lock holder while other clients polled its lock."""

    pause_seconds: float
    polls_per_second: float
    # For each renewal, the time from when it was due until its reply.
    delays_seconds: list[float]
    has_kept_lock: bool


class Outcome(Struct, frozen=True):
    """The results of a run."""

    conditions: dict[str, str]
    rounds: dict[str, list[Round]]
    pollings: list[Polling]
    # The memory of the gateway and its embedded Redis, by the number of idle connections.
    resident_bytes: dict[int, int]


def run_gateway(plan: Plan, report_progress: Callable[[str], None], data_directory: Path | None = None) -> Outcome:
    """Start the processes, and run the benchmark. `report_progress` receives progress messages."""
    with ExitStack() as stack:
        directory = Path(
            stack.enter_context(tempfile.TemporaryDirectory(prefix="redpaxos-gateway-", dir=data_directory))
        )
        conditions = gather(directory)
        system = RedpaxosCluster(directory / "nodes", client_count=0)
        stack.enter_context(opened([system]))
        gateway = stack.enter_context(ProcessGateway(system.url, CLUSTER))
        cluster = stack.enter_context(redpaxos.connect(system.url, cluster=CLUSTER))
        server = stack.enter_context(redis.Redis("127.0.0.1", gateway.number))

        common = {"caller": [os.getpid()], **system.processes()}
        of_gateway = {"gateway": [gateway.process.pid], "embedded Redis": [gateway.calculator_pid()]}
        cases = {
            NATIVE: (cluster.lock("free"), common),
            THROUGH_GATEWAY: (server.lock("free", timeout=10), common | of_gateway),
        }
        rounds = _run_rounds(plan, cases, report_progress)
        report_progress("waiters poll one lock")
        pollings = [_hold(server, gateway.number, pause, plan.polling_seconds) for pause in _POLL_PAUSES_SECONDS]
        report_progress("idle connections")
        return Outcome(conditions | dict(system.about()), rounds, pollings, _measure_connection_memory(gateway))


# ---- a free lock -----------------------------------------------------------------------------------------------------


def _run_rounds(
    plan: Plan, cases: Mapping[str, tuple[Any, Mapping[str, Sequence[int]]]], report_progress: Callable[[str], None]
) -> dict[str, list[Round]]:
    """Measure each case once per round. A case is a lock and the processes that serve it."""
    for lock, processes in cases.values():
        _loop(lock, processes, plan.round_seconds)  # Connects, and loads the script.
    rounds: dict[str, list[Round]] = {name: [] for name in cases}
    for number in range(plan.round_count):
        report_progress(f"a free lock, round {number + 1} of {plan.round_count}")
        # The nodes keep working briefly after a load, so vary the order of the cases.
        for name in sorted(cases, reverse=bool(number % 2)):
            rounds[name].append(_loop(*cases[name], plan.round_seconds))
    return rounds


def _loop(lock: Any, processes: Mapping[str, Sequence[int]], seconds: float) -> Round:
    """Acquire and release a lock repeatedly."""
    before = _cpu_seconds_by_kind(processes)
    latencies = []
    while sum(latencies) < seconds:
        began = time.perf_counter()
        with lock:
            pass
        latencies.append(time.perf_counter() - began)
    after = _cpu_seconds_by_kind(processes)
    used = {kind: (after[kind] - before[kind]) / len(latencies) for kind in processes}
    return Round(len(latencies) / sum(latencies), median(latencies), used)


def _cpu_seconds_by_kind(processes: Mapping[str, Sequence[int]]) -> dict[str, float]:
    return {kind: sum(map(cpu_seconds_of, ids)) for kind, ids in processes.items()}


# ---- a lock that others poll -----------------------------------------------------------------------------------------


def _hold(server: redis.Redis, number: int, pause_seconds: float, seconds: float) -> Polling:
    """Hold a lock, and renew it while the waiters poll. They have their own process, and so their own GIL."""
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process:
        process.submit(_end_with, os.getpid()).result()
        lock = server.lock(_HELD, timeout=_LOCK_SECONDS)
        lock.acquire()
        waiters = process.submit(_poll_together, number, pause_seconds, seconds)
        delays = []
        try:
            while not waiters.done():
                due = time.perf_counter() + _RENEW_SECONDS
                time.sleep(_RENEW_SECONDS)
                lock.reacquire()
                delays.append(time.perf_counter() - due)
            lock.release()
        except LockNotOwnedError:
            delays.append(time.perf_counter() - due)
            return Polling(pause_seconds, waiters.result(), delays, has_kept_lock=False)
        return Polling(pause_seconds, waiters.result(), delays, has_kept_lock=True)


def _end_with(parent: int) -> None:
    die_with(parent)()


def _poll_together(number: int, pause_seconds: float, seconds: float) -> float:
    """Poll the held lock from all waiters, through the gateway on this TCP port. Return the polls per second."""

    def poll(lock: Any) -> int:
        count = 0
        while time.perf_counter() < began + seconds:
            lock.acquire(blocking=False)
            count += 1
            time.sleep(pause_seconds)
        return count

    with redis.Redis("127.0.0.1", number) as server, ThreadPoolExecutor(_WAITER_COUNT) as threads:
        locks = [server.lock(_HELD, timeout=_LOCK_SECONDS) for _ in range(_WAITER_COUNT)]
        began = time.perf_counter()
        return sum(threads.map(poll, locks)) / (time.perf_counter() - began)


# ---- idle connections ------------------------------------------------------------------------------------------------


def _measure_connection_memory(gateway: ProcessGateway) -> dict[int, int]:
    """Return the memory of the gateway and its embedded Redis, without and with idle connections."""
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    processes = (gateway.process.pid, gateway.calculator_pid())
    found = {0: sum(map(_resident_bytes_of, processes))}
    with ExitStack() as stack:
        for _ in range(_IDLE_COUNT):
            connection = stack.enter_context(closing(gateway.raw()))
            if connection("PING") != b"+PONG\r\n":
                raise RuntimeError("the gateway has refused a connection")
        found[_IDLE_COUNT] = sum(map(_resident_bytes_of, processes))
    return found


def _resident_bytes_of(process: int) -> int:
    _, page_count, *_ = Path(f"/proc/{process}/statm").read_text().split()
    return int(page_count) * resource.getpagesize()


# ---- the tables ------------------------------------------------------------------------------------------------------


def gateway_tables(outcome: Outcome) -> list[str]:
    """Return the tables in the manual's format."""
    free = ["free lock", "a second", "p50, ms", *(f"CPU of {kind}, µs" for kind in (*_KINDS, "all"))]
    polled = ["waiters", "their pause, s", "polls a second", "renewals", "median delay, ms", "worst, ms", "lock kept"]
    memory = [[f"{count:,}", f"{size / 1e6:.0f}"] for count, size in outcome.resident_bytes.items()]
    return [
        markdown(free, [_free_row(name, rounds) for name, rounds in outcome.rounds.items()]),
        markdown(["gateway ÷ `cluster.lock()`", "ratio", "lower quartile", "upper quartile"], _ratio_rows(outcome)),
        markdown(polled, [_polling_row(polling) for polling in outcome.pollings]),
        markdown(["idle connections", "memory of gateway and embedded Redis, MB"], memory),
    ]


def _free_row(name: str, rounds: Sequence[Round]) -> list[str]:
    cpu = [median(each.cpu_seconds.get(kind, 0.0) for each in rounds) for kind in _KINDS]
    cpu.append(median(each.all_cpu_seconds for each in rounds))
    return [
        name,
        f"{median(each.per_second for each in rounds):,.0f}",
        milliseconds(median(each.p50 for each in rounds)),
        *(f"{seconds * 1e6:,.0f}" if seconds else "" for seconds in cpu),
    ]


def _ratio_rows(outcome: Outcome) -> list[list[str]]:
    pairs = list(zip(outcome.rounds[THROUGH_GATEWAY], outcome.rounds[NATIVE], strict=True))
    ratios = {
        "rate": [gateway.per_second / native.per_second for gateway, native in pairs],
        "CPU of all": [gateway.all_cpu_seconds / native.all_cpu_seconds for gateway, native in pairs],
    }
    rows = []
    for name, values in ratios.items():
        lower, middle, upper = quantiles(values, method="inclusive")
        rows.append([name, f"{middle:.2f}", f"{lower:.2f}", f"{upper:.2f}"])
    return rows


def _polling_row(polling: Polling) -> list[str]:
    return [
        f"{_WAITER_COUNT}",
        f"{polling.pause_seconds:g}",
        f"{polling.polls_per_second:,.0f}",
        f"{len(polling.delays_seconds)}",
        milliseconds(median(polling.delays_seconds)),
        milliseconds(max(polling.delays_seconds)),
        "yes" if polling.has_kept_lock else "NO",
    ]
