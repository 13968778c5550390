"""Turn the report of one node into metrics for Prometheus. docs/monitoring-reference.md lists them."""

from collections.abc import Iterator, Mapping
from itertools import accumulate

from prometheus_client import PROCESS_COLLECTOR
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.registry import Collector

from redpaxos.actors.storage.files import SYNC_BUCKETS
from redpaxos.admin.health import TROUBLE_KINDS, Health
from redpaxos.admin.report import Report
from redpaxos.node.memory_limit import nearest_limit
from redpaxos.node.monitor import Monitor


class NodeMetrics(Collector):
    """Asks the node's actors for their reports at each scrape, so that handling a message updates no metric."""

    def __init__(self, monitor: Monitor) -> None:
        self._monitor = monitor

    def collect(self) -> Iterator[Metric]:
        """Yield the metrics of the process and of the node."""
        health = self._monitor.health()
        # A node that is starting has no report yet, and gets an empty one.
        report = health.nodes.get(self._monitor.name, Report(""))
        yield from PROCESS_COLLECTOR.collect()
        yield from _memory_limit()
        yield _family("ready", "Whether /ready holds.", {"": not self._monitor.why_not_ready(health)})
        if health.reports:  # The defaults of the empty report would pass for measured values.
            yield from (
                _family(name, text, {"": value}) for name, value, text in _plain(health, report) if value is not None
            )
        yield _syncs(report)
        yield _family("refused_total", "Messages that this node refused.", report.refused, "reason")
        reached = {server.address: not server.problem for server in report.servers}
        yield _family("redis_up", "Whether this node reaches the server.", reached, "server")
        carrying = {server.address: server.state == "carries" for server in report.servers}
        yield _family("redis_carrying", "Whether the server carries its messages.", carrying, "server")
        of_all = {server.address: server.round_trip_seconds for server in report.servers}
        trips = {address: seconds for address, seconds in of_all.items() if seconds is not None}
        yield _family("redis_round_trip_seconds", "The shortest round trip of the last heartbeats.", trips, "server")
        kinds = {trouble.kind for trouble in self._monitor.troubles(health)}
        warnings = {kind: kind in kinds for kind in TROUBLE_KINDS}
        yield _family("warning", "Whether the node has this early warning.", warnings, "kind")


def _plain(health: Health, report: Report) -> Iterator[tuple[str, int | None, str]]:
    """Yield the name, the value and the help of each metric without a label."""
    if report.leader is not None:  # The node has a proposer.
        yield "has_leader", bool(report.leader), "Whether this node knows a leader."
        yield "is_leader", report.leads, "Whether this node leads."
    yield "leader_changes_total", report.leader_change_count, "Terms of leadership that this node has seen begin."
    yield "proposals_waiting", report.waiting, "Commands and operations that wait here for their outcome."
    yield "proposals_queued", report.queued_proposals, "Published proposals in this node's queue."
    yield "proposals_overloaded_total", report.overloaded_proposals, "Published proposals refused for lack of room."
    yield "slots_total", report.slots, "Slots of the log that this node has learned."
    yield "slots_behind", health.slots_behind(report), "Slots that are chosen, and not learned here."
    yield "sessions", report.sessions, "Open sessions of clients."
    yield "members", len(report.members), "How many members this node counts."
    yield "admitted", report.admitted, "Whether the acceptor votes."
    yield "has_state", report.has_state, "Whether the replica has its state."
    yield "half_restored", report.is_half_restored, "Whether a restore has begun and is not finished."
    yield "state_bytes", report.state_bytes, "What the keys and replicated classes count against the quota."
    yield "quota_bytes", report.quota_bytes, "The cluster's quota, or 0 if it has none."
    yield "release", report.release, "The release of this node."
    yield "cluster_release", report.cluster_release, "The release as which the cluster runs."
    yield "disk_bytes", report.disk_bytes, "The size of the disk with the data directory."
    yield "disk_free_bytes", report.disk_free_bytes, "What is left of that disk."
    yield "store_bytes", report.store_bytes, "The size of this node's files."
    yield "snapshot_bytes", report.snapshot_bytes, "The size of its snapshot."
    yield "frames_lost_total", report.dropped, "Frames that found a mailbox full."
    yield "redis_reconnects_total", report.reconnects, "Connections to Redis that were made again."
    yield "redis_subscriptions_cut_total", report.subscriptions_cut, "How often Redis cut this node's subscription."


def _family(name: str, text: str, values: Mapping[str, float], *label: str) -> Metric:
    """Return a metric with a value for each value of its label, if it has one.

    A metric without a label has one value, under the empty key. A name that ends in _total is a counter.
    """
    make_family = CounterMetricFamily if name.endswith("_total") else GaugeMetricFamily
    family = make_family(f"redpaxos_{name}", text, labels=label)
    for key, value in sorted(values.items()):
        family.add_metric([key] if label else [], value)
    return family


def _memory_limit() -> Iterator[Metric]:
    """Yield the nearest memory limit of the process's cgroups, and its use. Without a limit they have no values."""
    limit = nearest_limit()
    allowed = {"": limit.limit_bytes} if limit else {}
    used = {"": limit.used_bytes} if limit else {}
    yield _family("memory_limit_bytes", "The memory that the node's cgroup allows.", allowed)
    yield _family("memory_used_bytes", "What that cgroup uses, without its page cache.", used)


def _syncs(report: Report) -> Metric:
    """Return the histogram of each actor's sync times. Prometheus wants cumulative counts."""
    family = HistogramMetricFamily("redpaxos_sync_seconds", "How long a synced write takes.", labels=["actor"])
    for kind, syncs in report.syncs.items():
        bounds = (*map(str, SYNC_BUCKETS), "+Inf")
        buckets = list(zip(bounds, accumulate(syncs.counts), strict=True))
        family.add_metric([kind], buckets, syncs.sum_seconds)
    return family
