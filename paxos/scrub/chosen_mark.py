"""Keeps an acceptor's store informed of how far the log is chosen.

A store outlives a damaged vote only in a slot that it knows to be chosen. The acceptor itself writes that down once in
many slots, which would leave the last votes of a quiet log unprotected for ever.
"""

from redpaxos.paxos.context import NodeContext
from redpaxos.paxos.effects import NOTHING, Effects
from redpaxos.paxos.groups import LOG
from redpaxos.paxos.messages.wire import Heartbeat
from redpaxos.paxos.releases import STORE_CHECK_RELEASE
from redpaxos.paxos.storage.records import KnownChosen


class ChosenMark:
    """Writes what the leader's heartbeats say is chosen. The record needs no sync."""

    handles = (Heartbeat,)

    def __init__(self, context: NodeContext, written_through: int) -> None:
        self._releases = context.releases
        self._written_through = written_through

    def handle(self, source: str, message: Heartbeat) -> Effects:
        """Write the heartbeat's figure if it is higher than the last."""
        if message.chosen_through <= self._written_through or self._releases.cluster < STORE_CHECK_RELEASE:
            return NOTHING
        self._written_through = message.chosen_through
        return Effects(persist=(KnownChosen(LOG, message.chosen_through),))
