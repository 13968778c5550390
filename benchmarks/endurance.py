"""Runs puts continuously for minutes, to check that the throughput is stable."""

import tempfile
from collections.abc import Sequence
from itertools import pairwise
from pathlib import Path
from statistics import median

from benchmarks.measuring import MARK_SECONDS, Job
from benchmarks.report import markdown
from benchmarks.rounds import opened
from benchmarks.systems.redpaxos_cluster import RedpaxosCluster

_MARKS_A_MINUTE = 60 // MARK_SECONDS


def run_endurance(minutes: int, outstanding: int, data_directory: Path | None) -> list[float]:
    """Return the rate in each ten-second interval.

    The run is a single job, because a pause would let a lagging cluster recover.
    """
    with tempfile.TemporaryDirectory(prefix="redpaxos-endurance-", dir=data_directory) as directory:
        cluster = RedpaxosCluster(Path(directory) / "nodes", client_count=1)
        with opened([cluster]):
            (load,) = cluster.loads()
            load.begin(Job("put", outstanding, 60.0 * minutes, prefix="key"))
            marks = load.finish(70.0 * minutes + 20.0).marks
    return [(later - earlier) / MARK_SECONDS for earlier, later in pairwise(marks)]


def has_collapsed(rates: Sequence[float]) -> bool:
    """Return whether a rate is at most half the median.

    The first minute's median counts too, since a long collapse lowers the overall median.
    """
    return min(rates) <= max(median(rates), median(rates[:_MARKS_A_MINUTE])) / 2


def describe_endurance(rates: Sequence[float]) -> str:
    """Return the rates minute by minute, and the verdict."""
    cells = [f"{rate:,.0f}" for rate in rates]
    rows = [
        [str(number), *cells[at : at + _MARKS_A_MINUTE]]
        for number, at in enumerate(range(0, len(cells), _MARKS_A_MINUTE), 1)
    ]
    each = markdown(["minute", *(f"to {second} s" for second in range(MARK_SECONDS, 61, MARK_SECONDS))], rows)
    figures = [f"{figure:,.0f}" for figure in (median(rates), min(rates), max(rates))]
    verdict = markdown(
        ["median, a second", "lowest", "highest", "collapsed"], [[*figures, "yes" if has_collapsed(rates) else "no"]]
    )
    return f"{each}\n\n{verdict}"
