"""Which disk holds a store, and how many copies a set of stores is worth.

Stores that may be lost together are one copy. Two disks can be known to differ, known to be the same, or neither. Each
rule here resolves that doubt in the direction that keeps the votes.

The exception is a cluster whose members are all on one disk. Their votes would be lost with that disk too, so each
replica on it counts.
"""

import math
from collections.abc import Collection, Iterable, Mapping

from msgspec import Struct

from redpaxos.protocol.quorum import Quorum


class Disk(Struct, frozen=True, omit_defaults=True):
    """Where a store is kept (redpaxos/node/disks.py). Equal values are known to be the same disk."""

    # The id of the running kernel, which containers share with their host.
    machine: str
    # The hardware below the store's file system. If it is unknown, it may be any of the machine.
    devices: tuple[str, ...] = ()
    # The file system, if its devices are unknown.
    file_system: str = ""


UNKNOWN_DISK = Disk("")
"""The default for roles that run outside a node."""


def may_overlap(one: Disk | None, other: Disk | None) -> bool:
    """Return whether the loss of one disk may destroy both. A node before 0.16 names no disk, and has None."""
    if one is None or other is None:
        return True
    are_devices_apart = one.devices and other.devices and set(one.devices).isdisjoint(other.devices)
    return one.machine == other.machine and not are_devices_apart


def count_separate(disks: Iterable[Disk | None]) -> int:
    """Return a number of these disks that are known to differ from each other."""
    separate: list[Disk | None] = []
    # The narrowest come first, so that a disk that overlaps many others does not displace them.
    for disk in sorted(disks, key=_breadth):
        if not any(may_overlap(disk, other) for other in separate):
            separate.append(disk)
    return len(separate)


def _breadth(disk: Disk | None) -> tuple[bool, float]:
    return disk is None, len(disk.devices) if disk and disk.devices else math.inf


def only_disk(quorum: Quorum, disks: Mapping[str, Disk | None], in_memory: Collection[str]) -> Disk | None:
    """Return the disk that holds all members, or None. `disks` and `in_memory` describe the nodes that are known.

    A member that is down is unknown, so a quorum on that disk is enough while no member is known to be elsewhere. The
    cluster would not survive the loss of that disk in any case. A member in memory is on no other disk.
    """
    known = quorum.members.intersection(disks)
    found = {disks[member] for member in known.difference(in_memory)}
    return found.pop() if len(found) == 1 and quorum.accepted(known) else None


def count_copies(disks: Collection[Disk | None], cluster_disk: Disk | None) -> int:
    """Return how many copies the replicas on these disks are. `cluster_disk` is the result of only_disk()."""
    beside_members = [disk for disk in disks if disk is not None and disk == cluster_disk]
    return max(count_separate(disks), len(beside_members))
