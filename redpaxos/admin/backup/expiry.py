"""Decide which chains `--keep` and `--keep-daily` no longer keep. A chain is named by the path of its full backup.

A chain whose full backup is missing or damaged expires as if it were whole, because the file may come back. But such a
chain never displaces a full backup that is present.
"""

from collections.abc import Container, Sequence
from pathlib import Path
from typing import NamedTuple

from redpaxos.admin.backup.folder import is_in_future, time_in


class Policy(NamedTuple):
    """The values of `--keep` and `--keep-daily`."""

    full_count: int
    day_count: int = 0

    def expired(self, bases: Sequence[Path], *, missing: Container[Path], damaged: Container[Path]) -> list[Path]:
        """Return the chains that neither option keeps. Both lists are ordered from the newest to the oldest."""
        # A time in the future says nothing about the day of a backup.
        days = {base: time_in(base).partition("T")[0] for base in bases if not is_in_future(base)}
        intact = _Tally()
        kept_missing: list[Path] = []
        expired = []
        for base in bases:
            later = intact
            if base in missing:
                # Without this, increments would pile up where every full backup is moved to an archive. The slot of a
                # missing file is only an upper bound, so the times must confirm the order.
                for other in kept_missing:
                    if other in days and other.name > base.name:
                        later = later.adding(days[other])
            if not self._keeps(days.get(base, ""), later):
                expired.append(base)
            elif base in missing:
                kept_missing.append(base)
            elif base not in damaged:
                intact = intact.adding(days.get(base, ""))
        return expired

    def _keeps(self, day: str, later: _Tally) -> bool:
        """Return whether to keep a backup of this day. If the day is empty, all days of later backups count."""
        if later.full_count < self.full_count:
            return True
        return day not in later.days and sum(other > day for other in later.days) < self.day_count


class _Tally(NamedTuple):
    """The number of some full backups, and their known days."""

    full_count: int = 0
    days: frozenset[str] = frozenset()

    def adding(self, day: str) -> _Tally:
        return _Tally(self.full_count + 1, self.days | {day} if day else self.days)
