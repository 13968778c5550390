"""Collect what an actor's roles report about the whole node: which node leads, and whether this one has to stop."""

from collections.abc import Iterable

from redpaxos.actors.incoming.rejections import Rejections
from redpaxos.actors.wiring import Wiring
from redpaxos.paxos.groups import is_decree
from redpaxos.paxos.messages.local import (
    Admitted,
    ConflictingVotes,
    Deposed,
    Elected,
    Following,
    LocalMessage,
    MissingState,
    NeedsSnapshot,
    PauseProposing,
    ReadyToStop,
    ReplicaStarted,
    Restored,
    ResumeProposing,
    StateTransferred,
    TakeLeadership,
    Upgraded,
)

_RESTART_CAUSES = (StateTransferred, NeedsSnapshot, Restored)
_TRANSITIONS = frozenset(
    (
        Elected,
        Deposed,
        Following,
        Admitted,
        TakeLeadership,
        PauseProposing,
        ResumeProposing,
        ReplicaStarted,
        MissingState,
        Upgraded,
        *_RESTART_CAUSES,
    )
)
NODE_EVENTS = _TRANSITIONS | {ReadyToStop, ConflictingVotes}
"""The types of the local messages that concern the node."""


class NodeEvents:
    """The node events of one actor."""

    def __init__(self, actor_name: str, wiring: Wiring, rejections: Rejections) -> None:
        self._actor_name = actor_name
        self._wiring = wiring
        self._rejections = rejections
        self._has_retired = self._will_restart = False
        # Whether notify_node() may have anything to tell.
        self.has_news = False

    def collect(self, group: str, messages: Iterable[LocalMessage]) -> None:
        """Log the transitions at once, and remember what the node has to know."""
        self.has_news = True
        for message in messages:
            if isinstance(message, ReadyToStop):
                self._has_retired = True
            elif isinstance(message, ConflictingVotes):
                self._rejections.refuse("contradicted", message.ballot.node, f"{group!r}: {message}")
            elif type(message) in _TRANSITIONS and not is_decree(group):
                self._wiring.trace(f"{self._actor_name} {group}: {message}")
                self._will_restart = self._will_restart or isinstance(message, _RESTART_CAUSES)

    def notify_node(self) -> None:
        """Tell the node about the events, after everything before them was written and sent."""
        self.has_news = False
        if self._has_retired:
            self._has_retired = False
            self._wiring.retired()
        if self._will_restart:
            # The roles in memory are outdated. The next incarnation begins with what is on disk.
            self._will_restart = False
            self._wiring.restart_with(self._wiring.context.membership)
