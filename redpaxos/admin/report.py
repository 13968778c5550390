"""Read what the actors of a node say about themselves into one typed report of that node.

Only this file knows the keys of the actors' JSON. A key that a later release adds is ignored, and one that an earlier
release lacks has its default here. None means that the node has no such role, or does not tell.
"""

import math
from collections import ChainMap, Counter
from collections.abc import Callable, Iterable
from typing import Any

import msgspec
from msgspec import Struct

from redpaxos.paxos.members import Membership
from redpaxos.text import printable

RawReport = dict[str, Any]
"""The answer of one actor, as `Client.status()` and `Node.reports()` return it."""

# A server with less than this share of what the busiest one gets is on standby: heartbeats and probes go everywhere.
_CARRYING_SHARE = 0.5
# The keys of an answer that as_json() shows once for the node, and not for each actor.
_OF_NODE = ("node", "kind", "actors", "members")


class Server(Struct, frozen=True):
    """A Redis server as one node sees it. Its state is "carries", "standby" or "unreachable"."""

    address: str
    state: str
    problem: str
    # The shortest round trip of a heartbeat: of the last few, and since the node connected.
    round_trip_seconds: float | None = None
    best_round_trip_seconds: float | None = None


class Syncs(Struct, frozen=True):
    """The synced writes of one actor: a histogram of all, and the times of the last minute."""

    counts: tuple[int, ...] = ()
    sum_seconds: float = 0.0
    median_seconds: float = 0.0
    longest_seconds: float = 0.0


class LeaderChange(Struct, frozen=True):
    """The beginning of a term of leadership."""

    seconds_ago: float = 0.0
    leader: str = ""
    cause: str = ""


class Report(Struct, frozen=True):
    """The state of one node. docs/monitoring-reference.md explains the fields."""

    node: str
    actors: tuple[str, ...] = ()
    answers: dict[str, RawReport] = {}  # Of each actor that has answered.
    members: tuple[str, ...] = ()
    membership: Membership = Membership()
    release: int = 1
    highest_release: int = 1
    cluster_release: int = 1
    offers: dict[str, int] = {}
    cluster_id: str = ""
    given_cluster_id: str = ""
    other_clusters: dict[str, str] = {}  # The nodes that it hears of other clusters with this name, and their ids.
    # Its messages.
    servers: tuple[Server, ...] = ()
    refused: dict[str, int] = {}
    refused_members: dict[str, str] = {}
    old_copies: dict[str, str] = {}
    refused_leader: str = ""
    other_versions: dict[str, int] = {}
    is_mute: bool = False
    dropped: int | None = None
    reconnects: int | None = None
    reconnected_lately: bool = False
    subscriptions_cut: int = 0
    loss: str = ""  # Why it last lost a connection; empty before release 4.
    # Its acceptor.
    admitted: bool | None = None
    acquainted: tuple[str, ...] = ()  # The members that have answered its request for admission.
    acquaintances_needed: int = 0
    awaits_other_cluster: bool = False  # Whether it has heard a founded cluster, and so founds none.
    refreshing: bool = False
    stores: dict[str, str] | None = None
    promised: tuple[int, str] | None = None  # A ballot: its round and its node.
    # Its learner.
    slots: int | None = None
    known_end: int = 0
    revision: int | None = None
    sessions: int | None = None
    has_state: bool | None = None
    is_half_restored: bool | None = None
    state_bytes: int | None = None
    quota_bytes: int | None = None  # 0 if the cluster has no quota.
    classes: dict[str, str] = {}  # What is wrong with each replicated class that is in trouble.
    leader_change_count: int | None = None
    leader_changes: tuple[LeaderChange, ...] = ()
    # Its proposer.
    phase: str | None = None
    leader: str | None = None  # Empty while the proposer knows no leader.
    round: int = 0
    waiting: int | None = None
    queued_proposals: int | None = None
    overloaded_proposals: int | None = None  # Published proposals that it refused for lack of room.
    priority: int | None = None
    # Its host.
    machine: str = ""
    time: float | None = None
    up_seconds: float = math.inf
    syncs: dict[str, Syncs] = {}  # By actor, the acceptor first.
    memory_bytes: int | None = None
    memory_limit_bytes: int | None = None  # Of its cgroup, and only while the node is near that limit.
    memory_used_bytes: int = 0
    disk_bytes: int | None = None
    disk_free_bytes: int | None = None
    store_bytes: int | None = None
    snapshot_bytes: int | None = None

    @property
    def leads(self) -> bool:
        """Whether the node takes itself for the leader."""
        return self.phase == "leading"

    @property
    def has_acceptor(self) -> bool:
        """Whether the node runs an acceptor, even one that has not answered."""
        return "acceptor" in self.answers or "acceptor" in self.actors

    @property
    def awaits_admission(self) -> bool:
        """Whether the node has an acceptor that may not vote yet."""
        return self.admitted is False

    @property
    def lacks_state(self) -> bool:
        """Whether the node has a replica that is fetching its state from the others."""
        return self.has_state is False

    @property
    def silent_actors(self) -> list[str]:
        """The node's actors that have not answered."""
        return [kind for kind in self.actors if kind not in self.answers]

    def as_json(self) -> dict[str, Any]:
        """Return the node as `status -o json` shows it. An actor that did not answer is None."""
        actors = {
            kind: {key: value for key, value in raw.items() if key not in _OF_NODE}
            for kind, raw in self.answers.items()
        }
        servers = [msgspec.to_builtins(server) for server in self.servers]
        return {
            "node": self.node,
            "members": list(self.members),
            "actors": dict.fromkeys(self.actors) | actors,
            "servers": servers,
        }


def read_reports(answers: Iterable[RawReport]) -> list[Report]:
    """Return a report for each node, in the order of their names. The last answer of each actor counts."""
    nodes: dict[str, dict[str, RawReport]] = {}
    for raw in answers:
        # An answer that names no kind of actor belongs in no report.
        if "kind" in raw:
            nodes.setdefault(raw["node"], {})[raw["kind"]] = raw
    return [_report(dict(sorted(nodes[name].items()))) for name in sorted(nodes)]


def until_complete(node: str, answers: Iterable[RawReport]) -> list[RawReport]:
    """Return the answers of one node, as soon as all its actors have answered."""
    found = []
    for raw in answers:
        if raw["node"] == node:
            found.append(raw)
        if any(not report.silent_actors for report in read_reports(found)):
            break
    return found


def _report(answers: dict[str, RawReport]) -> Report:
    """Merge the answers of one node's actors, given by kind of actor, into the node's report."""
    # The answers are sorted by kind, so the last one, of the proposer or learner, wins over the acceptor's.
    fields = {key: value for raw in answers.values() for key, value in raw.items()}
    for key in fields.keys() & _COMBINED:
        fields[key] = _COMBINED[key]([raw[key] for raw in answers.values() if key in raw])
    syncs = {kind: raw["syncs"] for kind, raw in answers.items() if "syncs" in raw}
    return msgspec.convert(fields | {"answers": answers, "syncs": syncs}, Report)


def _servers(of_actors: list[list[dict[str, Any]]]) -> list[Server]:
    """Merge what each actor of a node says of the Redis servers into one Server for each address."""
    sent: Counter[str] = Counter()
    problems: dict[str, str] = {}
    views = [server for servers in of_actors for server in servers]
    for server in views:
        sent[server["address"]] += server.get("sent", 0)
        problems[server["address"]] = problems.get(server["address"]) or server.get("problem", "")
    # A server carries the node's messages if it gets a large share of what the busiest one gets.
    states = {
        address: "carries" if count >= _CARRYING_SHARE * max(sent.values()) else "standby"
        for address, count in sent.items()
    }
    found = []
    for address, problem in problems.items():
        if problem:
            found.append(Server(address, "unreachable", problem))
            continue
        recent = _shortest(views, address, "round_trip_seconds")
        best = _shortest(views, address, "best_round_trip_seconds")
        found.append(Server(address, states[address], "", recent, best))
    return found


def _shortest(views: list[dict[str, Any]], address: str, key: str) -> float | None:
    """Return the shortest time that an actor has measured to a server, since the other actors were only busier."""
    times = [view.get(key) for view in views if view["address"] == address]
    return min((seconds for seconds in times if seconds is not None), default=None)


# How the values that a node's actors give for a key are combined. For other keys they agree, or the proposer's counts.
_COMBINED: dict[str, Callable[..., Any]] = {
    "servers": _servers,
    "refused": lambda counts: dict(sum(map(Counter, counts), Counter[str]())),
    # The reason for a refusal may quote the refused message.
    "refused_members": lambda reasons: {name: printable(reason) for name, reason in ChainMap(*reasons).items()},
    "classes": lambda troubles: {name: printable(text) for name, text in ChainMap(*troubles).items()},
    "old_copies": lambda stores: {name: printable(store) for name, store in ChainMap(*stores).items()},
    "refused_leader": lambda reasons: printable(max(reasons)),
    "loss": lambda reasons: printable(max(reasons)),
    "other_clusters": lambda heard: {name: printable(other) for name, other in ChainMap(*heard).items()},
    "other_versions": lambda versions: dict(ChainMap(*versions)),
}
_COMBINED |= dict.fromkeys(("dropped", "reconnects", "subscriptions_cut", "store_bytes", "snapshot_bytes"), sum)
_COMBINED |= dict.fromkeys(("cluster_release", "cluster_id", "is_mute", "reconnected_lately"), max)
