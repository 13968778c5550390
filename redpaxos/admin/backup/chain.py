"""Read an incremental backup and its earlier files as one backup.

A *chain* consists of a full backup, its *base*, and of *increments*, each of which names its predecessor and that
file's checksum. An increment has the entries and the streams' last versions that are new since its predecessor, and
everything else whole. Overlapping commands may continue the same predecessor, so chains can share their first files.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from operator import attrgetter
from pathlib import Path
from typing import BinaryIO, NamedTuple, cast

from msgspec.structs import replace

from redpaxos.admin.backup.file import (
    Backup,
    BackupFile,
    DelaysMark,
    EntryRecord,
    Header,
    Record,
    StreamRecord,
    verified_checksum,
)
from redpaxos.admin.backup.log import by_command, remains_of
from redpaxos.admin.backup.progress import Progress
from redpaxos.errors import NotDoneError, RejectedError


def open_backup(file: BinaryIO, *, progress: Progress | None = None) -> Backup:
    """Verify a backup, with the earlier files beside it if it is incremental.

    Raises RejectedError, with the file's name, if any of them is missing, damaged or foreign.
    """
    last = BackupFile(file, progress=progress)
    if not last.header.previous:
        return last
    name = getattr(file, "name", None)
    if not isinstance(name, str) or not os.path.isfile(name):
        raise RejectedError(
            f"this backup is incremental, and needs {last.header.previous}: instead of a pipe, name the file in the "
            "directory that has the earlier files"
        )
    path = Path(name)
    is_link_from_elsewhere = path.is_symlink() and not os.path.exists(path.with_name(last.header.previous))
    return BackupChain(last, path.resolve() if is_link_from_elsewhere else path, progress)


@contextmanager
def opened_part(path: Path) -> Iterator[BinaryIO]:
    """Open a file of a chain. Raises RejectedError if it is missing, and NotDoneError if it cannot be read."""
    try:
        if not path.is_file():
            raise RejectedError(f"{path} is missing, and the incremental backups after it need that file")
        with path.open("rb") as file:
            yield file
    except OSError as error:
        raise NotDoneError(f"cannot read {path}: {error.strerror}") from error


def stamp_of(file: BinaryIO) -> str:
    """Return a text that changes whenever the file is written or replaced."""
    status = os.fstat(file.fileno())
    return f"{status.st_size} {status.st_mtime_ns} {status.st_ctime_ns}"


def require_predecessor(path: Path, checksum: str, successor: Header) -> None:
    """Raise RejectedError unless the file with this checksum is the one that `successor` continues."""
    if checksum != successor.previous_sha256:
        raise RejectedError(f"{path} is another backup than the one that the incremental backups after it continue")


class _Part(NamedTuple):
    """A verified file, which is closed between reads, because a process may not open as many files as a chain has."""

    path: Path
    stamp: str
    backup: BackupFile

    def entries(self) -> Iterator[EntryRecord]:
        try:
            with opened_part(self.path) as file:
                if stamp_of(file) != self.stamp and verified_checksum(file) != self.backup.checksum:
                    raise NotDoneError(f"{self.path} has changed since it was checked")
                yield from self.backup.records(EntryRecord, reopened=file)
        except RejectedError as error:
            raise NotDoneError(str(error)) from error  # The restore has begun, and can resume once the file is back.


class BackupChain:
    """Has the records of a sparse full backup at the moment of the chain's last file."""

    def __init__(self, last: BackupFile, path: Path, progress: Progress | None) -> None:
        self._last = last
        self.header = last.header
        # This checksum covers those of the earlier files, so it identifies the whole chain to a resumed restore.
        self.checksum = last.checksum
        streams = {stream.name: stream for stream in last.records(StreamRecord)}
        self._earlier: list[_Part] = []
        successor = last.header
        while successor.previous:
            path = path.with_name(successor.previous)
            with opened_part(path) as file:
                part = _Part(path, stamp_of(file), BackupFile(file, progress=progress))
                require_predecessor(path, part.backup.checksum, successor)
                for stream in part.backup.records(StreamRecord):
                    streams.setdefault(stream.name, stream)
            if part.backup.count(EntryRecord) and part.backup.header.log_revision >= last.summary.first_id_revision:
                self._earlier.append(part)
            successor = part.backup.header
        self._earlier.reverse()
        self._streams = sorted(streams.values(), key=attrgetter("revision"))
        self.has_erased = last.has_erased or any(part.backup.has_erased for part in self._earlier)
        entry_count = last.header.log_revision + 1 - last.summary.first_revision
        self.summary = replace(last.summary, entries=entry_count, streams=len(streams))

    def records[R: Record](self, kind: type[R]) -> Iterator[R]:
        """Yield the records of one kind. Only one such iteration may be in progress."""
        if kind is EntryRecord:
            return cast("Iterator[R]", self._entries())
        if kind is StreamRecord:
            return cast("Iterator[R]", iter(self._streams))
        return self._last.records(kind)

    def count[R: Record](self, kind: type[R]) -> int:
        """Return the number of records of one kind. For entries, that includes those which a later trim drops."""
        if kind in (EntryRecord, DelaysMark):
            return self._last.count(kind) + sum(part.backup.count(kind) for part in self._earlier)
        return len(self._streams) if kind is StreamRecord else self._last.count(kind)

    def _entries(self) -> Iterator[EntryRecord]:
        """Yield the entries of all files, as the trims up to the last file have left them."""
        for part in self._earlier:
            for entries in by_command(part.entries()):
                if entries[0].revision >= self.summary.first_id_revision:
                    yield from remains_of(entries, self.summary.first_revision)
        yield from self._last.records(EntryRecord)
