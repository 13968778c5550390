"""`python -m benchmarks retention`: checks that retention bounds disk usage in every layout.

Real nodes receive small values without ids. A node's size is the peak total size of its files in each half of the run.
The log retained for lagging nodes is configured to be small, so that a short run reaches the steady state in its first
half.
"""

import json
import tempfile
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path

from msgspec import Struct

from benchmarks.conditions import gather
from benchmarks.load.wire import Wire
from redpaxos.client import Client
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.servers import RedisServer

# The first letter of a node's name says which roles it has.
LAYOUTS = {
    "one node": ("n1",),
    "three nodes": ("n1", "n2", "n3"),
    "two nodes and an acceptor": ("n1", "n2", "a1"),
    "a process for each role": ("a1", "a2", "a3", "p1", "l1"),
}
GOAL_RATIO = 1.1
_ROLES = {"n": "acceptor,proposer,learner", "a": "acceptor", "p": "proposer", "l": "learner"}
_CLUSTER = "bench"
_KEPT_BYTES = 1_000_000
_BURST_COUNT = 2000
_PROPOSAL = json.dumps({"value": "v" * 98}).encode()


class Growth(Struct, frozen=True):
    """The peak size of one node's files in each half of a run."""

    layout: str
    node: str
    first_half_bytes: int
    second_half_bytes: int

    @property
    def ratio(self) -> float:
        """Return the second half's size as a multiple of the first's."""
        return self.second_half_bytes / self.first_half_bytes


class Outcome(Struct, frozen=True):
    """The test conditions, and the growth of every node."""

    conditions: dict[str, str]
    nodes: list[Growth]


def run_retention(entry_count: int, report_progress: Callable[[str], None], data_dir: Path | None = None) -> Outcome:
    """Publish `entry_count` values to a new cluster of each layout."""
    conditions = gather(data_dir or Path(tempfile.gettempdir()))
    nodes: list[Growth] = []
    for layout in LAYOUTS:
        report_progress(layout)
        with tempfile.TemporaryDirectory(dir=data_dir) as directory, closing(RedisServer()) as server:
            server.start()
            nodes += _measure(layout, server, Path(directory), entry_count)
    return Outcome(conditions | {"entries": f"{entry_count:,} of 100 bytes, 1 MB retained"}, nodes)


def retention_table(outcome: Outcome) -> str:
    """Return a table in Markdown."""
    rows = [
        f"| {one.layout} | {one.node} | {one.first_half_bytes / 1e6:.1f} | {one.second_half_bytes / 1e6:.1f} "
        f"| {one.ratio:.2f} |"
        for one in outcome.nodes
    ]
    return "\n".join(["| Layout | Node | First half, MB | Second half, MB | Ratio |", "|---|---|---|---|---|", *rows])


def _measure(layout: str, server: RedisServer, directory: Path, entry_count: int) -> list[Growth]:
    names = LAYOUTS[layout]
    members = [name for name in names if "acceptor" in _ROLES[name[0]]]
    with Cluster(server, directory, members, _CLUSTER, forks=False) as cluster:
        cluster.configure(
            retention_bytes=_KEPT_BYTES,
            kept_log_bytes=_KEPT_BYTES,
            snapshot_bytes=_KEPT_BYTES,
            election_timeout_seconds=2.0,
        )
        for name in names:
            cluster.start(name, roles=_ROLES[name[0]])
        with cluster.client() as client, closing(Wire(server.unix_url, "unused")) as wire:
            cluster.settle(client)
            halves = [dict.fromkeys(names, 0), dict.fromkeys(names, 0)]
            for peaks in halves:
                for _ in range(max(1, entry_count // 2 // _BURST_COUNT)):
                    _publish_burst(client, wire)
                    peaks |= {name: max(peaks[name], _size_of(cluster.data_directory(name))) for name in names}
    return [Growth(layout, name, halves[0][name], halves[1][name]) for name in names]


def _publish_burst(client: Client, wire: Wire) -> None:
    end = client.end_revision(needs_quorum=True) + _BURST_COUNT
    wire.send([(f"redpaxos:{_CLUSTER}:propose", _PROPOSAL)] * _BURST_COUNT)
    eventually(lambda: client.end_revision(needs_quorum=True) >= end)


def _size_of(directory: Path) -> int:
    size = 0
    for file in directory.iterdir():
        # A snapshot that is being written may be renamed.
        with suppress(FileNotFoundError):
            size += file.stat().st_size
    return size
