"""`python -m benchmarks classes`: measures the cost of a call to a replicated class, by the size of its state.

Each size and checkout gets three node processes with disk storage, and one program that calls them through the proxy of
that checkout. The cases alternate in each round, so that noise on the machine affects all of them.
"""

import json
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from statistics import median

from msgspec import Struct
from rich.console import Console
from rich.table import Table

from benchmarks.conditions import gather, load_average
from benchmarks.systems.checkout import Checkout
from benchmarks.systems.processes import Child, cpu_seconds_of
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.servers import RedisServer

_LOAD_DIRECTORY = Path(__file__).parent / "load"
_READY_SECONDS = 60.0


class Case(Struct, frozen=True):
    """A case in which `caller_count` callers each "change" or "read" one of `row_count` rows."""

    kind: str
    row_count: int
    caller_count: int = 1


class Plan(Struct, frozen=True):
    """What to measure, how often, and for how many seconds in each round."""

    round_count: int = 3
    seconds: float = 1.0
    cases: tuple[Case, ...] = (
        Case("change", 100),
        Case("change", 120_000),
        Case("read", 100),
        Case("read", 120_000),
        Case("change", 10_000, caller_count=16),
    )


class Round(Struct, frozen=True):
    """The results of one round of a case. The CPU time is per call, summed over all nodes."""

    calls_per_second: float
    median_seconds: float
    longest_seconds: float
    cpu_seconds: float


class Outcome(Struct, frozen=True):
    """The conditions, and the rounds of each case by the name of the checkout."""

    conditions: dict[str, str]
    cases: list[tuple[Case, dict[str, list[Round]]]]


class FilledCluster:
    """Nodes with a table, and the program that calls them."""

    def __init__(self, nodes: Cluster, load: Child) -> None:
        self._nodes = nodes
        self._load = load
        # The first line signals that the table is filled.
        self._read_line()

    def measure(self, case: Case, seconds: float) -> Round:
        """Run one round of a case."""
        cpu_before = self._cpu_seconds()
        begin = time.perf_counter()
        assert self._load.process.stdin is not None
        self._load.process.stdin.write(f"{case.kind} {case.caller_count} {seconds}\n".encode())
        self._load.process.stdin.flush()
        durations = json.loads(self._read_line())
        rate = len(durations) / (time.perf_counter() - begin)
        cpu_seconds = (self._cpu_seconds() - cpu_before) / len(durations)
        return Round(rate, median(durations), max(durations), cpu_seconds)

    def _cpu_seconds(self) -> float:
        return sum(cpu_seconds_of(self._nodes.pid(node)) for node in self._nodes.members)

    def _read_line(self) -> bytes:
        assert self._load.process.stdout is not None
        line: bytes = self._load.process.stdout.readline()
        if not line:
            raise self._load.fail("it ended")
        return line


@contextmanager
def _filled_cluster(checkout: Checkout, row_count: int, directory: Path) -> Iterator[FilledCluster]:
    """Run a server, three nodes and a load with the code of a checkout, and fill the table."""
    prefix = (*checkout.prefix, f"PYTHONPATH={_LOAD_DIRECTORY}")
    with RedisServer() as server, Cluster(server, directory, inside=lambda _: prefix, forks=False) as nodes:
        nodes.python = checkout.python
        nodes.start(options=("--machines", "table=class_load:Table"))
        with nodes.client() as client:
            eventually(lambda: client.propose("first", id="first"), _READY_SECONDS)
        command = [*prefix, checkout.python, "-m", "class_load", nodes.url, nodes.name, str(row_count)]
        with closing(Child(command, directory / "load.log", talks=True)) as load:
            yield FilledCluster(nodes, load)


def run_classes(
    plan: Plan,
    checkouts: Mapping[str, Checkout],
    report_progress: Callable[[str], None],
    data_directory: Path | None = None,
) -> Outcome:
    """Start the clusters, measure each case on each checkout, and shut down."""
    rounds: dict[Case, dict[str, list[Round]]] = {case: {name: [] for name in checkouts} for case in plan.cases}
    with ExitStack() as stack:
        temporary = tempfile.TemporaryDirectory(prefix="redpaxos-classes-", dir=data_directory)
        directory = Path(stack.enter_context(temporary)).absolute()
        conditions = gather(directory) | {"rounds": f"{plan.round_count} of {plan.seconds} s a case; medians"}
        clusters = {}
        for row_count in sorted({case.row_count for case in plan.cases}):
            for name, checkout in checkouts.items():
                report_progress(f"filling {row_count:,} rows: {name}")
                starting = _filled_cluster(checkout, row_count, directory / f"{name}-{row_count}")
                clusters[name, row_count] = stack.enter_context(starting)
        for number in range(plan.round_count):
            report_progress(f"round {number + 1} of {plan.round_count}")
            order = [(name, case) for name in checkouts for case in plan.cases]
            # Nodes keep working briefly after a load, so vary the order of the cases.
            for name, case in reversed(order) if number % 2 else order:
                rounds[case][name].append(clusters[name, case.row_count].measure(case, plan.seconds))
        conditions["load average after"] = load_average()
    return Outcome(conditions, list(rounds.items()))


def print_classes(outcome: Outcome, console: Console) -> None:
    """Print the conditions, and a line for each case and checkout."""
    for name, value in outcome.conditions.items():
        console.print(f"{name:>26}  {value}", highlight=False)
    table = Table("one row", title="A replicated class", box=None)
    for heading in ("of rows", "callers", "code", "calls/s", "in the rounds", "median ms", "longest ms", "CPU ms"):
        table.add_column(heading, justify="right")
    for case, by_checkout in outcome.cases:
        for name, rounds in by_checkout.items():
            table.add_row(case.kind, f"{case.row_count:,}", str(case.caller_count), name, *_figures(rounds))
    console.print(table)
    console.print("CPU ms: what all three nodes together take for one call", highlight=False)


def _figures(rounds: list[Round]) -> list[str]:
    rates = [one.calls_per_second for one in rounds]
    return [
        f"{median(rates):,.0f}",
        f"{min(rates):,.0f} to {max(rates):,.0f}",
        f"{1000 * median(one.median_seconds for one in rounds):.2f}",
        f"{1000 * max(one.longest_seconds for one in rounds):.0f}",
        f"{1000 * median(one.cpu_seconds for one in rounds):.2f}",
    ]
