"""Create, sync and rename files so that they survive a power failure."""

import contextlib
import fcntl
import os
from pathlib import Path

# On macOS fsync() leaves the data in the drive's cache, and only this command flushes it. Other systems have no such command.
_FULL_SYNC: int | None = getattr(fcntl, "F_FULLFSYNC", None)


def sync_descriptor(descriptor: int) -> None:
    """Sync a file."""
    if _FULL_SYNC is None:
        os.fsync(descriptor)
    else:
        fcntl.fcntl(descriptor, _FULL_SYNC)


def sync_content(descriptor: int) -> None:
    """Sync a file of which neither the size nor the place on the disk has changed, which is cheaper."""
    if _FULL_SYNC is None:
        os.fdatasync(descriptor)
    else:
        fcntl.fcntl(descriptor, _FULL_SYNC)


def cache_in_small_pages(descriptor: int, size: int) -> None:
    """Load a synced file into the system's cache page by page, where the system can be told to.

    Linux caches a file that was written or read at once in pieces of megabytes. Each small write and sync then walks through a whole piece.
    """
    if hasattr(os, "posix_fadvise"):
        for advice in (os.POSIX_FADV_DONTNEED, os.POSIX_FADV_RANDOM):
            with contextlib.suppress(OSError):
                os.posix_fadvise(descriptor, 0, size, advice)
        os.pread(descriptor, size, 0)


def sync_entries(directory: Path) -> None:
    """Sync the names in a directory."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def move_durably(source: Path, target: Path) -> None:
    """Sync a complete file, and rename it. After a power failure, `target` is the complete file or what it was before."""
    descriptor = os.open(source, os.O_RDWR | os.O_CLOEXEC)
    try:
        sync_descriptor(descriptor)
    finally:
        os.close(descriptor)
    source.rename(target)
    sync_entries(target.parent)


def create_directory(directory: Path) -> None:
    """Create a directory and its missing parents, and sync their names."""
    if not directory.is_dir():
        create_directory(directory.parent)
        directory.mkdir(exist_ok=True)
        sync_entries(directory.parent)
