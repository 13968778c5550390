"""The cluster's quota, which rejects writes that would grow the state beyond a limit.

The state consists of the keys and the stored fields of replicated classes. A key's size is its name, its value and a
fixed overhead. Every replica must reach the same decision, so no release may change these rules or numbers.

Each replica frees garbage at its own pace (items.py). Garbage counts against the quota until it is freed. So a replica
frees its garbage before rejecting a write, or else replicas could decide differently. Claims count too, but are never
rejected, so that a client can take a lock in order to empty a full store. An ExemptTransaction is never rejected
either, so that a scheduled job can empty the store.

Freeing a million garbage items takes about 1.5 s. While the state is far above its quota, a write that follows a large
deletion can therefore pause each replica for that long.
"""

import math
from collections.abc import Iterator, Sequence
from itertools import chain
from typing import assert_never

from redpaxos.paxos.machines.kv.conditions import all_hold
from redpaxos.paxos.machines.kv.hidden import is_covered, keys_in
from redpaxos.paxos.machines.kv.items import Items, counted_bytes
from redpaxos.paxos.machines.kv.messages import (
    CLAIM_MARK,
    LOCK_MARK,
    Add,
    Append,
    ClaimFree,
    CompareAndSet,
    Delete,
    ExemptTransaction,
    Expiring,
    Get,
    GetTtl,
    KeepTtl,
    KeyValueCommand,
    Put,
    Range,
    Restore,
    SetQuota,
    Transaction,
    appended_key,
)

DEFAULT_QUOTA_BYTES = 1024**3
"""The quota of a new cluster. It is recorded in the log, so a later release may change this default."""

SLOT_GROWTH_BYTES = 32 * 1024 * 1024
"""The maximum growth from one command or batch of puts. Each fits in one frame, and adds little beyond its size."""

NO_ROOM = "the write would grow the state beyond the cluster's quota"
"""The prefix of the rejection message. Clients match on it, so it must never change."""

_FREED_COUNT = 100
# A writer often holds a lock, whose release frees a little space. With this margin, the store is still reported as
# full.
_MARGIN_BYTES = 4096

_Step = Put | Append | Delete
"""The quota counts every command as a sequence of these."""


class Quota:
    """One replica's view of the quota and its usage."""

    def __init__(self, items: Items) -> None:
        self.items = items
        # 0 means no quota.
        self.limit_bytes = 0
        # Up to this item size every command fits, so the store can skip the quota check.
        self.safe_bytes = math.inf
        # Whether a prefix deletion spares the records of producers.
        self.hides_records = False
        self._class_bytes = 0
        # The free space needed to stop reporting the store as full. It is only used for reports, so replicas may
        # disagree.
        self._needed_bytes = 0

    @property
    def used_bytes(self) -> int:
        """The size of the state, including garbage."""
        return self.items.used_bytes + self._class_bytes

    @property
    def is_rejecting(self) -> bool:
        """Whether this quota has rejected a write, and there is still too little space for that write."""
        return self._needed_bytes > max(0, self.limit_bytes - self.used_bytes)

    @property
    def rejection(self) -> str:
        """The error message for a rejected write."""
        return (
            f"{NO_ROOM} of {self.limit_bytes:,} bytes, "
            "and was not done: delete what you no longer need, or raise the quota with `redpaxos quota set SIZE`"
        )

    def set_limit(self, limit_bytes: int) -> None:
        """Change the quota; 0 removes it."""
        self.limit_bytes = limit_bytes
        self._needed_bytes = 0
        self._update_safe_bytes()

    def count_class_bytes(self, growth_bytes: int) -> None:
        """Record a change in the size of a replicated class's fields. A negative number means that they shrank."""
        self._class_bytes += growth_bytes
        self._update_safe_bytes()

    def _update_safe_bytes(self) -> None:
        self.safe_bytes = (self.limit_bytes or math.inf) - self._class_bytes - SLOT_GROWTH_BYTES

    def has_room(self, growth_bytes: int) -> bool:
        """Return whether the state may grow by `growth_bytes`. Changes that do not grow it are always allowed."""
        if growth_bytes <= 0 or not self.limit_bytes:
            return True
        if self._needed_bytes and not self.is_rejecting:
            self._needed_bytes = 0
        while self.used_bytes + growth_bytes > self.limit_bytes:
            if not self.items.leftover_count:
                self._record_rejection(growth_bytes)
                return False
            self.items.free_leftovers(_FREED_COUNT)
        return True

    def _record_rejection(self, growth_bytes: int) -> None:
        """Record how much space a rejected write needs, unless the write is too large even for an empty store."""
        if growth_bytes <= self.limit_bytes:
            margin_bytes = min(_MARGIN_BYTES, self.limit_bytes // 10)
            self._needed_bytes = min(self.limit_bytes, growth_bytes + margin_bytes)

    def admits(self, command: KeyValueCommand, revision: int) -> bool:
        """Return whether a command fits within the quota. `revision` is the revision that the command would get."""
        written, prefixes = _changes(self._steps_of(command), revision, hides_records=self.hides_records)
        growth_bytes = sum(counted_bytes(key, value) for key, value in written.items() if value is not None)
        # A prefix may have millions of keys, so scan them only until their size offsets the writes.
        for freed_bytes in self._freed_sizes(list(written), prefixes):
            if growth_bytes <= 0:
                break
            growth_bytes -= freed_bytes
        return self.has_room(growth_bytes)

    def _steps_of(self, command: KeyValueCommand) -> Sequence[_Step]:
        """Return the writes and deletions that the command would perform on the current keys, excluding claims."""
        match command:
            case _ if _is_claim(command):
                return ()
            case ExemptTransaction():
                return ()
            case Transaction(_, then, otherwise):
                chosen = then if all_hold(command, self.items) else otherwise
                return [step for operation in chosen for step in self._steps_of(operation)]
            case Expiring(write) | KeepTtl(write):
                return self._steps_of(write)
            case CompareAndSet(key, revision, value):
                current = self.items.find(key)
                is_as_expected = (current.revision if current else 0) == revision
                return (Put(key, value),) if is_as_expected and value is not None else ()
            case Add(key, amount):
                # A number that exists may always gain a digit, so a counter does not fail at 9, 99 and so on.
                return () if self.items.find(key) else (Put(key, b"%d" % amount),)
            case Put() | Append() | Delete():
                return (command,)
            case Get() | GetTtl() | Range() | SetQuota():
                return ()
            case ClaimFree() | Restore():
                # Claims are never rejected, and a backup is restored whatever its size.
                return ()
            case _:
                assert_never(command)

    def _freed_sizes(self, keys: list[str], prefixes: list[str]) -> Iterator[int]:
        """Yield the size of each existing item that matches one of these keys or prefixes, without duplicates."""
        seen: set[str] = set()
        ranges = [keys_in(self.items.keys, Range(prefix), hides_records=self.hides_records) for prefix in prefixes]
        for key in chain(keys, *ranges):
            item = None if key in seen else self.items.find(key)
            seen.add(key)
            if item is not None:
                yield counted_bytes(key, item.value)


def _is_claim(command: KeyValueCommand) -> bool:
    """Return whether the command appends a claim, which expires with its session or its time to live."""
    match command:
        case Append(prefix, ephemeral=True) | Expiring(Append(prefix)):
            return prefix.endswith((LOCK_MARK, CLAIM_MARK))
        case _:
            return False


def _changes(
    steps: Sequence[_Step], revision: int, *, hides_records: bool
) -> tuple[dict[str, bytes | None], list[str]]:
    """Return the final value of each key after these steps (None if deleted), and the deleted prefixes."""
    written: dict[str, bytes | None] = {}
    prefixes: list[str] = []
    for step in steps:
        match step:
            case Put(key, value):
                written[key] = value
            case Append(prefix, value):
                written[appended_key(prefix, revision)] = value
            case Delete(key, prefix=False):
                written[key] = None
            case Delete(prefix):
                prefixes.append(prefix)
                written = {
                    key: value
                    for key, value in written.items()
                    if not is_covered(key, prefix, hides_records=hides_records)
                }
            case _:
                assert_never(step)
    return written, prefixes
