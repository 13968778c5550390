"""Create, sync and rename files durably, detect files that were moved or deleted, and measure sync times."""

import contextlib
import os
import time
from bisect import bisect_left
from collections import deque
from collections.abc import Sequence
from operator import attrgetter
from pathlib import Path
from typing import Any

from redpaxos.storage.error_messages import displaced
from redpaxos.storage.system import HAS_DISK_STORES

# On macOS fsync() leaves the data in the drive's cache, and only this command flushes it.
# Other systems have no such command.
_FULL_SYNC: int | None = None
if HAS_DISK_STORES:
    import fcntl

    _FULL_SYNC = getattr(fcntl, "F_FULLFSYNC", None)

PIECE_BYTES = 64 * 1024
"""A whole file is read or written in pieces of this size. After freeing a large buffer, glibc keeps twice as much."""
# Without readahead each read waits for the disk, so one read covers this many pieces.
_PIECE_COUNT = 128

# The upper bounds of the histogram's buckets, in seconds.
SYNC_BUCKETS = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0)
# The median covers the syncs within this time window, up to a maximum count.
_RECENT_SECONDS = 60.0
_RECENT_COUNT = 256
# Two changes to a directory within this interval may get the same timestamp, because file systems use a coarse clock.
_TICK_NANOSECONDS = 20_000_000
# Some file systems have a timestamp resolution of one or two seconds.
_SECOND_NANOSECONDS = 1_000_000_000

_GONE = (FileNotFoundError, NotADirectoryError)
_identity = attrgetter("st_dev", "st_ino")
# This changes when a directory entry is created, removed or replaced, or when the path resolves to another directory.
_version = attrgetter("st_dev", "st_ino", "st_ctime_ns")


class HeldFiles:
    """The open files of one directory, which must stay at their paths.

    Writes and syncs still succeed after a file is deleted, moved or replaced, but the next start would not find the
    data.
    """

    def __init__(self, paths: Sequence[Path]) -> None:
        # The paths are absolute, because an application may change its working directory.
        self._identities = {path.absolute(): _identity(path.stat()) for path in paths}
        self._directory = os.fsencode(paths[0].absolute().parent)
        # A version of the directory in which all files were at their paths.
        self._checked_version: tuple[int, ...] = ()

    def check(self) -> None:
        """Raise StoreDamagedError if a file was deleted, moved or replaced.

        Every vote waits for this check, so the individual files are examined only if the directory has changed.
        """
        try:
            if _version(os.stat(self._directory)) == self._checked_version:
                return
        except _GONE:
            pass  # check_each() raises the error.
        self.check_each()

    def size_bytes(self) -> int:
        """Return the total size of the files. Raise StoreDamagedError if one was deleted, moved or replaced."""
        self.check()
        return sum(path.stat().st_size for path in self._identities)

    def check_each(self) -> None:
        """Like check(), but always examine every file."""
        now = time.time_ns()
        try:
            # Read the directory first, so that a change during the loop gives it a different version.
            directory = os.stat(self._directory)
            for path, identity in self._identities.items():
                if _identity(path.stat()) != identity:
                    raise displaced(path)
        except _GONE as error:
            raise displaced(Path(os.fsdecode(error.filename))) from error
        # Cache the version only once any later change is certain to give the directory a different timestamp.
        has_fractions = directory.st_ctime_ns % _SECOND_NANOSECONDS
        tick = _TICK_NANOSECONDS if has_fractions else 2 * _SECOND_NANOSECONDS
        if abs(now - directory.st_ctime_ns) > tick:
            self._checked_version = _version(directory)


class SyncTimes:
    """Statistics on the duration of one store's synced writes."""

    def __init__(self) -> None:
        # A histogram of sync times: a non-cumulative count for each bucket, plus one for slower syncs.
        self._counts = [0] * (len(SYNC_BUCKETS) + 1)
        self._sum_seconds = 0.0
        # When each of the latest syncs ended, and how long it took.
        self._recent: deque[tuple[float, float]] = deque(maxlen=_RECENT_COUNT)
        # The end and the duration of the latest sync in each bucket.
        self._latest: dict[int, tuple[float, float]] = {}
        # The end time and duration of each sync that is not counted yet. A vote waits for note(), so syncs are counted
        # in batches.
        self._new: list[tuple[float, float]] = []

    def note(self, began: float) -> None:
        """Record a sync that has just ended. `began` is its start time on the monotonic clock."""
        now = time.monotonic()
        self._new.append((now, now - began))
        if len(self._new) >= _RECENT_COUNT:
            self._count_new()

    def _count_new(self) -> None:
        """Add the pending syncs to the histogram and to the list of recent syncs."""
        for at, seconds in self._new:
            bucket = bisect_left(SYNC_BUCKETS, seconds)
            self._counts[bucket] += 1
            self._sum_seconds += seconds
            self._latest[bucket] = at, seconds
        self._recent += self._new
        self._new.clear()

    def report(self) -> dict[str, Any]:
        """Return the histogram, and the approximate median and maximum of the last minute.

        Both are 0 if there was no sync in that minute.
        """
        self._count_new()
        since = time.monotonic() - _RECENT_SECONDS
        recent = sorted(seconds for at, seconds in self._recent if at > since) or [0.0]
        # A slow sync may have left `_recent` already, but it is still the latest in its bucket.
        latest = [seconds for at, seconds in self._latest.values() if at > since]
        return {
            "counts": self._counts.copy(),
            "sum_seconds": self._sum_seconds,
            "median_seconds": recent[(len(recent) - 1) // 2],
            "longest_seconds": max(recent + latest),
        }


def sync_descriptor(descriptor: int) -> None:
    """Sync a file."""
    if _FULL_SYNC is None:
        os.fsync(descriptor)
    else:
        fcntl.fcntl(descriptor, _FULL_SYNC)


def sync_content(descriptor: int) -> None:
    """Sync only a file's data, which is cheaper. Its size and its location on disk must be unchanged."""
    if _FULL_SYNC is None:
        os.fdatasync(descriptor)
    else:
        fcntl.fcntl(descriptor, _FULL_SYNC)


def cache_in_small_pages(descriptor: int, size: int) -> None:
    """Load a synced file into the page cache as individual pages, if the system supports that.

    If a file is written or read in one call, Linux caches it in chunks of several megabytes. Each small write and sync
    then has to traverse a whole chunk.
    """
    if hasattr(os, "posix_fadvise"):
        # Drop the cached chunks and disable readahead, so that the read below caches individual pages.
        for advice in (os.POSIX_FADV_DONTNEED, os.POSIX_FADV_RANDOM):
            with contextlib.suppress(OSError):
                os.posix_fadvise(descriptor, 0, size, advice)
        pieces = [bytearray(PIECE_BYTES)] * _PIECE_COUNT
        for offset in range(0, size, _PIECE_COUNT * PIECE_BYTES):
            os.preadv(descriptor, pieces, offset)


def sync_entries(directory: Path) -> None:
    """Sync a directory's entries."""
    if not HAS_DISK_STORES:  # Windows cannot open a directory. Only a backup file is written there.
        return
    descriptor = os.open(directory, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def move_durably(source: Path, target: Path) -> None:
    """Sync a complete file, and rename it.

    After a power failure, `target` is either the complete file or unchanged.
    """
    descriptor = os.open(source, os.O_RDWR)
    try:
        sync_descriptor(descriptor)
    finally:
        os.close(descriptor)
    source.replace(target)
    sync_entries(target.parent)


def private(path: Path) -> Path:
    """Create the file if it is missing, with permissions that let only its owner read it. Return the path.

    SQLite gives its write-ahead log the same permissions as the database.
    """
    path.touch(0o600)
    return path


def create_directory(directory: Path, mode: int = 0o700) -> None:
    """Create a directory that only its owner can access, including missing parents, and sync their entries."""
    if not directory.is_dir():
        if not directory.parent.exists():
            create_directory(directory.parent, mode=0o777)  # Parents get the default mode, as with `mkdir -p`.
        directory.mkdir(mode, exist_ok=True)
        sync_entries(directory.parent)
