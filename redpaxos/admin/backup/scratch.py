"""Keep a backup's unfinished files in a private directory.

The backup removes the directory at its end; after a kill, the next backup does.
"""

import secrets
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from redpaxos.actors.storage.system import lock_file

_NAME = ".redpaxos-backup-{}.partial"
_LOCK = "lock"


@contextmanager
def scratch_in(parent: Path) -> Iterator[Path]:
    """Make a directory in `parent`, and remove it afterwards.

    First remove the directories that killed backups have left there.
    """
    for other in parent.glob(_NAME.format("*")):
        _remove_if_abandoned(other)
    # The name is known before the directory exists, so that a signal at any moment finds the clean-up ready.
    scratch = parent / _NAME.format(secrets.token_hex(8))
    try:
        scratch.mkdir(0o700)
        with (scratch / _LOCK).open("wb", buffering=0) as lock:
            # A file system without locks leaves the file empty, and no other backup then removes the directory.
            with suppress(OSError):
                lock_file(lock, wait=True)
                lock.write(b"locked while a backup uses this directory\n")
            yield scratch
    finally:
        shutil.rmtree(scratch, ignore_errors=True)


def _remove_if_abandoned(scratch: Path) -> None:
    """Remove a directory whose lock was taken once, and is free now."""
    with suppress(OSError):
        # A mounted object store cannot reopen the file for writing, without which NFS grants only a shared lock.
        with (scratch / _LOCK).open("rb") as lock:
            lock_file(lock, shared=True)
            was_locked = bool(lock.read(1))
        if was_locked:
            shutil.rmtree(scratch)
