"""Measure the free pages of a database file, and return them to the file system in place.

SQLite's incremental vacuum moves the file's last page into a free one. That is an ordinary change within a transaction,
so it survives a power failure, and needs only room in the write-ahead log. The next checkpoint truncates the file.

A file must have been created or rebuilt with `auto_vacuum`. A migrated store may lack it.

At startup, a node spends up to two seconds on shrinking any file that is mostly free. It rebuilds an older file then if
at least half of the file and more than 16 MiB are free, the part in use is under 512 MiB, and a copy of that part takes
less than three quarters of the disk's free space. A wipe rebuilds a file of any size.
"""

import sqlite3
from time import monotonic
from typing import NamedTuple

ENABLE_SHRINKING = "PRAGMA auto_vacuum = INCREMENTAL"
"""Takes effect before the first table is created, or with the next VACUUM."""

_STEP_BYTES = 1024 * 1024
# SQLite searches its list of free pages for each page that it returns, so a long list needs smaller steps.
_STEP_SECONDS = 0.02


class Space(NamedTuple):
    """How the pages of a database are used."""

    used_bytes: int
    free_bytes: int

    @property
    def file_bytes(self) -> int:
        """The size of the file after the next checkpoint."""
        return self.used_bytes + self.free_bytes


def return_pages(connection: sqlite3.Connection, wanted_bytes: int, page_bytes: int) -> None:
    """Remove up to `wanted_bytes` of free pages in the open transaction, as far as one short step allows."""
    deadline = monotonic() + _STEP_SECONDS
    for _ in range(0, min(wanted_bytes, _STEP_BYTES), page_bytes):
        connection.execute("PRAGMA incremental_vacuum(1)").fetchall()
        if monotonic() > deadline:
            return
