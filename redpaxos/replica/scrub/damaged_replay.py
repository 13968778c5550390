"""Reports the damaged row that stopped a starting replica's replay."""

from redpaxos.protocol.effects import Effects, sending_local
from redpaxos.protocol.messages.local import Begin, DamageFound
from redpaxos.protocol.store.damage import Damage


class DamagedReplay:
    """Runs alongside a replica that could not rebuild its state because of a damaged row.

    The node restarts when the row is repaired.
    """

    handles = (Begin,)

    def __init__(self, damage: Damage) -> None:
        self._damage = damage

    def handle(self, source: str, message: Begin) -> Effects:
        """Request the repair of the row."""
        return sending_local(DamageFound(self._damage))
