"""Verify a new backup in a directory of dated backups, and delete the oldest with their increments.

A damaged file must not take an intact one's place. So before it deletes anything, the command verifies the previous
full backup, and those that have changed since an increment followed. It deletes the files that follow a missing one.
"""

import os
from contextlib import suppress
from pathlib import Path

from redpaxos.admin.backup.chain import open_backup, opened_part, stamp_of
from redpaxos.admin.backup.file import BackupFile, Header, verified_checksum
from redpaxos.admin.backup.folder import Listing, list_backups
from redpaxos.admin.backup.progress import Progress
from redpaxos.admin.backup.saving import why_kept
from redpaxos.errors import NotDoneError, RejectedError


def verify_and_prune(
    new: Path, keep_count: int, progress: Progress | None = None, earlier: Listing | None = None
) -> list[str]:
    """Verify a new backup, delete the oldest superseded full backups until `keep_count` remain, and return warnings.

    A backup with another cluster ID, or with data that the new one lacks, is neither counted nor deleted. A cluster
    that lost its disks and bootstrapped again therefore cannot evict the backups of its predecessor.

    `earlier` lists the files from before the new backup began. Only those are deleted, so that overlapping commands
    cannot delete each other's results.
    """
    try:
        header = _verified(new, progress)
        listing = list_backups(new.parent, header.cluster)
        reasons = listing.unreadable | {path: why_kept(former, header) for path, former in listing.full.items()}
        older = _older_than(new, header, earlier or listing)
        superseded = [path for path in listing.full if path in older and not reasons[path]]
        surplus, warnings = _surplus(superseded, keep_count - 1, listing)
        reasons |= {base: _why_needed(base, listing, header) for base in surplus}
        deletable = [base for base in surplus if not reasons[base]]
        if deletable and header.previous:
            # So far, only their sizes and times vouch for the increment's earlier files.
            _verified(new, progress, is_whole_chain=True)
        for base in deletable:
            # In this order, an interruption leaves only files that can be restored.
            for path in [*listing.increments_of(base), base]:
                path.unlink(missing_ok=True)
        # This needs a new listing, because an overlapping command may just have continued a deleted chain.
        _delete_orphans(list_backups(new.parent, header.cluster), header)
    except OSError as error:
        raise NotDoneError(f"{new} was written, but old backups could not be deleted: {error}") from error
    return [f"{path} is kept, because {reason}" for path, reason in reasons.items() if reason] + warnings


def _verified(path: Path, progress: Progress | None, *, is_whole_chain: bool = False) -> Header:
    """Read a new backup and return its header. Delete a damaged backup, so that later runs do not count it."""
    try:
        with path.open("rb") as file:
            backup = open_backup(file, progress=progress) if is_whole_chain else BackupFile(file, progress=progress)
    except RejectedError as error:
        with suppress(OSError):
            path.unlink()
        advice = f"check the disk, and take a full backup ({error})" if is_whole_chain else "check the disk"
        raise NotDoneError(f"{path} failed verification, so all older backups are kept: {advice}") from error
    return backup.header


def _older_than(new: Path, header: Header, listing: Listing) -> set[Path]:
    """Return the full backups that precede the new file or, if that is an increment, its base."""
    if not header.previous:
        return listing.full.keys() - {new}
    # The command that wrote a backup with the same slot may be deleting the base.
    base = listing.full.get(new.with_name(header.base))
    return {path for path, former in listing.full.items() if base is not None and former.slot < base.slot}


def _surplus(superseded: list[Path], kept_count: int, listing: Listing) -> tuple[list[Path], list[str]]:
    """Return the full backups after the first `kept_count` intact ones, and a warning for each damaged one before.

    Reading all kept files would multiply a backup's cost. So this verifies only the newest, and those that have changed
    since an increment continued them.
    """
    warnings: list[str] = []
    if len(superseded) <= kept_count:
        return [], warnings
    stamps = {header.previous: header.previous_stamp for header in listing.increments.values()}
    for index, path in enumerate(superseded):
        intact_count = index - len(warnings)
        if intact_count == kept_count:
            return superseded[index:], warnings
        try:
            with opened_part(path) as file:
                if not intact_count or stamps.get(path.name) not in (None, stamp_of(file)):
                    verified_checksum(file)
        except (RejectedError, NotDoneError) as error:
            warnings.append(f"{path} does not count as a backup, so replace it with a copy or delete it: {error}")
    return [], warnings


def _why_needed(base: Path, listing: Listing, new: Header) -> str:
    """Return why an increment of this full backup must be kept, or an empty string."""
    for path in listing.increments_of(base):
        if reason := why_kept(listing.increments[path], new):
            return f"{path.name} needs it, which is kept because {reason}"
    return ""


def _delete_orphans(listing: Listing, new: Header) -> None:
    """Delete the superseded increments that lack an earlier file, as after the `--keep` of a release before 10."""
    for path, header in reversed(listing.increments.items()):
        if why_kept(header, new):
            continue
        try:
            os.lstat(path.with_name(header.previous))
        except FileNotFoundError:
            path.unlink(missing_ok=True)
