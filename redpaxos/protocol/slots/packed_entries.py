"""Sequences of a packed slot that decompress only when they are read. Most replicas never need a slot's values."""

from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from typing import Any, cast, overload

from redpaxos.protocol.slots.packs import Packs, referenced_size
from redpaxos.protocol.store.records import Learned
from redpaxos.protocol.values import Entry


class PackedEntries(Sequence[Entry]):
    """The entries that executing a packed slot has produced. `skeletons` have references in place of the values."""

    def __init__(self, learned: Learned, skeletons: tuple[Entry, ...], packs: Packs) -> None:
        self.learned = learned
        self.skeletons = skeletons
        self.packs = packs

    @cached_property
    def _entries(self) -> tuple[Entry, ...]:
        return tuple(self.packs.entries(self.skeletons))

    def __len__(self) -> int:
        return len(self.skeletons)

    @overload
    def __getitem__(self, index: int) -> Entry: ...

    @overload
    def __getitem__(self, index: slice) -> tuple[Entry, ...]: ...

    def __getitem__(self, index: int | slice) -> Entry | tuple[Entry, ...]:
        return self._entries[index]

    def __iter__(self) -> Iterator[Entry]:
        return iter(self._entries)


class PackedValues(Sequence[bytes]):
    """The values for some references. Each access decompresses only the packs that it needs."""

    def __init__(self, references: list[bytes], packs: Packs) -> None:
        self._references = references
        self._packs = packs

    def __len__(self) -> int:
        return len(self._references)

    def __getitem__(self, index: Any) -> Any:
        if isinstance(index, slice):
            return self._packs.values(self._references[index])
        return self._packs.values([self._references[index]])[0]


def skeletons_of(entries: Sequence[Entry]) -> Sequence[Entry]:
    """Return a slot's entries without decompressing them. The caller must not use their values."""
    return entries.skeletons if isinstance(entries, PackedEntries) else entries


def with_values[E: Entry](skeletons: Sequence[Entry], entries: Sequence[E]) -> list[E]:
    """Return some of the skeletons_of() a slot's entries with their values. Only their packs are decompressed."""
    return cast("list[E]", entries.packs.entries(skeletons) if isinstance(entries, PackedEntries) else list(skeletons))


def value_sizes(entries: Sequence[Entry]) -> Iterable[tuple[int, int]]:
    """Return the revision of each of a slot's entries and the size of its value, without decompressing them."""
    size_of = referenced_size if isinstance(entries, PackedEntries) else len
    return [(entry.revision, size_of(entry.value)) for entry in skeletons_of(entries)]
