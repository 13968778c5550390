"""Compare one shared gateway connection with many, and a lock with a baseline: `python -m benchmarks connections`.

Each version has its own nodes, Redis and gateway. The two sides of a row alternate, and each ratio is taken within a
round. The load runs in this process.
"""

import asyncio
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from statistics import median, quantiles

from msgspec import Struct

from benchmarks.conditions import gather
from benchmarks.load.gateway_load import library_lock, lock_rate, native_lock
from benchmarks.report import markdown
from benchmarks.rounds import opened
from benchmarks.systems.checkout import THIS_CHECKOUT, Checkout
from benchmarks.systems.redpaxos_cluster import CLUSTER, RedpaxosCluster
from tests.gateway.gateways import ProcessGateway

_CYCLES = {"`SET NX` and a script": library_lock, "`LOCK` and `UNLOCK`": native_lock}
_TASK_COUNT = 100
# The nodes keep working for a moment after a load.
_PAUSE_SECONDS = 0.05


class Row(Struct, frozen=True):
    """The per-round rates of the two compared setups."""

    comparison: str
    commands: str
    rates: tuple[list[float], list[float]]


class Outcome(Struct, frozen=True):
    """The results of a run."""

    conditions: dict[str, str]
    rows: list[Row] = []


def run_connections(
    baseline: Checkout,
    round_count: int,
    seconds: float,
    report_progress: Callable[[str], None],
    data_directory: Path | None,
) -> Outcome:
    """Start both versions, and measure them. `report_progress` receives progress messages."""

    def compare(label: str, *sides: tuple[int, int, int]) -> Iterator[Row]:
        """Compare setups, each given as a TCP port, a task count and a connection count."""
        for commands, cycle in _CYCLES.items():
            report_progress(f"{label}, {commands}")
            row = Row(label, commands, ([], []))
            for number in range(round_count + 1):
                for side in (0, 1) if number % 2 else (1, 0):
                    port, task_count, connection_count = sides[side]
                    time.sleep(_PAUSE_SECONDS)
                    rate = asyncio.run(lock_rate(port, cycle, task_count, connection_count, seconds))
                    if number:  # Round 0 is a warm-up.
                        row.rates[side].append(rate)
            yield row

    with tempfile.TemporaryDirectory(prefix="redpaxos-bench-", dir=data_directory) as temporary:
        directory = Path(temporary)
        outcome = Outcome(gather(directory) | {"rounds": f"{round_count} of {seconds} s a case"})
        with _gateway(THIS_CHECKOUT, directory / "ours") as ours:
            # Measure single locks first, while both clusters have the same history.
            with _gateway(baseline, directory / "old") as old:
                outcome.rows.extend(compare("a lone lock ÷ baseline", (ours, 1, 1), (old, 1, 1)))
            label = f"{_TASK_COUNT} tasks: one connection ÷ {_TASK_COUNT}"
            outcome.rows.extend(compare(label, (ours, _TASK_COUNT, 1), (ours, _TASK_COUNT, _TASK_COUNT)))
        return outcome


@contextmanager
def _gateway(checkout: Checkout, directory: Path) -> Iterator[int]:
    """Run a cluster and a gateway of this checkout, and yield the gateway's TCP port."""
    cluster = RedpaxosCluster(directory, checkout=checkout, client_count=0)
    program = (*checkout.prefix, checkout.python, "-m", "redpaxos", "gateway")
    with opened([cluster]), ProcessGateway(cluster.url, CLUSTER, program=program) as gateway:
        yield gateway.number


def connections_table(outcome: Outcome) -> str:
    """Return the results as a Markdown table."""
    lines = []
    for row in outcome.rows:
        ratios = [first / second for first, second in zip(*row.rates, strict=True)]
        lower, middle, upper = quantiles(ratios, method="inclusive")
        rates = " ÷ ".join(f"{median(side):,.0f}" for side in row.rates)
        lines.append([row.comparison, row.commands, rates, f"{middle:.2f}", f"{lower:.2f} to {upper:.2f}"])
    return markdown(["comparison", "commands", "locks/s", "median ratio", "interquartile range"], lines)
