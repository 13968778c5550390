"""Reports the results of a run as tables and as JSON."""

import math
from collections.abc import Mapping, Sequence
from pathlib import Path
from statistics import median

import msgspec
from msgspec import Struct
from rich.console import Console
from rich.table import Table

from benchmarks.floor import HOP_COUNT, Floor
from benchmarks.rounds import Result

PAIR = ("redpaxos, TCP, one server", "redpaxos, TCP, two servers")
_LOADS = {"log": "log", "put": "puts", "decree": "decrees"}
_STYLES = {"each": "messages"}
_LEGEND = """
log: commands appended to one log. puts: keys written, in a session.
decrees: named things decided once; three clients compete for the same names.
client: threads that call redpaxos.Client; messages: each command a message of its own; together: what waits in one
message.
3 × 10: three client processes with 10 outstanding each. load CPU: the busiest load process's share of a core; near 100
% it is the limit, but for the systems in one process, where it is everything. CPU µs each: of nodes and server for one
command. sent again: commands, in all rounds, that no answer came for within a second or that were answered with "not
now". spread: highest less lowest rate of the rounds, by their median."""


class Run(Struct, frozen=True):
    """The results of a run."""

    conditions: dict[str, str]
    # Each system's description of itself.
    systems: dict[str, dict[str, str]]
    # The latency floor of each system that has one.
    floors: dict[str, Floor]
    results: list[Result]


def write_json(run: Run, path: Path) -> None:
    """Write the whole run as JSON, including every round."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(msgspec.json.format(msgspec.json.encode(run), indent=1) + b"\n")


def print_run(run: Run, console: Console) -> None:
    """Print the test conditions, the latency floors, and a table for each system."""
    console.print()
    for name, value in run.conditions.items():
        console.print(f"{name:>26}  {value}", highlight=False)
    for system in dict.fromkeys(result.case.system for result in run.results):
        about = ", ".join(run.systems.get(system, {}).values())
        console.print()
        console.print(
            _table(
                f"{system}  ({about})",
                [each for each in run.results if each.case.system == system],
                run.floors.get(system),
            )
        )
        if (floor := run.floors.get(system)) is not None:
            console.print(describe_floor(floor), highlight=False)
    for one, two in zip(
        *([each for each in run.results if each.case.system == system] for system in PAIR), strict=True
    ):
        console.print(describe_pair(one, two), highlight=False)
    console.print(_LEGEND, highlight=False)


def describe_pair(one: Result, two: Result) -> str:
    """Describe the cost of the second server, using the ratio within each round."""
    costs = [[sum(each.cpu_seconds["nodes"]) / max(each.total, 1) for each in result.rounds] for result in (one, two)]
    ratios = [second / first for first, second in zip(*costs, strict=True) if first] or [math.nan]
    found = f"{median(ratios):.2f} times the nodes' CPU for a put (rounds from {min(ratios):.2f} to {max(ratios):.2f})"
    return f"two servers against one, {one.case.job.outstanding:,} outstanding: {found}"


def describe_floor(floor: Floor) -> str:
    """Describe the latency floor in one line."""
    return (
        f"floor: a hop {floor.hop * 1e6:.0f} µs, a sync {floor.sync * 1e6:.0f} "
        f"µs ({floor.sync_together * 1e6:.0f} µs while two others "
        f"sync), so {HOP_COUNT} hops and a sync {floor.command * 1e6:.0f} µs"
    )


def _table(title: str, results: Sequence[Result], floor: Floor | None) -> Table:
    table = Table(title=title, title_justify="left", show_edge=False, pad_edge=False)
    for heading in ("what", "sent as"):
        table.add_column(heading, no_wrap=True)
    for heading in (
        "outstanding",
        "p50 ms",
        "p99 ms",
        *(["p50 / floor"] if floor else []),
        "per s",
        "spread",
        "load CPU",
        "CPU µs each",
        "sent again",
    ):
        table.add_column(heading, justify="right", no_wrap=True)
    for result in results:
        table.add_row(*_row(result, floor))
    return table


def _row(result: Result, floor: Floor | None) -> list[str]:
    job, summary = result.case.job, result.summary
    what = _LOADS.get(job.load, job.load) + ("" if job.value_bytes == 64 else f", {job.value_bytes} bytes")
    outstanding = f"{job.outstanding}" if result.case.clients == 1 else f"{result.case.clients} × {job.outstanding}"
    is_single = job.outstanding == 1 and result.case.clients == 1
    return [
        what,
        _STYLES.get(job.style, job.style),
        outstanding,
        milliseconds(summary.p50),
        milliseconds(summary.p99),
        *([f"{summary.p50 / floor.command:.1f}" if is_single else ""] if floor else []),
        f"{summary.per_second:,.0f}",
        f"{summary.spread:.0%}" if not math.isnan(summary.spread) else "",
        f"{summary.load_cpu:.0%}",
        _cpu(summary.cpu_micros_per_command),
        f"{summary.repeated}" if summary.repeated else "",
    ]


def _cpu(by_kind: Mapping[str, float]) -> str:
    return " + ".join(f"{kind} {micros:.0f}" for kind, micros in by_kind.items())


def markdown(headings: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """Return a Markdown table in the manual's format."""
    head, *body = (f"| {' | '.join(cells)} |" for cells in (headings, *rows))
    return "\n".join([head, "|---" * len(headings) + "|", *body])


def milliseconds(seconds: float) -> str:
    """Format a duration in milliseconds, with only its significant digits."""
    return "–" if math.isinf(seconds) else f"{seconds * 1e3:.3g}" if seconds < 1 else f"{seconds * 1e3:.0f}"


def rounded(figure: float) -> str:
    """Return a figure with two significant digits."""
    short = float(f"{figure:.2g}")
    return f"{short:,.0f}" if short >= 10 else f"{short:#.2g}"


def ratio(numerators: Sequence[float], denominators: Sequence[float]) -> str:
    """Return the median and the range of the rounds' ratios."""
    ratios = [above / below if below else math.inf for above, below in zip(numerators, denominators, strict=True)]
    return f"{rounded(median(ratios))} ({rounded(min(ratios))} to {rounded(max(ratios))})"


def short_version(version: str) -> str:
    """Return the major and minor parts of a version."""
    return ".".join(version.split(".")[:2])
