"""Quorums: which sets of acceptors may decide.

Phase 1 and phase 2 quorums must intersect; majorities are the common case. For sizes that differ by phase, see Howard,
Malkhi, Spiegelman, "Flexible Paxos" (2016).
"""

import hashlib
from collections.abc import Collection, Iterable

from msgspec import Struct

from redpaxos.protocol.errors import ConfigurationError


class Quorum(Struct, frozen=True):
    """The acceptors that vote, and how many of them each phase needs."""

    members: frozenset[str]
    prepare_count: int
    accept_count: int
    # The number of the membership (protocol/members.py).
    number: int = 0

    @property
    def fingerprint(self) -> str:
        """Return a digest of the members and sizes.

        Nodes with different digests may use quorums that do not intersect.
        """
        text = f"{sorted(self.members)} {self.prepare_count} {self.accept_count}"
        # The first members have the number 0, which is not part of their fingerprint.
        if self.number:
            text += f" {self.number}"
        return hashlib.sha256(text.encode()).hexdigest()[:16]

    @property
    def spare_count(self) -> int:
        """Return how many members may be lost while the others still form a quorum."""
        return len(self.members) - max(self.prepare_count, self.accept_count)

    @property
    def copy_count(self) -> int:
        """Return how many disks must have a replica with a slot before its votes are deleted.

        That is one more than may be lost, and at least two. A single member cannot survive a lost disk anyway.
        """
        return 1 if len(self.members) == 1 else max(self.spare_count, 1) + 1

    @property
    def admit_count(self) -> int:
        """Return how many other members must have registered a store before it may vote.

        The overlap of any two sets of this size exceeds the number of disk losses that the cluster tolerates. So at
        least one member in the overlap remembers the first store of a node, and a second store is never admitted.
        docs/internals/protocol.md#bootstrap-and-lost-disks derives the number.
        """
        size = len(self.members)
        spare = self.spare_count
        # At least one disk counts as lost: the store's own. And no more than all other members can register a store.
        return min((size + max(spare, 1)) // 2, size - 1)

    @property
    def transfer_count(self) -> int:
        """Return how many members must send their acceptor state before a new acceptor may vote.

        Any set of this size shares a member with each quorum that the lost acceptor was in.
        """
        return len(self.members) - min(self.prepare_count, self.accept_count) + 1

    def admits(self, answered_by: Collection[str]) -> bool:
        """Return whether these other members are enough to admit a store."""
        return len(answered_by) >= self.admit_count

    def prepared(self, promised: Collection[str]) -> bool:
        """Return whether these acceptors are enough for phase 1."""
        return len(promised) >= self.prepare_count

    def accepted(self, voted: Collection[str]) -> bool:
        """Return whether these acceptors are enough for phase 2."""
        return len(voted) >= self.accept_count


def majority(members: Iterable[str], number: int = 0) -> Quorum:
    """Return the quorum of more than half of the members, in both phases."""
    names = frozenset(members)
    size = len(names) // 2 + 1
    return flexible(names, size, size, number)


def flexible(members: Iterable[str], prepare_count: int, accept_count: int, number: int = 0) -> Quorum:
    """Return a quorum whose size differs by phase.

    Raise ConfigurationError unless every phase 1 quorum intersects every phase 2 quorum.
    """
    names = frozenset(members)
    if not names:
        raise ConfigurationError("a quorum needs at least one member")
    if not (0 < prepare_count <= len(names) and 0 < accept_count <= len(names)):
        raise ConfigurationError(f"quorum sizes {prepare_count} and {accept_count} do not fit {len(names)} members")
    if prepare_count + accept_count <= len(names):
        raise ConfigurationError(
            f"quorums of {prepare_count} and {accept_count} among {len(names)} members need not intersect"
        )
    return Quorum(names, prepare_count, accept_count, number)
