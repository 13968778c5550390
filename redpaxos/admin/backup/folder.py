"""Name and list the files in a directory of `redpaxos backup --keep`.

Increments have a suffix of their own. The times in the names are for people, alerts and `--keep-daily`. Backups are
ordered by their slots, because a clock may step. Times only break ties, and a time in the future loses.
"""

import os
import re
import secrets
from collections.abc import Container, Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from redpaxos.admin.backup.file import Header, read_header
from redpaxos.errors import RejectedError

TIME_FORMAT = "%Y%m%dT%H%M%SZ"
_TIME = r"\d{8}T\d{6}Z"
_NAME = "-" + _TIME + r"(\.backup|-[0-9a-f]{8}\.increment)"
# The clocks of two hosts may differ by this much. The alerts in docs/deploy/ allow the same.
_CLOCK_SKEW = timedelta(minutes=5)


class Listing(NamedTuple):
    """The files with one cluster's name. The backups of each kind are ordered from the newest to the oldest."""

    full: dict[Path, Header]
    increments: dict[Path, Header]
    # Why the header of each other file cannot be read.
    unreadable: dict[Path, str]

    def increments_of(self, base: Path) -> list[Path]:
        """Return the increments that need this full backup, each before its predecessor."""
        return [path for path, header in self.increments.items() if header.base == base.name]

    def chains(self) -> dict[Path, Header]:
        """Return the full backups from the newest to the oldest, including the missing ones that increments need.

        A missing file gets the header of its oldest increment, so it never appears older than it is.
        """
        needed = {path.parent / header.base: header for path, header in self.increments.items()}
        missing = {
            base: replace(header, earlier_file_count=0)
            for base, header in needed.items()
            if base not in self.unreadable and time_in(base)
        }
        return dict(sorted((missing | self.full).items(), key=_recency, reverse=True))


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
    for path, header in sorted(found, key=_recency, reverse=True):
        kind = listing.increments if header.previous else listing.full
        kind[path] = header
    return listing


def _recency(backup: tuple[Path, Header]) -> tuple[int, int, bool, str]:
    path, header = backup
    # Backups without a cluster id may belong to different histories, so they stay in the order of their names.
    return header.slot if header.cluster_id else 0, header.earlier_file_count, not is_in_future(path), path.name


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
    """Return the time in a file's name, in TIME_FORMAT, or an empty string if the file is not dated."""
    times: list[str] = re.findall(_TIME, path.name)
    return times[-1] if times else ""


def is_in_future(path: Path) -> bool:
    """Return whether the time in a file's name has yet to come, which means that some clock is or was wrong."""
    return time_in(path) > (datetime.now(UTC) + _CLOCK_SKEW).strftime(TIME_FORMAT)


def future_warnings(path: Path, header: Header) -> Iterator[str]:
    """Yield a warning if a time in the future makes this file look like the newest of its directory, but it is not."""
    if not is_in_future(path):
        return
    try:
        listing = list_backups(path.parent, header.cluster)
    except OSError:
        return
    files = listing.full | listing.increments
    own = [each for each in files if files[each].cluster_id == header.cluster_id]
    newest = max(own, key=lambda each: (files[each].slot, not is_in_future(each), each.name), default=path)
    if newest != path:
        yield f"{path.name} has a time in the future, and the newest backup beside it is {newest.name}"


def _path_at(directory: Path, cluster: str, time: datetime, suffix: str) -> Path:
    return directory / f"{cluster}-{time.astimezone(UTC):{TIME_FORMAT}}{suffix}"
