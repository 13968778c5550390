"""Tracks how much of the log a replica needs before it is a complete copy, and its node is ready.

The acceptors cannot supply the slots whose votes they have deleted. A replica that lacks such a slot depends on the
other replicas, so an operator must not replace one of those yet. The number of missing slots does not show this,
because a few slots may hold a gigabyte.

A replica that has just started does not know which votes are deleted. It therefore needs all slots that the first
heartbeat reports as chosen. After that, the acceptors and the other replicas report what they have truncated.

A node that lacks such slots is not ready even while there is no leader. The exception is a member that has not yet
heard from any other, so that a stopped cluster can start.
"""

from typing import assert_never, get_args

from redpaxos.protocol.effects import NOTHING, Effects
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.replicas import SnapshotPage, SnapshotSaved
from redpaxos.protocol.messages.wire import Heartbeat, ProbeReply
from redpaxos.protocol.store.reader import StoreReader

CompletenessMessage = Heartbeat | ProbeReply | SnapshotSaved | SnapshotPage


class Completeness:
    """Listens for the slots whose votes may be deleted."""

    handles = get_args(CompletenessMessage)

    def __init__(self, store_reader: StoreReader) -> None:
        self._store_reader = store_reader
        self._has_heard_leader = False
        # According to the other nodes, the votes below this slot may be deleted.
        self.required_end = 0

    def handle(self, source: str, message: CompletenessMessage) -> Effects:
        """Raise the end of the required slots."""
        match message:
            case Heartbeat():
                end_slot = 0 if self._has_heard_leader else message.chosen_through
                self._has_heard_leader = True
            case ProbeReply():
                # An acceptor that has deleted the requested votes replies with the number 0.
                end_slot = message.chosen_through if message.number == 0 else 0
            case SnapshotSaved():
                end_slot = message.log_start
            case SnapshotPage():
                # Another replica is sending the state of the slots that this one has skipped.
                end_slot = self._store_reader.truncated(LOG)
            case _:
                assert_never(message)
        self.required_end = max(self.required_end, end_slot)
        return NOTHING
