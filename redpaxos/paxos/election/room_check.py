"""Decide whether a leader has the disk space for new entries (protocol/room.py). Each `Echo` reports an acceptor's."""

from collections.abc import Set

from redpaxos.paxos.context import NodeContext
from redpaxos.protocol.messages.wire import Echo

# A leader that is short lets new entries wait for this many heartbeats, in case another node takes over.
_SUCCESSOR_HEARTBEATS = 20


class RoomCheck:
    """Tracks the disk space of the acceptors during one term of a leader."""

    def __init__(self, context: NodeContext) -> None:
        self._quorum = context.quorum
        self._room = context.room
        self._short_members: set[str] = set()
        # The members that did not respond between the last two quorum checks, and have not since.
        self._silent_members: set[str] = set()
        # For how many heartbeats in a row this leader has been short.
        self._short_heartbeats = 0
        self._room.short_members = self._short_members
        self._room.refuses_entries = False

    def note_echo(self, member: str, echo: Echo) -> None:
        """Record whether a member is short."""
        self._silent_members.discard(member)
        if echo.is_short:
            self._short_members.add(member)
        else:
            self._short_members.discard(member)
        self._decide()

    def note_quorum_check(self, responding: Set[str]) -> None:
        """Record which members have responded since the previous check."""
        self._silent_members = set(self._quorum.members - responding)

    def note_heartbeat(self) -> None:
        """Count a heartbeat that this leader is about to send."""
        self._short_heartbeats = self._short_heartbeats + 1 if self._room.is_short else 0
        self._decide()

    def _decide(self) -> None:
        with_room = self._quorum.members - self._short_members - self._silent_members
        # If no member is short, a missing quorum has another cause, and requests must get that as their answer.
        lacks_quorum = bool(self._short_members) and not self._quorum.accepted(with_room)
        self._room.refuses_entries = lacks_quorum or self._short_heartbeats > _SUCCESSOR_HEARTBEATS
