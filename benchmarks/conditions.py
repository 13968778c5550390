"""Checks and records the conditions of a run, which are needed to interpret its results."""

import os
import platform
import shutil
import subprocess
import sys
from datetime import UTC, datetime
from importlib.metadata import PackageNotFoundError, version
from importlib.util import find_spec
from pathlib import Path

import click

PEER_PROGRAMS = Path(__file__).parent / "peers" / "build"
_PACKAGES = ("redpaxos", "pykka", "redis", "hiredis", "msgspec", "zlib-ng", "fakeredis")


def gather(data_directory: Path) -> dict[str, str]:
    """Return the conditions that are known before the run."""
    packages = {f"{name} version": found for name in _PACKAGES if (found := _version(name))}
    conditions = {
        "when": datetime.now(UTC).isoformat(timespec="seconds"),
        "commit": _commit(),
        "cpu": _cpu_model(),
        "cores": str(len(os.sched_getaffinity(0))),
        "kernel": platform.release(),
        "memory": f"{os.sysconf('SC_PAGE_SIZE') * os.sysconf('SC_PHYS_PAGES') / 2**30:.1f} GiB",
        "file system of the data": _file_system(data_directory),
        "load average before": load_average(),
        # Includes the build, since Python without profile-guided optimisation is a fifth slower.
        "python": sys.version,
        **packages,
    }
    if _file_system(data_directory) in ("tmpfs", "ramfs"):
        conditions["WARNING"] = "the data is in memory, so a sync costs nothing: set TMPDIR to a directory on a disk"
    return conditions


def note(name: str, value: str) -> None:
    """Print a condition to standard error."""
    click.echo(f"{name:>26}  {value}", err=True)


def require_modules(*names: str) -> None:
    """Stop unless these modules of peers can be imported."""
    _require([name for name in names if find_spec(name) is None])


def require_programs(*names: str | Path) -> None:
    """Stop unless these programs of peers can be run."""
    _require([str(name) for name in names if shutil.which(name) is None])


def _require(missing: list[str]) -> None:
    if missing:
        raise click.ClickException(f"not installed: {', '.join(missing)}; run benchmarks/peers/install.sh")


def load_average() -> str:
    """Return the 1-minute and 5-minute load averages.

    On an idle machine they are nearly 0 before the run, and reflect only the systems under test afterwards.
    """
    one, five, _ = os.getloadavg()
    return f"{one:.2f} {five:.2f}"


def _version(package: str) -> str:
    try:
        return version(package)
    except PackageNotFoundError:
        return ""


def _commit() -> str:
    found = _output("git", "-C", str(Path(__file__).parent), "rev-parse", "--short", "HEAD")
    changed = _output("git", "-C", str(Path(__file__).parent), "status", "--porcelain", "--untracked-files=no")
    return found + (" with changes" if changed else "")


def _cpu_model() -> str:
    for line in Path("/proc/cpuinfo").read_text().splitlines():
        if line.startswith("model name"):
            return line.partition(":")[2].strip()
    return platform.machine()


def _file_system(directory: Path) -> str:
    return _output("stat", "--file-system", "--format=%T", str(directory))


def _output(*command: str) -> str:
    try:
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()
    except OSError, subprocess.CalledProcessError:
        return ""
