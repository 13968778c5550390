"""Choose the file that an incremental backup continues, and decide whether that file is usable.

There is no usable file in an empty directory, after a restore or an erasure, and if an earlier file is missing or
damaged. The command verifies its predecessor, but earlier files only if their sizes or times have changed.
"""

from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from redpaxos.admin.backup.chain import opened_part, require_predecessor, stamp_of
from redpaxos.admin.backup.file import INCREMENTAL_FORMAT, Header, read_header, verified_checksum
from redpaxos.admin.backup.folder import TIME_FORMAT, Listing, time_in
from redpaxos.admin.backup.state import State
from redpaxos.errors import NotDoneError, RejectedError
from redpaxos.protocol.releases import STREAM_RELEASE


class NoPredecessorError(Exception):
    """A full backup is needed. The message says why."""


class Predecessor(NamedTuple):
    """The last file of an intact chain."""

    # The chain's files, from this one back to the full backup.
    paths: list[Path]
    header: Header
    checksum: str
    stamp: str

    def continued_by(self, header: Header) -> Header:
        """Turn the header of a full backup into that of the next increment."""
        return replace(
            header,
            format=INCREMENTAL_FORMAT,
            base=self.paths[-1].name,
            earlier_file_count=len(self.paths),
            previous=self.paths[0].name,
            previous_sha256=self.checksum,
            previous_stamp=self.stamp,
        )


def require_usable(predecessor: Predecessor, state: State) -> None:
    """Raise NoPredecessorError unless the chain's entries are those of this state, apart from appends and trims.

    This is the only place that decides so. It sees the moment of the new backup, before anything is written.
    """
    former = predecessor.header
    moment = state.moment
    name = predecessor.paths[0].name
    if former.cluster_id != state.cluster_id:
        raise NoPredecessorError(f"{name} has another cluster ID")
    if former.release < STREAM_RELEASE:
        raise NoPredecessorError(f"{name} was written by redpaxos 0.{former.release}, which saves no times")
    if not former.has_quorum:
        raise NoPredecessorError(f"{name} was taken without a quorum, and may have writes that failed")
    # If all nodes return to snapshots of their volumes, the cluster keeps its id, and uses slots and revisions again.
    is_ahead = former.log_revision >= moment.end_revision or former.slot > state.slot_after(former.log_revision)
    if is_ahead or state.time_of(former.log_revision) not in (0, former.last_time):
        raise NoPredecessorError(f"{name} has writes that the cluster lacks")
    if former.erased_count != moment.erased_count:
        raise NoPredecessorError(f"entries were erased after {name}")
    if former.slot < moment.stream_erased_end:
        raise NoPredecessorError(f"a stream was erased after {name}")


def find_predecessor(listing: Listing, cluster_id: str, slot: int) -> Predecessor:
    """Return the newest file in the chains of the newest full backup. Raises NoPredecessorError unless it is intact.

    A full backup with this cluster id, and at most this slot, is preferred to any other.
    """
    own = [path for path, header in listing.full.items() if header.cluster_id == cluster_id and header.slot <= slot]
    base = next(iter(own or listing.full), None)
    now = datetime.now(UTC).strftime(TIME_FORMAT)
    for path, reason in listing.unreadable.items():
        # Such a file may be the newest. It causes one full backup, but must not cause one in every run.
        if base is None or time_in(base) < time_in(path) <= now:
            raise NoPredecessorError(f"{path.name} is unusable: {reason}")
    if base is None:
        raise NoPredecessorError("the directory has no full backup of this cluster")
    try:
        return _checked(next(iter(listing.increments_of(base)), base))
    except (RejectedError, NotDoneError) as error:
        raise NoPredecessorError(str(error)) from error


def _checked(path: Path) -> Predecessor:
    """Verify a file, and each earlier file that has changed since its successor verified it.

    Reading the unchanged files too would make an incremental backup as slow as the log is long.
    """
    with opened_part(path) as file:
        found = Predecessor(
            [path], read_header(file, str(path)), stamp=stamp_of(file), checksum=verified_checksum(file)
        )
    successor = found.header
    while successor.previous:
        path = path.with_name(successor.previous)
        with opened_part(path) as file:
            if stamp_of(file) != successor.previous_stamp:
                require_predecessor(path, verified_checksum(file), successor)
            successor = read_header(file, str(path))
        found.paths.append(path)
    return found
