"""Measure what workload.py costs with a package, and compare two measurements."""

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.compatibility.previous.release import HERE, CompatibilityError
from tests.helpers.servers import RedisServer

Costs = dict[str, float]

# Sizes vary with drawn ids and with the moments of snapshots. Counts must not rise at all.
BYTES_TOLERANCE = 0.05
# A comparison cannot notice a fault that the previous release has too. So these costs are also limited to a share of
# another cost of the same run. About 0.39 of the files remains after the trim.
SHARES = {
    "quota bytes after producers too": (1.0, "quota bytes of keys and a queue"),
    "disk bytes after a trim": (0.6, "disk bytes before a trim"),
}


def measure(parent: Path) -> Costs:
    """Run the workload, and its nodes, with the package in this directory."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("REDPAXOS_")}
    environment["PYTHONPATH"] = str(parent)
    with RedisServer() as server, tempfile.TemporaryDirectory(prefix="costs-") as directory:
        command = [sys.executable, HERE / "workload.py", parent, server.unix_url]
        run = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, check=False)
    if run.returncode:
        raise CompatibilityError(f"the workload failed with the package in {parent}:\n{run.stderr}")
    return json.loads(run.stdout)


def risen(before: Costs, now: Costs) -> list[str]:
    """Return the names of the costs that have risen, or that exceed their share of another cost."""
    limits = {name: cost * (1 + BYTES_TOLERANCE) if "bytes" in name else cost for name, cost in before.items()}
    for name in limits.keys() & SHARES.keys():
        share, other = SHARES[name]
        limits[name] = min(limits[name], share * now[other])
    return [name for name, limit in limits.items() if now[name] > limit]


def table(version: str, before: Costs, now: Costs) -> str:
    marks = dict.fromkeys(risen(before, now), "  RISEN")
    rows = [f"{name:40}{before[name]:12,}{now[name]:12,}{marks.get(name, '')}" for name in before]
    return "\n".join([f"{'cost':40}{version:>12}{'now':>12}", *rows])
