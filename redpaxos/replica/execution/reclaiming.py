"""Let a replica that is short of disk space follow the leader's trims, even while it learns no slot (protocol/room.py).

A trim that the leader has executed is chosen. Applying it early changes no result of execution, because values are
trimmed before their ids expire, and only the ids affect later slots.
"""

from typing import get_args

from redpaxos.paxos.context import NodeContext
from redpaxos.protocol.effects import NOTHING, Effects, sending_local
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import Deposed, StartCampaign, Trimmed
from redpaxos.protocol.messages.wire import Heartbeat
from redpaxos.protocol.store.records import Horizon
from redpaxos.replica.execution.replica import Replica

ReclaimingMessage = Heartbeat | StartCampaign | Deposed


class Reclaiming:
    """Keeps a replica's `Room` up to date, and trims its log ahead of its slots."""

    handles = get_args(ReclaimingMessage)

    def __init__(self, context: NodeContext, replica: Replica) -> None:
        self._room = context.room
        self._replica = replica
        self._was_short = False

    def handle(self, source: str, message: ReclaimingMessage) -> Effects:
        """Note who leads. At a heartbeat, trim as much as this replica has of what the leader has trimmed."""
        if not isinstance(message, Heartbeat):
            self._room.is_proposing = isinstance(message, StartCampaign)
            return NOTHING
        self._room.note_heartbeat(message)
        first_revision = min(message.first_revision, self._replica.next_revision)
        # A replica without state purges only during a shortage, so the start of one is reported like a trim.
        is_news = not self._was_short or first_revision > self._replica.horizon.first_revision
        self._was_short = self._room.is_short
        if not (self._room.is_short and is_news):
            return NOTHING
        return sending_local(Trimmed(Horizon(LOG, first_revision=first_revision)))
