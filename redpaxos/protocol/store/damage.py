"""Damaged copies of chosen values. A store reports them and keeps running, because other nodes have the same values.

Any other damage stops the store: nobody else knows what this node has promised, or how it has voted in an undecided
slot.
"""

from typing import Literal

from msgspec import Struct

from redpaxos.protocol.errors import PaxosError


class Damage(Struct, frozen=True):
    """A row with a wrong checksum: either a learned slot, or a vote in a slot that is known to be chosen."""

    kind: Literal["vote", "learned"]
    group: str
    slot: int


class CheckStep(Struct, frozen=True):
    """The result of one step of a store's background check."""

    damaged: tuple[Damage, ...]
    checked_bytes: int
    # Whether this step has ended a pass over all rows.
    is_complete: bool


class DamagedValueError(PaxosError):
    """A read encountered a damaged copy of a chosen value. The store remains usable."""

    def __init__(self, damage: Damage) -> None:
        super().__init__(f"{damage.group}: the stored copy of slot {damage.slot} ({damage.kind}) is damaged")
        self.damage = damage
