"""Lets another node lead if the leader's damaged row keeps that node from catching up.

The leader may be the only node that has learned a slot. If the remaining votes show no quorum at one ballot, no other
node can learn that slot, and so none can repair the leader's row. The phase 1 of a node that lacks the slot recovers
its value. Any node may campaign at any time, so this role matters only for liveness.
"""

from typing import assert_never, get_args

from redpaxos.paxos.context import NodeContext
from redpaxos.protocol.ballot import ZERO
from redpaxos.protocol.effects import NOTHING, Effects, sending
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.leadership import TakeOver
from redpaxos.protocol.messages.local import DamageFound, Deposed, Elected
from redpaxos.protocol.messages.wire import AskChosen
from redpaxos.protocol.store.damage import Damage
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.replica.scrub.repair import is_damaged

DamagedLeaderMessage = Elected | Deposed | DamageFound | AskChosen

# The first wait, in retry intervals. It leaves time for two attempts at an ordinary repair.
_WAIT_FACTOR = 8


class DamagedLeader:
    """Asks a node to take over once it has waited too long for a damaged row of this leader."""

    handles = get_args(DamagedLeaderMessage)

    def __init__(self, context: NodeContext, store_reader: StoreReader) -> None:
        self._time = context.time
        self._store_reader = store_reader
        self._wait_milliseconds = round(1000 * _WAIT_FACTOR * context.settings.retry_seconds)
        # ZERO while this node does not lead.
        self._ballot = ZERO
        # For each row that a read has found damaged, when each waiting node first asked for it, and how long it waits.
        self._waits: dict[Damage, dict[str, tuple[int, int]]] = {}

    def handle(self, source: str, message: DamagedLeaderMessage) -> Effects:
        """Track the leadership and the damaged rows, and notice the nodes that wait for such a row."""
        match message:
            case Elected():
                self._ballot = message.ballot
            case Deposed():
                self._ballot = ZERO
            case DamageFound():
                self._waits.setdefault(message.damage, {})
            case AskChosen():
                return self._note_request(source, Damage("learned", LOG, message.first_slot))
            case _:
                assert_never(message)
        return NOTHING

    def _note_request(self, node: str, row: Damage) -> Effects:
        if row not in self._waits or self._ballot == ZERO:
            return NOTHING
        # The acceptors may have deleted the votes of a truncated slot.
        if row.slot < self._store_reader.truncated(LOG) or not is_damaged(row, self._store_reader):
            del self._waits[row]
            return NOTHING
        now = self._time.milliseconds
        first_asked_at, wait = self._waits[row].setdefault(node, (now, self._wait_milliseconds))
        waited = now - first_asked_at
        if waited < wait:
            return NOTHING
        # The wait doubles, because each campaign interrupts the cluster, and may fail.
        self._waits[row][node] = first_asked_at, 2 * waited
        return sending(node, TakeOver(self._ballot))
