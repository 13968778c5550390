"""Overwrite a database with a copy of its rows, so that its file keeps nothing that was deleted.

SQLite's `secure_delete` is not enough, because it misses the copies that remain when rows move between pages. A plain
VACUUM makes its copy in memory, or outside the data directory. So the copy is made beside the database, and is written
back in one transaction. After a crash, the database is either the old one or the new one, and the copy is never needed.
"""

import contextlib
import shutil
import sqlite3
from pathlib import Path

from redpaxos.actors.storage.files import private

# This much must stay free for the node's other store, which keeps writing.
_RESERVED_BYTES = 256 * 1024 * 1024
# The write-ahead log has a header for each page, and a file that shrinks in place has a map of its pages.
_OVERHEAD = 1.03


def why_no_room(path: Path, used_bytes: int) -> str:
    """Return why the disk cannot hold the copy and the write-ahead log of a rebuild, or an empty string."""
    needed_bytes = 2 * used_bytes * _OVERHEAD + _RESERVED_BYTES
    free_bytes = shutil.disk_usage(path).free
    if free_bytes >= needed_bytes:
        return ""
    return f"needs {needed_bytes / 1e6:,.0f} MB of free disk space for {path}, and has {free_bytes / 1e6:,.0f} MB"


def overwrite_with_copy(connection: sqlite3.Connection, path: Path) -> bool:
    """Replace all pages in the write-ahead log. Return False if the disk became full, which changes nothing."""
    try:
        copy = private(_copy_of(path))
        connection.execute("VACUUM INTO ?", (str(copy),))
        with contextlib.closing(sqlite3.connect(f"{copy.as_uri()}?immutable=1", uri=True)) as source:
            source.backup(connection)
    except sqlite3.OperationalError as error:
        if error.sqlite_errorcode != sqlite3.SQLITE_FULL:
            raise
        return False
    finally:
        remove_copy(path)
    return True


def remove_copy(path: Path) -> None:
    """Remove the copy of this database, if there is one."""
    for suffix in ("-journal", ""):
        copy = _copy_of(path, suffix)
        if copy.exists():
            copy.unlink()


def _copy_of(path: Path, suffix: str = "") -> Path:
    """Return the copy's path. If the database is a link, the copy lies on the disk of its target."""
    return Path(f"{path.resolve()}-copy{suffix}")
