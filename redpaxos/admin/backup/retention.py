"""Manage a directory of timestamped backups: name a new backup, verify it, and delete the oldest."""

import re
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

from redpaxos.admin.backup.file import BackupFile, Header, read_header
from redpaxos.admin.backup.progress import Progress
from redpaxos.admin.backup.saving import why_kept
from redpaxos.errors import NotDoneError, RejectedError


def dated_path(directory: Path, cluster: str) -> Path:
    """Return the path for a backup that is taken now. The names of one cluster's backups sort by time."""
    return directory / f"{cluster}-{datetime.now(UTC):%Y%m%dT%H%M%SZ}.backup"


def verify_and_prune(new: Path, keep_count: int, progress: Progress | None = None) -> list[str]:
    """Verify a new backup, delete the oldest superseded backups until `keep_count` remain, and return warnings.

    A backup with another cluster ID, or with data that the new one lacks, is neither counted nor deleted. A cluster
    that lost its disks and bootstrapped again therefore cannot evict the backups of its predecessor.
    """
    try:
        header = _verified(new, progress)
        pattern = re.compile(re.escape(header.cluster) + r"-\d{8}T\d{6}Z\.backup")
        # The new file is never a candidate, even if the clock was set back.
        others = [path for path in new.parent.iterdir() if path != new and pattern.fullmatch(path.name)]
        reasons = {path: _why_protected(path, header) for path in sorted(others, reverse=True) if path.is_file()}
        superseded = [path for path, reason in reasons.items() if not reason]
        for path in superseded[keep_count - 1 :]:
            path.unlink(missing_ok=True)
    except OSError as error:
        raise NotDoneError(f"{new} was written, but old backups could not be deleted: {error}") from error
    return [f"{path} is kept, because {reason}" for path, reason in reasons.items() if reason]


def _verified(path: Path, progress: Progress | None) -> Header:
    """Read a new backup and return its header. Delete a damaged backup, so that later runs do not count it."""
    try:
        with path.open("rb") as file:
            return BackupFile(file, progress=progress).header
    except RejectedError as error:
        with suppress(OSError):
            path.unlink()
        raise NotDoneError(f"{path} failed verification, so all older backups are kept: check the disk") from error


def _why_protected(path: Path, new: Header) -> str:
    """Return why the new backup does not supersede this file, or an empty string if it does."""
    try:
        with path.open("rb") as file:
            return why_kept(read_header(file, "it"), new)
    except RejectedError as error:
        return str(error)
    except OSError as error:
        return f"it cannot be read ({error.strerror})"
