"""The plot of a comparison: writes a second of the durable, replicated systems, by what is outstanding."""

import math
from pathlib import Path

from benchmarks.plots import bars
from benchmarks.report import Run

_DRAWN = ("redpaxos", "etcd", "ZooKeeper")


def draw(run: Run, directory: Path) -> Path:
    """Write the picture, and return its path."""
    rates = {
        (name, job.outstanding): result.summary.per_second
        for result in run.results
        for name in _DRAWN
        if result.case.system.startswith(name) and not result.case.system.endswith(("signed", "TCP"))
        if ((job := result.case.job).load, job.value_bytes, job.style) == ("put", 64, "each")
    }
    counts = sorted({count for _, count in rates})
    series = {name: [rates.get((name, count), math.nan) for count in counts] for name, _ in rates}
    path = directory / "speed.svg"
    path.write_text(
        bars("Writes a second: 64 bytes, three nodes", [f"{count:,} outstanding" for count in counts], series), encoding="utf-8"
    )
    return path
