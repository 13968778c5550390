"""Give redpaxos and a peer the same load in interleaved rounds, on one host and over delayed links."""

from collections.abc import Iterator
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import NamedTuple

from msgspec import structs

from benchmarks.conditions import require_modules
from benchmarks.links import across_hosts
from benchmarks.measuring import Job
from benchmarks.report import markdown, ratio, rounded
from benchmarks.rounds import Case, measure_cases
from benchmarks.systems.base import System, direct
from benchmarks.systems.etcd import EtcdCluster
from benchmarks.systems.redlock import RedlockServers
from benchmarks.systems.redpaxos_cluster import RedpaxosCluster

HEADINGS = ("operation", "layout", "ops/s", "peer", "its ops/s", "ratio")

_FAR, _NEAR, _LOCAL = "across hosts", "leader beside Redis", "one host"


class _Row(NamedTuple):
    operation: str
    layout: str
    peer: str
    job: Job


def compare_peers(round_count: int, seconds: float) -> Iterator[str]:
    """Yield the manual's table."""
    require_modules("pottery")
    put = Job("put", 1, seconds, style="client")
    with TemporaryDirectory(prefix="redpaxos-bench-") as temporary:
        root = Path(temporary)
        with across_hosts(root) as route:
            etcd = EtcdCluster(root / "far-etcd", route)
            redlock = RedlockServers(root / "redlock", route)
            rows = [
                _Row("lock and release", _FAR, redlock.name, structs.replace(put, load="lock")),
                _Row("one put", _FAR, etcd.name, put),
                _Row("one put", _NEAR, etcd.name, put),
            ]
            far = RedpaxosCluster(root / "far", route=route, client_count=1, name=_FAR)
            near = RedpaxosCluster(root / "near", route=route, client_count=1, name=_NEAR, is_leader_near=True)
            cells = _measure([far, near, etcd, redlock], rows, round_count)
        etcd = EtcdCluster(root / "local-etcd", direct)
        rows = [
            _Row("one put", _LOCAL, etcd.name, put),
            _Row("1,000 puts in flight", _LOCAL, etcd.name, Job("put", 1000, seconds)),
        ]
        local = RedpaxosCluster(root / "local", route=direct, client_count=1, name=_LOCAL)
        cells += _measure([local, etcd], rows, round_count)
    yield markdown(HEADINGS, cells)


def _measure(systems: list[System], rows: list[_Row], round_count: int) -> list[list[str]]:
    """Return the cells of these rows. Rows with the same peer and job share the peer's rounds."""
    cases = [Case(name, row.job) for row in rows for name in (row.layout, row.peer)]
    found = measure_cases(systems, cases, round_count)
    rates = {case: [each.per_second for each in rounds] for case, rounds in found.items()}
    return [
        compared(row.operation, row.layout, rates[Case(row.layout, row.job)], row.peer, rates[Case(row.peer, row.job)])
        for row in rows
    ]


def compared(operation: str, layout: str, ours: list[float], peer: str, theirs: list[float]) -> list[str]:
    """Return the cells of a row, given each round's rates."""
    return [operation, layout, rounded(median(ours)), peer, rounded(median(theirs)), ratio(ours, theirs)]
