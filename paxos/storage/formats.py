"""Releases: one number names the formats on the wire and on disk, and what commands do.

A cluster runs as the release that its log names, at first 1, whatever its nodes could do (paxos/replica/upgrade.py).
The numbers of all formats follow from the release, so a node can name the release that wrote what it cannot read:

    release   wire version   store format (SQLite, journal)   snapshot format
    1         10             11, 12                           5
    2         11             13, 14                           6
    3         12             15, 16                           7
    4         13             17, 18                           8
    5         14             19, 20                           9
    6         15             21, 22                           10
    7         16             23, 24                           11
"""

from collections.abc import Iterable

from redpaxos.paxos.ballot import FORGOTTEN
from redpaxos.paxos.errors import ConfigurationError
from redpaxos.paxos.releases import FIRST_RELEASE, ROLLBACK_DETECTION_RELEASE, STORE_CHECK_RELEASE, TRIM_RELEASE
from redpaxos.paxos.storage.records import Horizon, Marked, PeerStore, Promised, Purged, Record, Removed, Repaired

RELEASE = 7
"""The release of this code."""


KNOWN_RELEASES = range(1, RELEASE + 1)
_NAME = "/release/"


def wire_version(release: int) -> int:
    """Return the number in the header of a frame."""
    return 9 + release


def store_format(release: int, *, has_journal: bool) -> int:
    """Return the number in the header of a store."""
    return (10 if has_journal else 9) + 2 * release


def release_of_store(format_number: int) -> int:
    """Return the release that has this store format."""
    return (format_number - 9) // 2


def snapshot_format(release: int) -> bytes:
    """Return the key of a snapshot's digest."""
    return b"%d" % (4 + release)


def require_known(release: int) -> None:
    """Raise ConfigurationError if the cluster turns to a release that this code does not have."""
    if release > RELEASE:
        raise ConfigurationError(f"the cluster runs as 0.{release}, and this node has version 0.{RELEASE}: upgrade it")


def recorded_release(names: Iterable[str]) -> int:
    """Return the cluster's release, as the names of PeerStore records show it."""
    return max((int(name.removeprefix(_NAME)) for name in names if name.startswith(_NAME)), default=1)


def release_of_record(record: Record) -> int:
    """Return the release whose format a store must have before this record is written."""
    if isinstance(record, PeerStore):
        # The record of a turn needs the release that it names. For any other name this gives 1.
        return recorded_release((record.store,))
    if isinstance(record, Marked):
        return ROLLBACK_DETECTION_RELEASE
    if isinstance(record, Repaired):
        return STORE_CHECK_RELEASE
    trims = isinstance(record, Horizon | Purged | Removed)
    forgets = isinstance(record, Promised) and record.ballot == FORGOTTEN
    return TRIM_RELEASE if trims or forgets else FIRST_RELEASE


class Releases:
    """What one actor knows of releases. The actor notes what it hears, and the roles read that."""

    __slots__ = ("cluster", "executed", "offered")

    def __init__(self) -> None:
        # The cluster has turned to this release, by its log or by deciding its id. It never decreases.
        self.cluster = 1
        # The release as which this node's replica executes commands, which may be behind.
        self.executed = 1
        # The highest release to which each node would turn, by its last message.
        self.offered: dict[str, int] = {}

    def turn_to(self, release: int) -> tuple[PeerStore, ...]:
        """Note that the cluster has turned. Return what has to be on disk before the actor sends anything more."""
        if release <= self.cluster:
            return ()
        self.cluster = release
        return (PeerStore(f"{_NAME}{release}", ""),)
