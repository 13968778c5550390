"""Point-in-time copies of the key-value store, for snapshots and backups.

A snapshot contains the items and the retained history, split into parts. A backup contains only keys, and is loaded
into a new store in steps. Both are verified as they are produced, so a corrupt state never yields a complete copy.
"""

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from redpaxos.machines.checksums import verified_sizes
from redpaxos.machines.kv.items import Items, checksum_of, counted_bytes
from redpaxos.machines.kv.lifetimes import Lifetime, Lifetimes
from redpaxos.protocol.messages.keys import PAGE_BYTES, PAGE_COUNT, Change, Item, Restoration, SavedKey, encode
from redpaxos.protocol.store.snapshot import split_into_parts

_ITEM_BYTES = 48


class StoreState(Struct):
    """The whole state of the store. Items and changes are immutable, so a shallow copy of the lists is a snapshot."""

    # The revision of the last command that changed anything.
    revision: int
    # Changes below this revision may have been dropped.
    history_start: int
    items: Sequence[Item]
    # A write is stored as its item.
    changes: Sequence[Item | Change]
    lifetimes: Sequence[Lifetime] = ()
    # The number of writes with a TTL since the last tick (lifetimes.py).
    write_count: int = 0
    # The progress of restoring a backup into this store, if any.
    restoration: Restoration | None = None
    quota_bytes: int = 0
    # As in Items; 0 before CHECKSUM_RELEASE.
    written_checksum: int = 0


class _Head(Struct, frozen=True, array_like=True):
    revision: int
    history_start: int
    item_count: int
    # These are omitted while the store uses no feature of release 2.
    lifetime_count: int = 0
    write_count: int = 0
    restoration: Restoration | None = None
    # Omitted while the cluster has no quota.
    quota_bytes: int = 0
    # Omitted before CHECKSUM_RELEASE.
    written_checksum: int = 0


_head_decoder = msgspec.msgpack.Decoder(_Head)
_items_decoder = msgspec.msgpack.Decoder(list[Item])
_lifetimes_decoder = msgspec.msgpack.Decoder(list[Lifetime])
_changes_decoder = msgspec.msgpack.Decoder(list[Change])


def to_parts(state: StoreState, items_checksum: int, lifetimes_checksum: int) -> Iterator[bytes]:
    """Yield the snapshot's parts lazily. Raise DamagedStateError on a checksum mismatch."""
    head = (state.revision, state.history_start, len(state.items))
    more = (len(state.lifetimes), state.write_count, state.restoration)
    # Without the newer fields, the header is identical to the one that earlier releases write.
    if state.written_checksum:
        yield encode(_Head(*head, *more, state.quota_bytes, state.written_checksum))
    elif state.quota_bytes:
        yield encode((*head, *more, state.quota_bytes))
    else:
        yield encode((*head, *more) if any(more) else head)
    yield from split_into_parts(state.items, verified_sizes(map(encode, state.items), items_checksum, "keys"))
    lifetime_sizes = verified_sizes(map(encode, state.lifetimes), lifetimes_checksum, "times to live")
    yield from split_into_parts(state.lifetimes, lifetime_sizes)
    yield from split_into_parts(
        map(as_change, state.changes),
        (len(change.key) + len(change.value or b"") + _ITEM_BYTES for change in state.changes),
    )


def as_change(change: Item | Change) -> Change:
    """Return an entry of the history as a Change."""
    return change if isinstance(change, Change) else Change(change.revision, change.key, change.value)


def from_parts(parts: Iterable[bytes]) -> StoreState:
    """Decode a store's state from the parts of a snapshot."""
    rest = iter(parts)
    head = _head_decoder.decode(next(rest))
    items: list[Item] = []
    while len(items) < head.item_count:
        items += _items_decoder.decode(next(rest))
    lifetimes: list[Lifetime] = []
    while len(lifetimes) < head.lifetime_count:
        lifetimes += _lifetimes_decoder.decode(next(rest))
    changes = [change for part in rest for change in _changes_decoder.decode(part)]
    return StoreState(
        head.revision,
        head.history_start,
        items,
        changes,
        lifetimes,
        head.write_count,
        head.restoration,
        head.quota_bytes,
        head.written_checksum,
    )


class FrozenKeys:
    """A view of the store at one revision and log clock time. It shares the immutable items with the store."""

    def __init__(self, revision: int, clock: int, items: Items, lifetimes: Lifetimes) -> None:
        self.revision = revision
        self.clock = clock
        self.items = items.snapshot()
        self.lifetimes = lifetimes.by_key.copy()
        self._checks = (verified_sizes(map(encode, self.items), items.checksum, "keys"), lifetimes.verify())
        # The items before this index have been included in the checksum.
        self._checked_end = 0

    def page(self, position: int) -> tuple[tuple[SavedKey, ...], int]:
        """Return a page of non-ephemeral keys starting at `position`, and the position of the next page.

        Raise DamagedStateError instead of returning the last page if the keys do not match their checksums.
        """
        keys: list[SavedKey] = []
        size = 0
        for item in self.items[position : position + PAGE_COUNT]:
            if size >= PAGE_BYTES:
                break
            position += 1
            if not item.session:
                left = self._milliseconds_left(item.key)
                keys.append(SavedKey(item.key, item.value, item.revision, item.created, item.version, left))
                size += len(item.key) + len(item.value)
        self._verify_up_to(position)
        return tuple(keys), position

    def _verify_up_to(self, end: int) -> None:
        """Verify the items before `end`, and an equal number of lifetimes.

        Once `end` is past the last item, verify all remaining lifetimes.
        """
        count = max(0, end - self._checked_end)
        self._checked_end += count
        for check in self._checks:
            deque(check if end >= len(self.items) else islice(check, count), maxlen=0)

    def _milliseconds_left(self, key: str) -> int:
        """Return the key's remaining milliseconds (at least 1), or 0 if the key has no time to live."""
        if (lifetime := self.lifetimes.get(key)) is None:
            return 0
        return max(1, lifetime.milliseconds_left(self.clock))


def load_keys(keys: Iterable[SavedKey], items: Items, lifetimes: Lifetimes) -> None:
    """Add the keys of a backup, with their revisions, to a store that has no garbage.

    Large values arrive in chunks, so if a key already exists, the chunk is appended to the key's value.
    """
    for key in keys:
        if (previous := items.by_key.get(key.key)) is not None:
            items.by_key[key.key] = replace(previous, value=previous.value + key.value)
            items.count_growth(key.key, len(key.value))
            items.freed_checksum += checksum_of((previous,))
            items.written_checksum += checksum_of((items.by_key[key.key],))
            continue
        items.keys.add(key.key)
        items.count_growth(key.key, counted_bytes(key.key, key.value))
        # A key that exists has at least version 1, since 0 stands for a missing key.
        items.by_key[key.key] = Item(key.key, key.value, key.revision, key.created, max(1, key.version))
        items.written_checksum += checksum_of((items.by_key[key.key],))
        if key.ttl_milliseconds:
            # With revision 0, any tick may start this TTL.
            lifetimes.add(Lifetime(key.key, revision=0, milliseconds=key.ttl_milliseconds))
