"""The key-value store as a snapshot: its items and the history that it keeps, in parts."""

from collections.abc import Iterable, Iterator, Sequence

import msgspec
from msgspec import Struct

from redpaxos.paxos.machines.kv.lifetimes import Lifetime
from redpaxos.paxos.machines.kv.messages import Change, Item, Restoration, encode
from redpaxos.paxos.storage.snapshot import split_into_parts

_ITEM_BYTES = 48


class StoreState(Struct):
    """The whole state of the store. Items and changes are immutable, so a shallow copy of the lists is a snapshot."""

    # The revision of the last command that changed anything.
    revision: int
    # Changes below this revision may have been dropped.
    history_start: int
    items: Sequence[Item]
    # A write is kept as the item that it wrote.
    changes: Sequence[Item | Change]
    lifetimes: Sequence[Lifetime] = ()
    # As in Lifetimes.
    write_count: int = 0
    restoration: Restoration | None = None


class _Head(Struct, frozen=True, array_like=True):
    revision: int
    history_start: int
    item_count: int
    # These are left out while the store uses nothing of release 2.
    lifetime_count: int = 0
    write_count: int = 0
    restoration: Restoration | None = None


_head_decoder = msgspec.msgpack.Decoder(_Head)
_items_decoder = msgspec.msgpack.Decoder(list[Item])
_lifetimes_decoder = msgspec.msgpack.Decoder(list[Lifetime])
_changes_decoder = msgspec.msgpack.Decoder(list[Change])


def to_parts(state: StoreState) -> Iterator[bytes]:
    """Return the snapshot in parts, each made when it is asked for."""
    head, more = (state.revision, state.history_start, len(state.items)), (len(state.lifetimes), state.write_count, state.restoration)
    yield encode(_Head(*head, *more) if any(more) else head)
    yield from split_into_parts(state.items, (len(item.key) + len(item.value) + _ITEM_BYTES for item in state.items))
    yield from split_into_parts(state.lifetimes, (len(lifetime.key) + _ITEM_BYTES for lifetime in state.lifetimes))
    yield from split_into_parts(
        map(as_change, state.changes), (len(change.key) + len(change.value or b"") + _ITEM_BYTES for change in state.changes)
    )


def as_change(change: Item | Change) -> Change:
    """Return an entry of the history as a Change."""
    return change if isinstance(change, Change) else Change(change.revision, change.key, change.value)


def from_parts(parts: Iterable[bytes]) -> StoreState:
    """Return the state that these parts are a snapshot of."""
    rest = iter(parts)
    head = _head_decoder.decode(next(rest))
    items: list[Item] = []
    while len(items) < head.item_count:
        items += _items_decoder.decode(next(rest))
    lifetimes: list[Lifetime] = []
    while len(lifetimes) < head.lifetime_count:
        lifetimes += _lifetimes_decoder.decode(next(rest))
    changes = [change for part in rest for change in _changes_decoder.decode(part)]
    return StoreState(head.revision, head.history_start, items, changes, lifetimes, head.write_count, head.restoration)
