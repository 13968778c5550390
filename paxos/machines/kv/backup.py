"""The key-value store in backups: its keys as of one moment, and the steps that load them into a new store."""

from collections.abc import Iterable

from msgspec import Struct
from msgspec.structs import replace

from redpaxos.paxos.machines.kv.items import Items
from redpaxos.paxos.machines.kv.lifetimes import Lifetime, Lifetimes
from redpaxos.paxos.machines.kv.messages import PAGE_BYTES, PAGE_COUNT, Item, SavedKey


class FrozenKeys(Struct, frozen=True):
    """The store at one revision and time of the log's clock. It shares the items, which are immutable."""

    revision: int
    clock: int
    items: list[Item]
    lifetimes: dict[str, Lifetime]

    def page(self, position: int) -> tuple[tuple[SavedKey, ...], int]:
        """Return keys from this place on, without ephemeral ones, and the place of the next page."""
        keys: list[SavedKey] = []
        size = 0
        for item in self.items[position : position + PAGE_COUNT]:
            if size >= PAGE_BYTES:
                break
            position += 1
            if not item.session:
                keys.append(SavedKey(item.key, item.value, item.revision, item.created, item.version, self._milliseconds_left(item.key)))
                size += len(item.key) + len(item.value)
        return tuple(keys), position

    def _milliseconds_left(self, key: str) -> int:
        if (lifetime := self.lifetimes.get(key)) is None:
            return 0
        return max(1, lifetime.ends_at - 1 - self.clock) if lifetime.ends_at else lifetime.milliseconds


def load_keys(keys: Iterable[SavedKey], items: Items, lifetimes: Lifetimes) -> None:
    """Add keys with their revisions to a store without leftovers. For a key that is there, the value is its next piece."""
    for key in keys:
        if (item := items.by_key.get(key.key)) is not None:
            items.by_key[key.key] = replace(item, value=item.value + key.value)
            continue
        items.keys.add(key.key)
        items.by_key[key.key] = Item(key.key, key.value, key.revision, key.created, max(1, key.version))
        if key.ttl_milliseconds:
            lifetimes.add(Lifetime(key.key, 0, key.ttl_milliseconds))
