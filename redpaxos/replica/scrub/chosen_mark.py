"""Records in an acceptor's store how far the log is chosen.

A damaged vote can be repaired only if the store knows that its slot is chosen. The acceptor itself persists
`chosen_through` only at intervals of many slots. Without this module, the last votes of an idle log could therefore
never be repaired.
"""

from redpaxos.paxos.context import NodeContext
from redpaxos.protocol.effects import NOTHING, Effects
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.wire import Heartbeat
from redpaxos.protocol.store.records import KnownChosen


class ChosenMark:
    """Persists the chosen watermark from the leader's heartbeats. The record needs no sync."""

    handles = (Heartbeat,)

    def __init__(self, context: NodeContext, written_through: int) -> None:
        self._written_through = written_through

    def handle(self, source: str, message: Heartbeat) -> Effects:
        """Persist the heartbeat's `chosen_through` if it has increased."""
        if message.chosen_through <= self._written_through:
            return NOTHING
        self._written_through = message.chosen_through
        return Effects(persist=(KnownChosen(LOG, message.chosen_through),))
