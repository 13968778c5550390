"""A model of one data directory, which tells what is on the disk from what is only in the page cache.

It replays what recorder.c has recorded. A sync covers the changes made before it began, once it has ended. Changes to
the directory itself reach the disk in order.
"""

import os
import struct
from collections.abc import Iterator
from enum import Enum, StrEnum, auto
from pathlib import Path
from random import Random
from typing import NamedTuple, assert_never

HEADER = struct.Struct("=iiqq")
"""A record's operation, its descriptor, a number whose meaning depends on the operation, and the size of its data."""


class Operation(StrEnum):
    OPEN = "o"
    WRITE = "w"
    TRUNCATE = "t"
    SYNC_BEGIN = "s"
    SYNC_END = "S"
    RENAME = "r"
    UNLINK = "u"


class Survival(Enum):
    """Which of a file's unsynced changes survive a power failure."""

    NONE = auto()
    PREFIX = auto()
    # Each page or sector keeps a prefix of its own changes.
    PAGES = auto()
    SECTORS = auto()


class _Change(NamedTuple):
    clock: int
    offset: int
    data: bytes | None  # None truncates the file at the offset.

    def apply(self, content: bytearray) -> None:
        content.extend(bytes(max(0, self.offset - len(content))))
        if self.data is None:
            del content[self.offset :]
        else:
            content[self.offset : self.offset + len(self.data)] = self.data

    def pieces(self, unit_bytes: int) -> Iterator[_Change]:
        """Split a write at each multiple of the unit."""
        end = self.offset + len(self.data)
        for boundary in range(self.offset - self.offset % unit_bytes, end, unit_bytes):
            first = max(self.offset, boundary)
            yield _Change(self.clock, first, self.data[first - self.offset : boundary + unit_bytes - self.offset])


class _File:
    def __init__(self) -> None:
        self.durable = bytearray()
        self.unsynced: list[_Change] = []

    def sync(self, clock: int) -> None:
        """Make the changes before this time durable."""
        for change in self.unsynced:
            if change.clock < clock:
                change.apply(self.durable)
        self.unsynced = [change for change in self.unsynced if change.clock >= clock]

    def lose_power(self, chance: Random, survival: Survival) -> None:
        for change in self._survivors(chance, survival):
            change.apply(self.durable)
        self.unsynced = []

    def _survivors(self, chance: Random, survival: Survival) -> Iterator[_Change]:
        match survival:
            case Survival.NONE:
                return
            case Survival.PREFIX:
                yield from self.unsynced[: chance.randint(0, len(self.unsynced))]
            case Survival.PAGES:
                yield from self._torn(chance, 4096)
            case Survival.SECTORS:
                yield from self._torn(chance, 512)
            case _:
                assert_never(survival)

    def _torn(self, chance: Random, unit_bytes: int) -> Iterator[_Change]:
        count = len(self.unsynced)
        truncation_end = chance.randint(0, count)
        ends: dict[int, int] = {}
        for index, change in enumerate(self.unsynced):
            if change.data is None:
                if index >= truncation_end:
                    return  # No write overtakes a truncation.
                yield change
                continue
            for piece in change.pieces(unit_bytes):
                end = chance.choice((0, count, count, chance.randint(0, count)))
                if index < ends.setdefault(piece.offset // unit_bytes, end):
                    yield piece


class Disk:
    """A data directory that begins empty. No process may use it during a call."""

    def __init__(self, directory: Path) -> None:
        directory.mkdir()
        self.directory = directory
        self.record = directory.with_suffix(".record")
        # A disk that lies in this way loses acknowledged writes.
        self.ignores_syncs = False
        self._clock = 0
        # The durable listing of the directory and each later one, with the time at which it came about.
        self._listings: list[tuple[int, dict[str, _File]]] = [(0, {})]

    def keep_power(self) -> None:
        """Note that the process has ended. The page cache stays, so a later power failure can still lose it."""
        self._replay()
        # The process may have died between a change and its record.
        self._write_out()

    def lose_power(self, chance: Random, survivals: tuple[Survival, ...]) -> None:
        """Rewrite the directory as a power failure leaves it. Each file draws one of the survivals."""
        self._replay()
        _, files = self._listings[0] if survivals == (Survival.NONE,) else chance.choice(self._listings)
        self._listings = [(0, files)]
        for file in files.values():
            file.lose_power(chance, chance.choice(survivals))
        self._write_out()

    @property
    def _files(self) -> dict[str, _File]:
        return self._listings[-1][1]

    def _write_out(self) -> None:
        for path in self.directory.iterdir():
            path.unlink()
        for name, file in self._files.items():
            content = file.durable.copy()
            for change in file.unsynced:
                change.apply(content)
            (self.directory / name).touch(0o600)
            (self.directory / name).write_bytes(content)

    def _records(self) -> Iterator[tuple[Operation, int, int, bytes]]:
        """Yield the complete records, and delete them."""
        self.record.touch()
        with self.record.open("rb") as file:
            while len(header := file.read(HEADER.size)) == HEADER.size:
                letter, descriptor, number, size = HEADER.unpack(header)
                if len(data := file.read(size)) == size:
                    yield Operation(chr(letter)), descriptor, number, data
        self.record.unlink()

    def _replay(self) -> None:
        opened: dict[int, _File | None] = {}  # None is the directory.
        sync_clocks: dict[int, int] = {}
        for operation, descriptor, number, data in self._records():
            self._clock += 1
            match operation:
                case Operation.OPEN:
                    opened[descriptor] = self._open(*_names_in(data), flags=number)
                case Operation.WRITE:
                    opened[descriptor].unsynced.append(_Change(self._clock, number, data))
                case Operation.TRUNCATE:
                    opened[descriptor].unsynced.append(_Change(self._clock, number, None))
                case Operation.SYNC_BEGIN:
                    sync_clocks[number] = self._clock
                case Operation.SYNC_END:
                    self._sync(opened[descriptor], sync_clocks.pop(number))
                case Operation.RENAME:
                    source, target = _names_in(data)
                    self._relist(self._without(source) | {target: self._files[source]})
                case Operation.UNLINK:
                    self._relist(self._without(*_names_in(data)))
                case _:
                    assert_never(operation)

    def _open(self, name: str, flags: int) -> _File | None:
        if not name:
            return None
        if name not in self._files:
            self._relist(self._files | {name: _File()})
        if flags & os.O_TRUNC:
            self._files[name].unsynced.append(_Change(self._clock, 0, None))
        return self._files[name]

    def _sync(self, file: _File | None, clock: int) -> None:
        if self.ignores_syncs:
            return
        if file is not None:
            file.sync(clock)
            return
        while len(self._listings) > 1 and self._listings[1][0] < clock:
            del self._listings[0]

    def _without(self, removed: str) -> dict[str, _File]:
        return {name: file for name, file in self._files.items() if name != removed}

    def _relist(self, files: dict[str, _File]) -> None:
        self._listings.append((self._clock, files))


def _names_in(data: bytes) -> list[str]:
    return data.decode().split("\0")[:-1]
