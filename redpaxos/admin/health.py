"""Judge a cluster and each of its nodes by their reports. The commands, `/ready`, the metrics and the page all show this verdict."""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from statistics import median
from typing import NamedTuple

from redpaxos.admin.report import RawReport, Report, read_reports
from redpaxos.errors import CHECK_NAME_AND_SECRET
from redpaxos.paxos.storage.cluster_id import ID_RELEASE

TROUBLE_KINDS = ("disk_low", "sync_slow", "clock_apart", "redis_lost")
HALF_RESTORED = (
    "a restore is not finished, so writes are rejected and reads see a part: wait for it, or run redpaxos restore again"
)

_BEHIND_SLOTS = 1000
# A node that has listened for so long has heard the leader, or refused it, if there is one.
_LISTEN_SECONDS = 2.0
_FREE_SHARE = 0.1
_FREE_BYTES = 256 * 1024 * 1024
# A disk with this much is not about to run full, whatever its share.
_PLENTY_BYTES = 20 * 1024**3
_USUAL_SYNC_SECONDS = 0.05
_LONGEST_SYNC_SECONDS = 1.0
# More than reports of one round can differ by, because they came one after the other.
_APART_SECONDS = 5.0


class Trouble(NamedTuple):
    """An early warning about a node."""

    node: str
    kind: str
    text: str


class Health:
    """The verdict on the reports that one question brought. `well` says whether a write would be done now, and `line` says why."""

    def __init__(self, answers: Iterable[RawReport]) -> None:
        self.reports = reports = read_reports(answers)
        self.nodes = {report.node: report for report in reports}
        self.members = sorted({member for report in reports for member in report.members})
        self.release = max((report.cluster_release for report in reports), default=1)
        self.cluster_id = max((report.cluster_id for report in reports), default="")
        # A deposed leader may not know yet that it is deposed, so the highest ballot counts.
        self.ballot = max(((report.round, report.node) for report in reports if report.leads), default=None)
        self.leader = self.ballot[1] if self.ballot else ""
        # A replica that is behind may be amid a restore that has long finished.
        foremost = max(reports, key=lambda report: report.slots or 0, default=Report(""))
        self.end_slot, self.is_half_restored = foremost.slots or 0, bool(foremost.is_half_restored)
        self._acceptors = [report for report in reports if "acceptor" in report.answers and report.node in self.members]
        self._needed_count = len(self.members) // 2 + 1
        self._spare_count = sum(not report.awaits_admission for report in self._acceptors) - self._needed_count
        self.quorum = self._spare_count >= 0 and not self._different_members()
        self.well = self.quorum and bool(self.leader) and not self.is_half_restored and not self._other_clusters()

    # ---- the cluster -------------------------------------------------------------------------------------------------------------

    @property
    def line(self) -> str:
        """The verdict with its reasons."""
        if not self.reports:
            return f"no node answers: check that one is running, and {CHECK_NAME_AND_SECRET}"
        notes = (
            self._summary(),
            self.awaiting_admission(self.reports),
            _other_versions(self.reports),
            self.last_reserve(),
        )
        return self._other_clusters() or self._different_members() or "; ".join(filter(None, notes))

    def _summary(self) -> str:
        answers = f"{len(self._acceptors)} of {len(self.members)} acceptors answer"
        if not self.quorum:
            is_enough = len(self._acceptors) >= self._needed_count
            return (
                f"no quorum: {answers}" if is_enough else f"no quorum: only {answers}, {self._needed_count} are needed"
            )
        if self.ballot is None:
            last = _names(report.leader for report in self.reports if report.leader)
            notes = (last and f"the last known leader was {last}", _missing_state(self.reports))
            return "; ".join((f"no leader: {answers}, which is a quorum", *filter(None, notes)))
        if self.is_half_restored:
            return HALF_RESTORED
        return f"{self.leader} leads with ballot {self.ballot[0]}.{self.leader}; {answers}, which is a quorum"

    def last_reserve(self) -> str:
        """Say that one more loss would stop a cluster of several members; empty if that is not so."""
        if not self.well or len(self.members) == 1:
            return ""
        if self._spare_count == 0:
            return "one more loss would stop the cluster"
        is_alone = sum("proposer" in report.actors for report in self.reports) == 1
        return f"the loss of {self.leader} would stop the cluster, since no other proposer answers" if is_alone else ""

    def _other_clusters(self) -> str:
        """Say which nodes of another cluster have this one's name; empty if none is heard. A new client might get either cluster."""
        heard = {
            node: other for report in self.reports if report.cluster_id for node, other in report.other_clusters.items()
        }
        if not (others := _names(other for other in heard.values() if other != self.cluster_id)):
            return ""
        return f"two clusters have this name: {self.cluster_id}, and {others} with {_names(heard)}; stop one, or give it another name"

    def _different_members(self) -> str:
        """Say which nodes have which members, if they differ. Then two majorities may have no node in common."""
        lists = {
            report.members: _names(other.node for other in self.reports if other.members == report.members)
            for report in self.reports
        }
        if len(lists) < 2:
            return ""
        latest = max(self.reports, key=lambda report: report.membership.number)
        if latest.membership.number:
            behind = _names(report.node for report in self.reports if report.members != latest.members)
            return f"the members are now {','.join(latest.members)}, but some nodes do not know it yet: {behind}"
        shown = "; ".join(f"{nodes} with {','.join(members)}" for members, nodes in lists.items())
        return f"nodes were started with different --members and ignore each other: {shown}"

    def awaiting_admission(self, reports: list[Report]) -> str:
        """Name those of these nodes that are not admitted yet, and the nodes that they wait for; empty if there are none."""
        for report in (report for report in reports if report.awaits_admission and not report.membership.number):
            if reason := _why_not_founding(report):
                return f"first start: {report.node} founds no cluster, because {reason}"
        waiting: dict[str, list[str]] = {}
        for report in (report for report in reports if report.awaits_admission):
            silent, needed = (
                {*report.members} - {report.node, *report.acquainted},
                report.acquaintances_needed - len(report.acquainted),
            )
            waiting.setdefault(_names(silent) if needed >= len(silent) else f"{needed} of {_names(silent)}", []).append(
                report.node
            )
        clauses = [
            f"{_names(nodes)} {'wait' if len(nodes) > 1 else 'waits'} for {awaited}"
            for awaited, nodes in waiting.items()
        ]
        label = "new member" if any(report.membership.number for report in reports) else "first start"
        advice = self.without_acceptor() or "if one of these has stopped, its last line says what to do"
        return f"{label}: {', and '.join(clauses)}; {advice}" if clauses else ""

    def without_acceptor(self) -> str:
        """Name the members that run without an acceptor; empty if there are none."""
        names = _names(
            report.node for report in self.reports if report.node in self.members and "acceptor" not in report.actors
        )
        return (
            names and f"--members may name only acceptors, but there is none on {names}: correct --members or --roles"
        )

    def release_line(self) -> str:
        """Say as which release the cluster runs, and why not as a later one that some node has."""
        line = f"the cluster runs as release {self.release}"
        if old := _names(report.node for report in self.reports if report.release < self.release):
            return f"{line}, and older nodes take no part: upgrade {old}"
        later = min((report.release for report in self.reports if report.release > self.release), default=0)
        if not later or self._different_members():
            return line
        needs = dict.fromkeys(self.members, "is up")
        # The leader also knows of nodes that are no members, whose reports may have come too late.
        offers = self.nodes[self.leader].offers if self.leader else {}
        needs |= {node: "is upgraded" for node, offer in offers.items() if offer <= self.release}
        for report in self.reports:
            held = "has a higher highest_release" if report.highest_release <= self.release else ""
            needs[report.node] = "is upgraded" if report.release <= self.release else held
        conditions = " and ".join(f"{node} {need}" for node, need in sorted(needs.items()) if need)
        soon = "in a moment" if self.end_slot or self.release < ID_RELEASE <= later else "after its first write"
        return f"{line}, and turns to {later} {f'when {conditions}' if conditions else soon}"

    # ---- its nodes ---------------------------------------------------------------------------------------------------------------

    def why_not_ready(self, name: str) -> str:
        """Say why a node that has answered does not take part as it should; empty if it does.

        The node's own report suffices, and those of the others can only add reasons. A node needs neither a leader nor other members to
        be ready, because these may be started only when it is. It is not ready if a cluster works without it.
        """
        own = self.nodes[name]
        refusing = [report for report in self.reports if report is not own and name in report.refused_members]
        if own.silent_actors:
            return f"no answer from its {own.silent_actors[0]} in time: its disk may be stalled"
        if own.release < self.release:
            return f"it is of release {own.release}, and the cluster runs as release {self.release}: upgrade it"
        if sum(report.node in self.members for report in refusing) >= self._needed_count:
            return (
                f"{_names(report.node for report in refusing)} refuse its messages: {refusing[0].refused_members[name]}"
            )
        if own.is_mute:
            return "it hears others, but its own messages do not arrive: check in ACL LOG if it may publish"
        # Without a leader, the nodes from which it could catch up may be those that wait to be started.
        is_leaderless = own.leader == "" and not self.leader and own.up_seconds >= _LISTEN_SECONDS
        if not is_leaderless and (reason := self._why_behind(own)):
            return reason
        return "" if own.leader else self._why_leaderless(own)

    def _why_behind(self, own: Report) -> str:
        """Say what a node has yet to get from the others; empty if nothing."""
        if own.awaits_admission and own.membership.number:
            return "it is a new member, and reads the votes of the others"
        if own.lacks_state:
            return "it is missing its state, and asks the other nodes for it"
        return f"it is {behind} slots behind" if (behind := self.slots_behind(own) or 0) > _BEHIND_SLOTS else ""

    def _why_leaderless(self, own: Report) -> str:
        """Say why a node that knows no leader is not ready; empty if there may be no leader to know."""
        if own.refused_leader:
            return f"it refuses the messages of the leader {own.refused_leader}"
        if (
            own.leader == ""
            and own.refused_members
            and len({*own.members} - own.refused_members.keys()) < self._needed_count
        ):
            return f"it has no quorum, because it refuses {_names(own.refused_members)}: {max(own.refused_members.values())}"
        if own.leader == "" and self.leader:
            return f"it does not hear the leader {self.leader}: if that lasts, check that they share a Redis server"
        return "it has just started, and listens for a leader" if own.up_seconds < _LISTEN_SECONDS else ""

    def why_unhealthy(self, name: str) -> str:
        """Say why a node fails `status --check`: it is not ready, does not answer, waits for a first start, or reads no leader."""
        if (own := self.nodes.get(name)) is None:
            return self._why_stopped(name) or f"no answer; {CHECK_NAME_AND_SECRET}"
        # An acceptor alone knows only to whom it gave its last promise.
        followed = own.promised[1] if own.leader is None and own.promised else own.leader
        unreadable = _other_versions([own]) if followed in ("", *own.other_versions) else ""
        return unreadable or self.awaiting_admission([own]) or self.why_not_ready(name) or self._why_behind(own)

    def _why_stopped(self, name: str) -> str:
        """Say that a node has stopped on an old copy, if it has told another one so; otherwise return an empty string."""
        store = next((report.old_copies[name] for report in self.reports if name in report.old_copies), "")
        return store and f"its {store} store is an old copy, so it has stopped; start it with --rejoins, or replace it"

    def slots_behind(self, report: Report) -> int | None:
        """Return how many chosen slots a node has not learned; None if it has no learner."""
        return None if report.slots is None else max(self.end_slot, report.known_end) - report.slots

    def missing(self, waiting: Collection[str] = ()) -> dict[str, str]:
        """Say of each member that takes no part, or that a first start waits for, why. `waiting` are the nodes that wait for a seat."""
        # Of different first members, those of most nodes count.
        counts = Counter((report.membership.number, report.members) for report in self._acceptors or self.reports)
        _, members = max(counts, key=lambda key: (key[0], counts[key]), default=(0, ()))
        reasons = {name: self._why_missing(name, members) for name in members}
        reasons |= {
            name: f"it waits on a new disk; if the old one is gone for good, run member replace {name}"
            for name in waiting
        }
        return {name: reasons[name] for name in members if reasons[name]}

    def _why_missing(self, name: str, members: tuple[str, ...]) -> str:
        others = [report for report in self.reports if report.members == members]
        if (own := self.nodes.get(name)) is None:
            if old_copy := self._why_stopped(name):
                return old_copy
            if refusals := [report.refused_members[name] for report in others if name in report.refused_members]:
                return f"it does not answer, and its last message was refused: {refusals[0]}"
            if any(report.stores is None or name in report.stores for report in others if "acceptor" in report.answers):
                return "it does not answer; start it on its directory, or replace it if its disk is lost"
            return "no member has heard from it; start it, and check its name, --cluster and --redis"
        if "acceptor" not in own.actors:
            return "it runs without the role acceptor"
        if "acceptor" in own.silent_actors:
            return self.why_not_ready(name)
        if own.members != members:
            return f"it counts the members {','.join(own.members)}, and others {','.join(members)}"
        deaf = _names(
            report.node
            for report in others
            if report.awaits_admission and name not in (report.node, *report.acquainted)
        )
        if deaf and not own.membership.number:
            return f"it answers here, but has not answered {deaf}; if that lasts, check their Redis servers and ACL LOG"
        return ""

    def absences(self, waiting: Collection[str] = ()) -> list[str]:
        """Return a line for each node that is missing, is not ready, or waits to become a member."""
        lines = {name: f"{name} waits to become a member: run member add {name}" for name in waiting}
        lines |= {name: f"{name} is not ready: {why}" for name in self.nodes if (why := self.why_not_ready(name))}
        lines |= {name: f"{name} is missing: {why}" for name, why in self.missing(waiting).items()}
        return [lines[name] for name in sorted(lines)]

    def troubles(self) -> list[Trouble]:
        """Return the early warnings: at most one of each kind for each node."""
        usual_time = median([report.time for report in self.reports if report.time is not None] or [0.0])
        return [
            Trouble(report.node, kind, text) for report in self.reports for kind, text in _troubles(report, usual_time)
        ]


def _troubles(report: Report, usual_time: float) -> Iterator[tuple[str, str]]:
    if report.time is not None and abs(ahead := report.time - usual_time) > _APART_SECONDS:
        yield "clock_apart", f"its clock is {abs(ahead):.0f} s {'ahead' if ahead > 0 else 'behind'}: check NTP"
    free = report.disk_free_bytes
    if free is not None and free < min(_PLENTY_BYTES, max(_FREE_BYTES, (report.disk_bytes or 0) * _FREE_SHARE)):
        yield (
            "disk_low",
            f"its disk has {free / 1e6:,.0f} MB left, and the node stops when it is full: make room, or trim the log",
        )
    if report.reconnected_lately:
        yield "redis_lost", f"it lost a connection to Redis lately: {report.loss or 'its log says why'}"
    usual = max((syncs.median_seconds for syncs in report.syncs.values()), default=0)
    longest = max((syncs.longest_seconds for syncs in report.syncs.values()), default=0)
    if usual > _USUAL_SYNC_SECONDS or longest > _LONGEST_SYNC_SECONDS:
        yield "sync_slow", f"its disk is slow: a sync takes {usual * 1000:.0f} ms, up to {longest * 1000:.0f}"


def _why_not_founding(report: Report) -> str:
    """Say why a new store waits although other members may have registered it; empty if nothing else keeps it."""
    if report.given_cluster_id and not report.cluster_id:
        return (
            f"no cluster with its id {report.given_cluster_id} answers: start that cluster, or leave out --cluster-id"
        )
    if report.cluster_id and len(report.acquainted) >= report.acquaintances_needed:
        return f"it has heard cluster {report.cluster_id}, which has not admitted it: to found a new one, empty its directory"
    if report.other_clusters and not report.cluster_id:
        return (
            f"one with this name already runs on {_names(report.other_clusters)}: stop that one, or choose another name"
        )
    return ""


def _other_versions(reports: list[Report]) -> str:
    """Name the members whose messages these nodes cannot read, with their wire versions; empty if there are none."""
    found = {node: version for report in reports for node, version in report.other_versions.items()}
    versions = ", ".join(f"{node} has another wire version, {version}" for node, version in sorted(found.items()))
    return versions and f"{versions}: upgrade the older side"


def _missing_state(reports: list[Report]) -> str:
    """Name the nodes that are fetching the state of their machines from others; empty if there are none."""
    names = [report.node for report in reports if report.lacks_state]
    lack, ask = ("are missing their", "ask") if len(names) > 1 else ("is missing its", "asks")
    return f"{_names(names)} {lack} state and {ask} the other nodes for it" if names else ""


def _names(nodes: Iterable[str]) -> str:
    return ", ".join(sorted(set(nodes)))
