"""`python -m benchmarks wipe`: wipes a large log under a steady publisher, and searches all files for what was erased.

Every tenth slot has an erased value among its large ones. The publisher sends one value at a time to the JSON channel,
and repeats it until it is announced. The longest of those waits is the pause that users see. A node's own pause is its
longest rebuild, and its peak memory is measured from the start of the wipe.
"""

import re
import tempfile
import time
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path

from msgspec import Struct

from benchmarks.conditions import gather
from benchmarks.load.steady import steady_publisher
from redpaxos.client import Client
from tests.helpers.cluster import Cluster
from tests.helpers.servers import RedisServer

# The first letter of a node's name says which roles it has.
LAYOUTS = {"three nodes": ("n1", "n2", "n3"), "a process for each role": ("a1", "a2", "a3", "p1", "p2", "l1")}
_ROLES = {"n": "acceptor,proposer,learner", "a": "acceptor", "p": "proposer", "l": "learner"}
_CLUSTER = "bench"
_MARKER = "MARKER-OF-AN-ERASED-VALUE"
_VALUES = ["v" * 100_000] * 5
_SLOTS_PER_MEGABYTE = 2
_TIMEOUT_SECONDS = 300


class Run(Struct, frozen=True):
    """One wipe. The memory is that of the node that used the most."""

    layout: str
    megabytes: int
    seconds: float
    longest_rebuild_seconds: float
    longest_write_seconds: float
    before_mebibytes: float
    peak_mebibytes: float
    marked_files_before: int
    marked_files_after: int
    # Whether the log has each published value once, and all large values.
    is_intact: bool

    @property
    def has_passed(self) -> bool:
        """Whether the wipe has removed the marker, and nothing else."""
        return self.is_intact and self.marked_files_before > 0 and not self.marked_files_after


class Outcome(Struct, frozen=True):
    """The test conditions, and all wipes."""

    conditions: dict[str, str]
    runs: list[Run]


def run_wipes(sizes: tuple[int, ...], report_progress: Callable[[str], None], data_dir: Path | None = None) -> Outcome:
    """Wipe a new cluster of each layout, for each size in megabytes."""
    outcome = Outcome(gather(data_dir or Path(tempfile.gettempdir())), [])
    for megabytes in sizes:
        for layout, names in LAYOUTS.items():
            report_progress(f"{layout}, {megabytes} MB")
            members = [name for name in names if "acceptor" in _ROLES[name[0]]]
            with tempfile.TemporaryDirectory(dir=data_dir) as directory, closing(RedisServer()) as server:
                server.start()
                with Cluster(server, Path(directory), members, _CLUSTER, forks=False) as cluster:
                    outcome.runs.append(_measure(cluster, layout, megabytes, report_progress))
    return outcome


def wipe_table(outcome: Outcome) -> str:
    """Return a table in Markdown."""
    head = (
        "| Layout | Log, MB | Wipe, s | Longest rebuild, s | Longest write, s | Memory before, MiB | Peak, MiB "
        "| Files with the marker | Other values |"
    )
    rows = [
        f"| {run.layout} | {run.megabytes:,} | {run.seconds:.0f} | {run.longest_rebuild_seconds:.1f} "
        f"| {run.longest_write_seconds:.2f} | {run.before_mebibytes:.0f} | {run.peak_mebibytes:.0f} "
        f"| {run.marked_files_after} of {run.marked_files_before} | {'intact' if run.is_intact else 'WRONG'} |"
        for run in outcome.runs
    ]
    return "\n".join([head, "|---" * 9 + "|", *rows])


def _measure(cluster: Cluster, layout: str, megabytes: int, report_progress: Callable[[str], None]) -> Run:
    names = LAYOUTS[layout]
    slot_count = megabytes * _SLOTS_PER_MEGABYTE
    for name in names:
        cluster.start(name, roles=_ROLES[name[0]])
    with cluster.client() as client:
        for slot in range(slot_count):
            erased = {} if slot % 10 else {"erased": [_MARKER * 10]}
            client.append_to_streams({"kept": _VALUES, **erased}, timeout=_TIMEOUT_SECONDS)
        client.stream("erased").erase(timeout=_TIMEOUT_SECONDS)
        marked_count = _count_marked_files(cluster.directory)
        before = max(map(cluster.resident_megabytes, names))
        for name in names:
            Path(f"/proc/{cluster.pid(name)}/clear_refs").write_text("5")  # Resets the peak.
        with steady_publisher(cluster.url, _CLUSTER) as waits:
            began = time.monotonic()
            client.wipe(progress=report_progress)
            seconds = time.monotonic() - began
        logs = "".join(cluster.log(name).read_text() for name in names)
        return Run(
            layout,
            megabytes,
            seconds,
            longest_rebuild_seconds=max(map(float, re.findall(r"has rebuilt its files in ([\d.]+) s", logs))),
            longest_write_seconds=max(waits),
            before_mebibytes=before,
            peak_mebibytes=max(cluster.resident_megabytes(name, peak=True) for name in names),
            marked_files_before=marked_count,
            marked_files_after=_count_marked_files(cluster.directory),
            is_intact=_is_intact(client, slot_count * len(_VALUES), len(waits)),
        )


def _is_intact(client: Client, kept_count: int, published_count: int) -> bool:
    published = []
    for entry in client.log(timeout=_TIMEOUT_SECONDS):
        if entry.stream == "kept":
            kept_count -= entry.value == _VALUES[0]
        elif not entry.stream:
            published.append(entry.value)
    return kept_count == 0 and published == list(range(published_count))


def _count_marked_files(directory: Path) -> int:
    return sum(_has_marker(path) for path in directory.rglob("*") if path.is_file())


def _has_marker(path: Path) -> bool:
    marker = _MARKER.encode()
    tail = b""
    # A snapshot that is being written may be renamed.
    with suppress(FileNotFoundError), path.open("rb") as file:
        while chunk := file.read(1 << 20):
            if marker in tail + chunk:
                return True
            tail = chunk[-len(marker) :]
    return False
