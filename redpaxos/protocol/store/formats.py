"""Releases: one number determines the wire and disk formats, and the behaviour of commands.

The cluster version is the release that all nodes use, even if they support a later one (replica/execution/upgrade.py).
Each format number belongs to exactly one release. A node that cannot read some data can therefore report which release
wrote it:

    release   wire version   store format (SQLite, journal)   snapshot format
    1         10             11, 12                           5
    2         11             13, 14                           6
    3         12             15, 16                           7
    4         13             17, 18                           8
    5         14             19, 20                           9
    6         15             21, 22                           10
    7         16             23, 24                           11
    8         17             25, 26                           12
    9         18             27, 28                           13
    10        19             29, 30                           14
    11        20             31, 32                           15
    12        21             33, 34                           16
    15        24             39, 40                           19
    16        25             41, 42                           20

Release N is named after version 0.N, which introduced it. A version that changes no format and no rule of execution
keeps the previous release, so it can be downgraded at any time. No later release takes that version's number.
"""

from collections.abc import Iterable

from redpaxos.protocol.errors import ConfigurationError
from redpaxos.protocol.releases import FIRST_RELEASE
from redpaxos.protocol.store.records import PeerStore

RELEASE = 16
"""The release of this code."""

KEPT_RELEASES = {13: 12, 14: 12}
"""The release of each version 0.N that introduced none, by N."""

KNOWN_RELEASES = tuple(each for each in range(1, RELEASE + 1) if each not in KEPT_RELEASES)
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


def is_journaled(format_number: int) -> bool:
    """Return whether a store of this format has its latest writes in a journal."""
    return format_number == store_format(release_of_store(format_number), has_journal=True)


def snapshot_format(release: int) -> bytes:
    """Return the format number of a snapshot, which is used as the hash key of the snapshot's digest."""
    return b"%d" % (4 + release)


def require_known(release: int) -> None:
    """Raise ConfigurationError if the cluster upgrades to a release that is newer than this code."""
    if release > RELEASE:
        raise ConfigurationError(
            f"the cluster version is 0.{release}, and this node supports at most 0.{RELEASE}: upgrade it"
        )


def recorded_release(names: Iterable[str]) -> int:
    """Return the cluster version recorded in the names of PeerStore records."""
    return max((int(name.removeprefix(_NAME)) for name in names if name.startswith(_NAME)), default=1)


class Releases:
    """One event loop's knowledge of releases. The event loop updates it from incoming frames, and the roles read it."""

    __slots__ = ("cluster", "executed", "offered")

    def __init__(self) -> None:
        # The cluster version that the store has recorded. It never decreases. FIRST_RELEASE means that none is
        # recorded. No role sees that value, because the event loop raises it to OLDEST_RELEASE before its first cycle.
        self.cluster = FIRST_RELEASE
        # The release under which this node's replica executes commands. It is FIRST_RELEASE until the replica has
        # executed an `Upgrade`, in a new cluster too.
        self.executed = FIRST_RELEASE
        # The highest cluster version that each node supports, according to its last message.
        self.offered: dict[str, int] = {}

    def turn_to(self, release: int) -> tuple[PeerStore, ...]:
        """Raise the cluster version. Return the records that must be on disk before anything else is sent."""
        if release <= self.cluster:
            return ()
        self.cluster = release
        return (PeerStore(f"{_NAME}{release}", ""),)
