"""Read a replica's log page by page, and ahead of a backup's moment if the node cannot hold the log.

A node before release 10 stops serving an entry as soon as it is trimmed. Under steady retention, the oldest entries of
a moment are gone a second later, so no backup would be complete. Entries never change, so they are copied first.
"""

import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import msgspec
from msgspec.structs import replace

from redpaxos.errors import NotDoneError
from redpaxos.paxos.messages.backups import BackupPage
from redpaxos.paxos.slots.placeholders import trimmed_value

ReadPage = Callable[[int], BackupPage]
"""Returns the page of the log from a revision on."""


def log_pages(node: str, read: ReadPage, revision: int, end: int) -> Iterator[BackupPage]:
    """Yield the pages between two revisions. The `position` of each is its first revision, whatever the release."""
    while revision < end:
        page = read(revision)
        revision = max(revision, page.first_id_revision, page.position)
        begins_there = bool(page.entries) and page.entries[0].revision == revision
        if revision < end and not begins_there:
            raise NotDoneError(f"node {node} does not have revision {revision} of the log: try again")
        yield replace(page, position=revision)
        revision += len(page.entries)


class ReadAhead:
    """Consecutive pages of the log from a revision on, in an anonymous temporary file. Close it when done."""

    def __init__(self, node: str, read: ReadPage, revision: int, directory: Path | None) -> None:
        self._node = node
        self._read = read
        self._file = tempfile.TemporaryFile(buffering=0, dir=directory)  # noqa: SIM115
        self._sizes: list[int] = []
        self._end = revision
        self._is_full = False

    def extend(self, end: int) -> None:
        """Copy the next pages up to this revision, or as many as the disk has room for."""
        if self._is_full:
            return
        for page in log_pages(self._node, self._read, self._end, end):
            encoded = msgspec.msgpack.encode(page)
            try:
                self._is_full = self._file.write(encoded) != len(encoded)
            except OSError:
                self._is_full = True
            if self._is_full:
                return
            self._sizes.append(len(encoded))
            self._end = page.position + len(page.entries)

    def pages(self, first_revision: int, end: int) -> Iterator[BackupPage]:
        """Yield the copied pages without the values below `first_revision`, and then the node's pages up to `end`."""
        self._file.seek(0)
        for size in self._sizes:
            page = msgspec.msgpack.decode(self._file.read(size), type=BackupPage)
            entries = (
                entry if entry.revision >= first_revision else replace(entry, value=trimmed_value(entry.value))
                for entry in page.entries
            )
            yield replace(page, entries=tuple(entries))
        yield from log_pages(self._node, self._read, self._end, end)

    def close(self) -> None:
        """Delete the copy."""
        self._file.close()
