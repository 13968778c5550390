"""Collect what an actor's roles report about the whole node: which node leads, and whether this one has to stop."""

from collections import deque
from collections.abc import Iterable
from typing import Any

from redpaxos.actors.incoming.mailbox import LocalDelivery
from redpaxos.actors.incoming.rejections import Rejections
from redpaxos.actors.wiring import Wiring
from redpaxos.paxos.groups import FOUNDING, is_decree
from redpaxos.paxos.joining.changes import learned_members
from redpaxos.paxos.messages import local
from redpaxos.paxos.storage.cluster_id import founding_value
from redpaxos.paxos.values import Command

_RESTART_CAUSES = (local.StateTransferred, local.NeedsSnapshot, local.Restored)
# The name of each transition in the log. These never change.
_TRANSITIONS: dict[type, str] = {
    local.Elected: "elected",
    local.Deposed: "deposed",
    local.Following: "following",
    local.Admitted: "admitted",
    local.TakeLeadership: "taking_over",
    local.PauseProposing: "handing_over",
    local.ResumeProposing: "handover_failed",
    local.ReplicaStarted: "replica_started",
    local.MissingState: "state_missing",
    local.Upgraded: "upgraded",
    local.StateTransferred: "votes_received",
    local.Refreshed: "refreshed",
    local.NeedsSnapshot: "snapshot_needed",
    local.Restored: "snapshot_received",
}
_CHANGE_COUNT = 10
NODE_EVENTS = frozenset((*_TRANSITIONS, local.ReadyToStop, local.ConflictingVotes, local.MembersDecided, local.IdDrawn))
"""The types of the local messages that concern the node."""


class NodeEvents:
    """The node events of one actor."""

    def __init__(self, actor_name: str, wiring: Wiring, rejections: Rejections) -> None:
        self._actor_name = actor_name
        self._wiring = wiring
        self._rejections = rejections
        self._has_retired = self._will_restart = self._has_learned_members = False
        # Whether notify_node() may have anything to tell.
        self.has_news = False
        # The latest terms of leadership: when each began, its leader, and why. Then how many there were.
        self._changes: deque[tuple[int, str, str]] = deque(maxlen=_CHANGE_COUNT)
        self._change_count = 0
        # Since when this node has known no leader, if it knows none, and whether it takes part in a transfer of leadership.
        self._leaderless_since: int | None = None
        self._is_transfer = False

    def collect(self, group: str, messages: Iterable[local.LocalMessage]) -> None:
        """Log the transitions at once, and remember what the node has to know."""
        self.has_news = True
        for message in messages:
            if isinstance(message, local.ReadyToStop):
                self._has_retired = True
            elif isinstance(message, local.MembersDecided):
                self._has_learned_members = True
            elif isinstance(message, local.IdDrawn):
                founding = Command(message.cluster_id, founding_value(message.release))
                self._wiring.mailbox.put_local(LocalDelivery(FOUNDING, local.Propose((founding,))))
            elif isinstance(message, local.ConflictingVotes):
                self._rejections.refuse("contradicted", message.ballot.node, f"{group!r}: {message}")
            elif type(message) in _TRANSITIONS and not is_decree(group):
                self._wiring.host.trace(_TRANSITIONS[type(message)], f"{self._actor_name} {group}: {message}")
                self._note_leadership(message)
                self._will_restart = self._will_restart or isinstance(message, _RESTART_CAUSES)

    def notify_node(self) -> None:
        """Tell the node about the events, after everything before them was written and sent."""
        self.has_news = False
        if self._has_retired:
            self._has_retired = False
            self._wiring.host.retired()
        if self._has_learned_members:
            self._has_learned_members, context = False, self._wiring.context
            if (
                members := learned_members(context.node, context.membership, self._wiring.storage)
            ) != context.membership:
                self._wiring.host.restart_with(members)
        if self._will_restart:
            # The roles in memory are outdated. The next incarnation begins with what is on disk.
            self._will_restart = False
            self._wiring.host.restart_with(self._wiring.context.membership)

    def report(self) -> dict[str, Any]:
        """Return the changes of leader that this incarnation has seen."""
        now = self._wiring.clock()
        changes = [
            {"seconds_ago": (now - at) / 1000, "leader": leader, "cause": cause} for at, leader, cause in self._changes
        ]
        return {"leader_change_count": self._change_count, "leader_changes": changes}

    def _note_leadership(self, message: local.LocalMessage) -> None:
        now = self._wiring.clock()
        if isinstance(message, local.TakeLeadership | local.PauseProposing | local.ResumeProposing):
            self._is_transfer = not isinstance(message, local.ResumeProposing)
        elif isinstance(message, local.Following) and message.leader:
            self._changes.append((now, message.leader, self._cause(now)))
            self._change_count, self._leaderless_since, self._is_transfer = self._change_count + 1, None, False
        elif isinstance(message, local.Following) and self._leaderless_since is None:
            self._leaderless_since = now

    def _cause(self, now: int) -> str:
        """Say why a term begins, as far as this node can tell."""
        if not self._changes:
            return "the first leader after this node's start"
        former = self._changes[-1][1]
        if self._is_transfer:
            return f"{former} handed over: it was stopping, was asked to, or has a lower priority"
        if self._leaderless_since is None:
            return f"{former} handed over or fell silent, and was replaced before this node missed it"
        return (
            f"{former} fell silent or lost its quorum; the election took {(now - self._leaderless_since) / 1000:.2f} s"
        )
