"""Add a full or an incremental backup to a directory of dated backups.

Commands may overlap without a lock, which shared storage often lacks, and which would suspend the increments during a
long full backup. A command checks its chain after adding an increment, and lists a chain again just before deleting it.
If one command still deletes what another continues, that increment expires like any other without a full backup.
"""

from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import NamedTuple

from redpaxos.admin.backup.expiry import Policy
from redpaxos.admin.backup.file import Header, Summary
from redpaxos.admin.backup.folder import Listing, list_backups, unused_path
from redpaxos.admin.backup.mounts import move_unless_taken, sync_directory
from redpaxos.admin.backup.predecessor import NoPredecessorError, Predecessor, find_predecessor
from redpaxos.admin.backup.progress import Progress
from redpaxos.admin.backup.retention import verify_and_prune
from redpaxos.admin.backup.scratch import scratch_in
from redpaxos.admin.backup.source import Source, take_backup
from redpaxos.client import Client
from redpaxos.errors import NotDoneError


class Added(NamedTuple):
    """A new file in the directory."""

    path: Path
    header: Header
    summary: Summary
    warnings: list[str]
    deleted: list[Path]


def add_backup(
    client: Client,
    cluster: str,
    directory: Path,
    keep_count: int,
    *,
    keep_day_count: int = 0,
    incremental: bool = False,
    allow_missing_machines: bool = False,
    timeout: float = 10.0,
    progress: Progress | None = None,
) -> Added:
    """Add one verified file, and keep `keep_count` full backups. Needs a quorum, and raises like take_backup().

    The last full backup of each of the last `keep_day_count` days that have one is kept too.

    If an incremental backup has no usable predecessor, the file is a full backup, and a warning says why.
    """

    def take(predecessor: Predecessor | None, path: Path) -> tuple[Header, Summary]:
        return take_backup(
            client,
            cluster,
            path,
            allow_missing_machines=allow_missing_machines,
            timeout=timeout,
            progress=progress,
            predecessor=predecessor,
        )

    added = None
    warnings = []
    try:
        earlier = list_backups(directory, cluster)
        if incremental:
            try:
                # Checking the files may take longer than a node waits, so the backup gets a later moment than this.
                with closing(Source(client, timeout)) as source:
                    slot = source.moment.slot
                predecessor = find_predecessor(earlier, source.cluster_id, slot)
                increment = _write(directory, earlier, partial(take, predecessor))
                _delete_if_orphaned(increment.path, predecessor)
                added = increment
            except NoPredecessorError as error:
                warnings.append(f"took a full backup, because {error}")
        added = added or _write(directory, earlier, partial(take, None))
    except OSError as error:
        raise NotDoneError(f"cannot write to {directory}: {error.strerror}") from error
    pruned = verify_and_prune(added.path, Policy(keep_count, keep_day_count), progress, earlier)
    return added._replace(warnings=warnings + pruned.warnings, deleted=pruned.deleted)


def _write(directory: Path, earlier: Listing, take: Callable[[Path], tuple[Header, Summary]]) -> Added:
    """Take a backup, and only then choose its name, because another command may have begun in the same second."""
    bases = {header.base for header in earlier.increments.values()}
    with scratch_in(directory) as scratch:
        unnamed = scratch / "backup"
        header, summary = take(unnamed)
        path = unused_path(directory, header, bases)
        while not move_unless_taken(unnamed, path):
            path = unused_path(directory, header, bases)
    sync_directory(directory)
    return Added(path, header, summary, [], [])


def _delete_if_orphaned(increment: Path, predecessor: Predecessor) -> None:
    """Delete a new increment, and raise NoPredecessorError, if one of its earlier files is gone."""
    for path in predecessor.paths:
        if not path.exists():
            increment.unlink(missing_ok=True)
            raise NoPredecessorError(f"{path.name} was deleted during the incremental backup")
