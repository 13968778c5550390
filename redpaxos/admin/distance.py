"""Show each node's round-trip time to Redis, and recommend a closer node as the leader.

A write crosses the leader's link to Redis four times, and a follower's only twice, so the closest node should lead.
"""

import math

from redpaxos.admin.health import Health
from redpaxos.admin.report import Report, Server, server_noun

# A follower counts as much closer if the leader's round trip is longer by both this factor and this margin.
_NEARER_FACTOR = 2.0
_NEARER_SECONDS = 0.0003


def round_trip_lines(reports: list[Report]) -> list[str]:
    """Return one line per Redis server, with the round-trip time of each node that reports one."""
    has_several = any(len(report.servers) > 1 for report in reports)
    cells: dict[str, list[str]] = {}
    for report in reports:
        for server in report.servers:
            if server.round_trip_seconds is not None:
                name = server.address if has_several else server_noun(report)
                cells.setdefault(name, []).append(f"{report.node} {_milliseconds(server.round_trip_seconds)}")
    return [f"round trip to {name}: {', '.join(nodes)}" for name, nodes in cells.items()]


def priority_advice(health: Health) -> str:
    """Recommend a follower that is much closer to Redis than the leader, or return an empty string."""
    # A cluster that cannot write may have no leader, and has more urgent problems.
    if not health.healthy:
        return ""
    leader = health.nodes[health.leader]
    candidates = [report for report in health.reports if _could_replace(report, leader, health)]
    if not candidates:
        return ""
    nearest = min(candidates, key=_at_most_seconds)
    # Compare the follower's worst time with the leader's best, so that unclear cases produce no advice.
    near = _at_most_seconds(nearest)
    far = _at_least_seconds(leader)
    if far < near * _NEARER_FACTOR or far < near + _NEARER_SECONDS:
        return ""
    times = f"{_milliseconds(near)} against {_milliseconds(far)}"
    finding = f"{nearest.node} is closer to {server_noun(leader)} than the leader {leader.node} ({times})"
    return f"{finding}: give {nearest.node} the highest --priority"


def _could_replace(follower: Report, leader: Report, health: Health) -> bool:
    """Return whether the follower would lead if it had a higher priority, and has a different link to Redis."""
    # A node without a priority has no proposer, or is configured never to lead.
    if not follower.priority or health.why_not_ready(follower.node):
        return False
    # A follower that already has a higher priority will take over anyway.
    takes_over_unasked = follower.priority > (leader.priority or 0)
    return not takes_over_unasked and not _share_a_link(follower, leader)


def _share_a_link(one: Report, other: Report) -> bool:
    """Return whether two nodes reach the same addresses from the same host.

    If so, any difference between their round-trip times comes from load.
    """
    addresses = {server.address for server in one.servers}
    return one.machine == other.machine and addresses == {server.address for server in other.servers}


def _at_least_seconds(leader: Report) -> float:
    """Return the leader's round-trip time, or 0 if it is unknown.

    The shortest time is used, because a leader's extra load would otherwise make it look farther away than a follower.
    """
    return min((server.best_round_trip_seconds or 0.0 for server in _carrying(leader)), default=0.0)


def _at_most_seconds(follower: Report) -> float:
    """Return a follower's round-trip time, or infinity if it is unknown."""
    return max((server.round_trip_seconds or math.inf for server in _carrying(follower)), default=math.inf)


def _carrying(report: Report) -> list[Server]:
    """Return the servers that carry a node's messages. Being close to a standby server does not speed up writes."""
    return [server for server in report.servers if server.state == "carries"]


def _milliseconds(seconds: float) -> str:
    return f"{seconds * 1000:.2f} ms"
