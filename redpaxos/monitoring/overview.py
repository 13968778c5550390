"""Gather the state of a whole cluster as tables of text, which the page and `status --watch` show alike."""

import time
from typing import Any

from redpaxos.cli.cluster_health import Report, assess, refusal_of, release_line, servers_of
from redpaxos.client import Client
from redpaxos.errors import RedpaxosError
from redpaxos.locks import locks_of
from redpaxos.monitoring.troubles import troubles_in

_READ_SECONDS = 2.0
_LOCK_COUNT = 2000
_WAITER_COUNT = 5
_CHANGE_COUNT = 8
_NODE_COLUMNS = ("node", "state", "slots", "behind", "waiting", "sync", "disk free", "memory", "release", "Redis")


def overview_of(client: Client, cluster: str, timeout: float = 0.5) -> dict[str, Any]:
    """Return a verdict, warnings, and tables of nodes, changes of leader and locks. Raises NotDoneError without a connection to Redis."""
    # `client.status()` would not wait for nodes that are no members.
    reports = sorted(client.reports(timeout=timeout), key=lambda report: (report["node"], report["kind"]))
    health = assess(reports)
    answering = {report["node"] for report in reports}
    silent = sorted({member for report in reports for member in report["members"]} - answering)
    warnings = [f"{node} does not answer: is it running, and does it reach Redis with this cluster's name and secret?" for node in silent]
    warnings += [f"{node}: {refusal}" for node in sorted(answering) if (refusal := refusal_of(node, reports))]
    warnings += [f"{trouble.node}: {trouble.text}" for trouble in troubles_in(reports)]
    end_slot = max((report.get("slots", 0) for report in reports), default=0)
    rows = [
        _node_row(node, [one for one in reports if one["node"] == node], health.leader, end_slot) for node in sorted({*answering, *silent})
    ]
    read_time, locks = (
        _locks(client, max(timeout, _READ_SECONDS))
        if health.well
        else ("", _table("Locks", "They cannot be read without a leader.", (), []))
    )
    explanation = (
        "Slots are the steps of the log. Waiting: requests without an outcome. Sync: median and longest of the last minute's votes."
    )
    return {
        "cluster": cluster,
        "well": health.well,
        "line": health.line,
        "facts": [fact for fact in (release_line(reports) if reports else "", read_time) if fact],
        "warnings": warnings,
        "tables": [_table("Nodes", explanation, _NODE_COLUMNS, rows), _leader_changes(reports), locks],
    }


def _table(title: str, note: str, columns: tuple[str, ...], rows: list[list[str]]) -> dict[str, Any]:
    return {"title": title, "note": note, "columns": columns, "rows": rows}


def _node_row(node: str, reports: list[Report], leader: str, end_slot: int) -> list[str]:
    if not reports:
        return [node, "no answer", *[""] * (len(_NODE_COLUMNS) - 2)]
    # The acceptor's report comes first and counts, because clients wait for its syncs.
    merged = {key: value for report in reversed(reports) for key, value in report.items()}
    state = "leads" if node == leader else "no leader" if merged.get("leader", leader) == "" else "follows"
    syncs = merged.get("syncs", {})
    return [
        node,
        "waiting" if not merged.get("admitted", True) else state if merged.get("has_state", True) else "restoring",
        f"{merged['slots']:,}" if "slots" in merged else "",
        f"{end_slot - merged['slots']:,}" if "slots" in merged else "",
        str(merged.get("waiting", "")),
        f"{syncs['median_seconds'] * 1000:.1f} / {syncs['longest_seconds'] * 1000:.0f} ms" if syncs.get("longest_seconds") else "",
        _size(merged.get("disk_free_bytes")),
        _size(merged.get("memory_bytes")),
        str(merged.get("release", 1)),
        ", ".join(f"{server['address']} {server['state']}" for server in servers_of(reports)),
    ]


def _size(size_bytes: int | None) -> str:
    return "" if size_bytes is None else f"{size_bytes / 1e9:,.1f} GB" if size_bytes >= 1e9 else f"{size_bytes / 1e6:.0f} MB"


def _leader_changes(reports: list[Report]) -> dict[str, Any]:
    """Return the last changes as the node that has seen the most remembers them."""
    witness = max(reports, key=lambda report: report.get("leader_change_count", 0), default={})
    changes = witness.get("leader_changes", [])[::-1][:_CHANGE_COUNT]
    rows = [[_ago(change["seconds_ago"]), change["leader"], change["cause"]] for change in changes]
    note = f"As {witness['node']} has seen them since its start." if rows else "No node has seen a leader."
    return _table("Changes of leader", note, ("when", "leader", "why"), rows)


def _ago(seconds: float) -> str:
    unit, length = next(((unit, length) for unit, length in (("days", 86400), ("h", 3600), ("min", 60)) if seconds >= 2 * length), ("s", 1))
    return f"{seconds / length:.0f} {unit} ago"


def _locks(client: Client, timeout: float) -> tuple[str, dict[str, Any]]:
    """Return how long a fresh read takes, and the locks. Those with the most waiters come first, and then the oldest."""
    try:
        began = time.perf_counter()
        client.kv.ls("", limit=0, timeout=timeout)
        read_time = f"a fresh read takes {(time.perf_counter() - began) * 1000:.1f} ms"
        locks = sorted(locks_of(client.kv, timeout=timeout), key=lambda lock: (-len(lock[1]), lock[1][0].token))
    except RedpaxosError as error:
        return "", _table("Locks", f"They cannot be read: {error}", (), [])
    rows = []
    for name, (holder, *waiters) in locks[:_LOCK_COUNT]:
        more = f" and {len(waiters) - _WAITER_COUNT} more" if len(waiters) > _WAITER_COUNT else ""
        rows.append([name, holder.holder, str(holder.token), ", ".join(waiter.holder for waiter in waiters[:_WAITER_COUNT]) + more])
    note = f"{len(locks):,} held. Those with the most waiters come first; if the token of one never changes, its holder may hang."
    return read_time, _table("Locks", note if locks else "None is held.", ("lock", "holder", "token", "waiters"), rows)
