"""Measure the memory of each system with its worker, and what it uses while no order arrives."""

import time
from collections.abc import Iterator
from contextlib import ExitStack
from operator import sub
from pathlib import Path
from typing import NamedTuple

import redis

from benchmarks.conditions import require_modules
from benchmarks.jobs import systems
from benchmarks.jobs.orders import orders_of
from benchmarks.jobs.systems import JobSystem, OpenSystem
from benchmarks.report import markdown, rounded
from benchmarks.systems.processes import cpu_seconds_of
from tests.helpers.processes import family_of

_OURS = (systems.actors_system, systems.nodes_system)
_SYSTEMS = (*_OURS, systems.streams_system, systems.jetstream_system)
_SMALL_COUNT = 1000
_BURST_COUNT = 10_000
_SETTLE_SECONDS = 1.2
# Actors and nodes query each other during their first 30 s, and afterwards check themselves every 5 s.
_WARM_UP_SECONDS = 31.0
_IDLE_SECONDS = 10.0
_MONTH_SECONDS = 30 * 24 * 60 * 60


class _Usage(NamedTuple):
    """What a system has used. Only redpaxos has the counts of its Redis."""

    cpu_seconds: float
    command_count: int = 0
    network_bytes: int = 0


def compare_footprints(order_count: int) -> Iterator[str]:
    """Yield the manual's tables of memory and idle CPU, and of idle traffic."""
    require_modules("nats")
    log_counts = (min(_SMALL_COUNT, order_count), order_count)
    idle = _idle_usage()
    rows = [
        [name, *_memory(open_system, log_counts), f"{usage.cpu_seconds / _IDLE_SECONDS:.1%} of a core"]
        for open_system, (name, usage) in zip(_SYSTEMS, idle.items(), strict=True)
    ]
    yield markdown(["servers + worker", *(f"{count:,} orders" for count in log_counts), "idle CPU"], rows)
    rows = [
        [
            name,
            rounded(usage.command_count / _IDLE_SECONDS),
            rounded(usage.network_bytes / _IDLE_SECONDS * _MONTH_SECONDS / 1e9),
        ]
        for name, usage in idle.items()
        if usage.command_count
    ]
    yield markdown(["idle, with one worker", "Redis commands/s", "GB a month"], rows)


def _memory(open_system: OpenSystem, log_counts: tuple[int, ...]) -> Iterator[str]:
    """Yield a cell for each size of the log. The system runs alone, so that it shares no page with another."""
    with systems.running(open_system) as system, orders_of(system, _BURST_COUNT) as orders, orders.worker() as worker:
        for log_count in log_counts:
            while missing_count := log_count - orders.handled_count:
                orders.handle(min(missing_count, _BURST_COUNT), worker)
            time.sleep(_SETTLE_SECONDS)
            yield f"{_mebibytes(system.pids):.0f} + {_mebibytes(family_of(worker.pid)):.0f} MiB"


def _mebibytes(pids: list[int]) -> float:
    """Return the proportional memory, which divides each shared page among its processes."""
    fields = [Path(f"/proc/{pid}/smaps_rollup").read_text().split() for pid in pids]
    return sum(int(each[each.index("Pss:") + 1]) for each in fields) / 1024


def _idle_usage() -> dict[str, _Usage]:
    """Return what each system uses in the idle period. They run together, so that they share the warm-up."""
    with ExitStack() as stack:
        started = []
        for open_system in _SYSTEMS:
            system = stack.enter_context(systems.running(open_system))
            orders = stack.enter_context(orders_of(system, _SMALL_COUNT))
            worker = stack.enter_context(orders.worker())
            orders.handle(_SMALL_COUNT, worker)
            server = stack.enter_context(redis.Redis.from_url(system.url)) if open_system in _OURS else None
            started.append((system, worker.pid, server))
        time.sleep(_WARM_UP_SECONDS)
        before = [_usage(*each) for each in started]
        time.sleep(_IDLE_SECONDS)
        after = [_usage(*each) for each in started]
    return {
        system.name: _Usage(*map(sub, late, early, strict=True))
        for (system, _, _), late, early in zip(started, after, before, strict=True)
    }


def _usage(system: JobSystem, worker_pid: int, server: redis.Redis | None) -> _Usage:
    cpu_seconds = sum(map(cpu_seconds_of, [*system.pids, *family_of(worker_pid)]))
    if server is None:
        return _Usage(cpu_seconds)
    stats = server.info("stats")
    network_bytes = stats["total_net_input_bytes"] + stats["total_net_output_bytes"]
    return _Usage(cpu_seconds, stats["total_commands_processed"], network_bytes)
