"""Name and list the files in a directory of `redpaxos backup --keep`.

Increments have a suffix of their own, so that releases before 10 neither count nor delete them. The times in the names
are for people and alerts. Backups are ordered by their slots, because a clock may step.
"""

import os
import re
import secrets
from collections.abc import Container
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import NamedTuple

from redpaxos.admin.backup.file import Header, read_header
from redpaxos.errors import RejectedError

TIME_FORMAT = "%Y%m%dT%H%M%SZ"
_TIME = r"\d{8}T\d{6}Z"
_NAME = "-" + _TIME + r"(\.backup|-[0-9a-f]{8}\.increment)"


class Listing(NamedTuple):
    """The files with one cluster's name. The backups of each kind are ordered from the newest to the oldest."""

    full: dict[Path, Header]
    increments: dict[Path, Header]
    # Why the header of each other file cannot be read.
    unreadable: dict[Path, str]

    def increments_of(self, base: Path) -> list[Path]:
        """Return the increments that need this full backup, each before its predecessor."""
        return [path for path, header in self.increments.items() if header.base == base.name]


def list_backups(directory: Path, cluster: str) -> Listing:
    """Read the headers of a cluster's dated backups. Raises OSError if the directory cannot be listed."""
    pattern = re.compile(re.escape(cluster) + _NAME)
    listing = Listing({}, {}, {})
    found = []
    for path in sorted(directory.iterdir(), reverse=True):
        if not pattern.fullmatch(path.name) or not path.is_file():
            continue
        try:
            with path.open("rb") as file:
                found.append((path, read_header(file, "it")))
        except FileNotFoundError:
            continue  # An overlapping command has deleted the file.
        except RejectedError as error:
            listing.unreadable[path] = str(error)
        except OSError as error:
            listing.unreadable[path] = f"it cannot be read ({error.strerror})"
    for path, header in sorted(found, key=lambda pair: _recency(pair[1]), reverse=True):
        kind = listing.increments if header.previous else listing.full
        kind[path] = header
    return listing


def _recency(header: Header) -> tuple[int, int]:
    # Backups without a cluster id may belong to different histories, so they stay in the order of their names.
    return header.slot if header.cluster_id else 0, header.earlier_file_count


def unused_path(directory: Path, header: Header, needed_names: Container[str] = ()) -> Path:
    """Return the path for a new backup: neither that of an existing file, nor of a missing one that increments need."""
    suffix = f"-{secrets.token_hex(4)}.increment" if header.previous else ".backup"
    time = header.taken_at
    while True:
        path = _path_at(directory, header.cluster, time, suffix)
        if not os.path.lexists(path) and path.name not in needed_names:
            return path
        time += timedelta(seconds=1)


def time_in(path: Path) -> str:
    """Return the time in a dated file's name, in TIME_FORMAT."""
    return str(re.findall(_TIME, path.name)[-1])


def _path_at(directory: Path, cluster: str, time: datetime, suffix: str) -> Path:
    return directory / f"{cluster}-{time.astimezone(UTC):{TIME_FORMAT}}{suffix}"
