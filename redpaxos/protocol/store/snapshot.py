"""Snapshots: the executor's state before a given slot.

A snapshot is split into parts that are small enough to write between two event loop iterations.

A snapshot is used only if it is complete, has the right digest, and was saved for this store. This node must also have
every state machine in the snapshot, except those that were never called. Otherwise the state comes from the log or, if
the log is truncated, from another replica. A machine that the snapshot lacks starts empty, unless the log already has
operations for it. Ongaro, "Consensus: Bridging Theory and Practice", section 5.
"""

from collections.abc import Iterable, Iterator
from copy import copy
from hashlib import blake2b
from typing import Protocol

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from redpaxos.protocol.store.formats import KNOWN_RELEASES, snapshot_format

PART_BYTES = 128 * 1024
"""A part ends with the value that reaches this size."""


class SnapshotPart(Struct, frozen=True, array_like=True, gc=False):
    """One part of the snapshot of the state before `slot`; parts are numbered from 0.

    The content of the last part is an Origin. Only the last part has a digest, which covers all contents.
    """

    slot: int
    number: int
    content: bytes
    digest: bytes = b""


class LogPosition(Struct, frozen=True, array_like=True, gc=False):
    """A position in the log: a slot, and about how many bytes were executed before it."""

    slot: int = 0
    executed_bytes: int = 0


class Origin(Struct, frozen=True, array_like=True, gc=False):
    """The store for which a snapshot was saved, and the snapshot's machines, sorted by name."""

    store_id: str
    machines: tuple[str, ...]
    # The possible truncation points, and the total bytes executed. A restarted replica continues from both.
    log_positions: tuple[LogPosition, ...] = (LogPosition(),)
    executed_bytes: int = 0
    # Another replica provided the state, and no majority digest has confirmed it since.
    is_unconfirmed: bool = False
    # The machines that were never called, which a node may lack. None in a snapshot by a node of release 4 or earlier.
    unused_machines: tuple[str, ...] | None = None
    # The largest state since the last compaction, so that a restart does not forget that the next one is due.
    peak_bytes: int = 0


def origin_of(store_id: str, machines: Iterable[str]) -> Origin:
    """Build the Origin for a snapshot of these machines. The order of the machines does not matter."""
    return Origin(store_id, tuple(sorted(machines)))


class SnapshotReader(Protocol):
    """The interface through which a replica reads its snapshots."""

    @property
    def durable_slot(self) -> int:
        """The slot of the last snapshot that is synced to disk, or 0 if none has been saved since startup."""
        ...

    @property
    def is_syncing(self) -> bool:
        """Whether a complete snapshot is still being synced, and does not yet replace the former one."""
        ...

    def saved(self) -> Iterable[SnapshotPart]:
        """Return the snapshot's parts, stopping before the first damaged part.

        Iterating over the result again rereads the parts. Raise StorageError if they cannot be read.
        """
        ...

    def read_back(self) -> Iterable[SnapshotPart]:
        """Return the parts as stored on disk, bypassing caches if possible. A read error counts as damage."""
        ...


class _HeadStart(Struct, frozen=True, array_like=True, gc=False):
    """A snapshot's first part, up to its release. replica/execution/executor.py defines the whole part."""

    slot: int
    digest: object = None
    clock: object = None
    opened_count: object = None
    digests: object = None
    leader_ballot: object = None
    missing_machines: object = None
    release: int = 1


def _possible_releases(first_content: bytes) -> Iterable[int]:
    """Return the release that a snapshot names, unless it is unknown. An unreadable first part rules out none."""
    try:
        release = msgspec.msgpack.decode(first_content, type=_HeadStart).release
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return KNOWN_RELEASES
    return (release,) if release in KNOWN_RELEASES else ()


class _Digests:
    """Computes the digest of a snapshot's contents, whose key is the format of a release.

    Without `releases`, the first content says which release that is.
    """

    def __init__(self, releases: Iterable[int] = ()) -> None:
        self._releases = releases
        self._has_begun = False
        self._digests: dict[int, blake2b] = {}

    def update(self, content: bytes) -> None:
        if not self._has_begun:
            self._has_begun = True
            for release in self._releases or _possible_releases(content):
                self._digests[release] = blake2b(digest_size=16, key=snapshot_format(release))
        for digest in self._digests.values():
            digest.update(content)

    def copy(self) -> _Digests:
        other = copy(self)
        other._digests = {release: digest.copy() for release, digest in self._digests.items()}  # noqa: SLF001
        return other

    def of(self, release: int) -> bytes:
        return self._digests[release].digest()

    def release_of(self, digest: bytes) -> int:
        """Return the release that has this digest, or 0 if none has."""
        return next((release for release in self._digests if self.of(release) == digest), 0)


class SnapshotWriter:
    """Splits one snapshot into parts."""

    def __init__(self, slot: int, contents: Iterator[bytes], origin: Origin, release: int = 1) -> None:
        self.slot = slot
        # The size of all parts so far.
        self.saved_bytes = 0
        self.is_done = False
        self._contents = contents
        self._origin = origin
        self._count = 0
        self._release = release
        self._digest = _Digests((release,))

    def next_part(self) -> SnapshotPart:
        """Return the next part; do not call it after the last one."""
        content = next(self._contents, None)
        self.is_done = content is None
        content = msgspec.msgpack.encode(self._origin) if content is None else content
        self._digest.update(content)
        part = SnapshotPart(self.slot, self._count, content, self._digest.of(self._release) if self.is_done else b"")
        self._count += 1
        self.saved_bytes += len(content)
        return part


class Verdict(Struct, frozen=True, gc=False):
    """The result of checking a snapshot.

    A usable snapshot covers everything below `slot`. Otherwise the slot is 0 and `problem` says why.
    """

    slot: int = 0
    saved_bytes: int = 0
    problem: str = ""
    # The snapshot's machines that were called, and that this node does not have.
    missing_machines: tuple[str, ...] = ()
    origin: Origin | None = None

    @property
    def lacks_machines(self) -> bool:
        """Whether this node needs further machines to use the snapshot."""
        return bool(self.missing_machines)


def check_snapshot(parts: Iterable[SnapshotPart], end_slot: int, origin: Origin) -> Verdict:
    """Check that a snapshot is complete, undamaged, of this origin, and not ahead of a log that ends at `end_slot`.

    If `parts` is empty, there is no snapshot, and the verdict reports no problem.
    """
    digest = _Digests()
    last: SnapshotPart | None = None
    saved_bytes = 0
    for number, part in enumerate(parts):
        follows_last = last is None or (not last.digest and last.slot == part.slot)
        if part.number != number or not follows_last:
            return Verdict(problem=f"part {number} of the snapshot is missing")
        digest.update(part.content)
        saved_bytes += len(part.content)
        last = part
    if last is None:
        return Verdict()
    if not last.digest:
        return Verdict(problem=f"the snapshot is incomplete: it ends after part {last.number}")
    if not digest.release_of(last.digest):
        return Verdict(
            problem="the digest of the snapshot is wrong: the file is damaged, or another version of redpaxos wrote it"
        )
    saved = msgspec.msgpack.decode(last.content, type=Origin)
    if saved.store_id != origin.store_id:
        return Verdict(problem=f"the snapshot belongs to store {saved.store_id}, this one is {origin.store_id}")
    # This node must have each of the snapshot's machines, except those that were never called.
    if missing := set(saved.machines).difference(origin.machines, saved.unused_machines or ()):
        given = ", ".join(origin.machines)
        return Verdict(
            problem=f"the snapshot contains the state machines {', '.join(saved.machines)}, this node has {given}",
            missing_machines=tuple(sorted(missing)),
        )
    if last.slot > end_slot:
        return Verdict(problem=f"the snapshot is of slot {last.slot}, and the log ends at {end_slot}")
    return Verdict(last.slot, saved_bytes, origin=saved)


def verify_in_steps(parts: Iterable[SnapshotPart], from_slot: int = 0) -> Iterator[bool]:
    """Verify a snapshot one part at a time. Yield a boolean for each part, and a final one.

    All the booleans are True if the snapshot is complete and undamaged, and its slot is `from_slot` or later.
    """
    digest = _Digests()
    slot = 0
    is_complete = False
    for number, part in enumerate(parts):
        digest.update(part.content)
        slot = part.slot if number == 0 else slot
        is_complete = bool(part.digest and digest.release_of(part.digest))
        yield (part.slot, part.number) == (slot, number) and (is_complete or not part.digest)
    yield is_complete and slot >= from_slot


class SnapshotCopier:
    """Copies another replica's snapshot into this store, part by part."""

    def __init__(self, slot: int, store_id: str) -> None:
        self.slot = slot
        self.next_number = 0
        self._store_id = store_id
        self._theirs = _Digests()

    def take(self, part: SnapshotPart) -> SnapshotPart | None:
        """Convert the next part for this store. Return None if it is the last part and its digest is wrong."""
        if not part.digest:
            self._theirs.update(part.content)
            self.next_number += 1
            return SnapshotPart(self.slot, part.number, part.content)
        # The last part is the origin. The copy names this store instead, and so needs a digest of its own.
        mine = self._theirs.copy()
        self._theirs.update(part.content)
        release = self._theirs.release_of(part.digest)
        if not release:
            return None
        origin = msgspec.msgpack.decode(part.content, type=Origin)
        content = msgspec.msgpack.encode(replace(origin, store_id=self._store_id, is_unconfirmed=True))
        mine.update(content)
        self.next_number += 1
        return SnapshotPart(self.slot, part.number, content, mine.of(release))


def split_into_parts(values: Iterable[object], sizes: Iterable[int]) -> Iterator[bytes]:
    """Encode the values in MessagePack, in lists of about a part's size.

    `sizes` has the approximate size of each value.
    """
    page: list[object] = []
    size = 0
    for value, value_bytes in zip(values, sizes, strict=True):
        page.append(value)
        size += value_bytes
        if size >= PART_BYTES:
            yield msgspec.msgpack.encode(page)
            page = []
            size = 0
    if page:
        yield msgspec.msgpack.encode(page)
