"""The cluster's quota, which rejects writes that would grow the state beyond a limit.

The state consists of the keys and the stored fields of replicated classes. A key's size is its name, its value and a
fixed overhead. Every replica must reach the same decision, so no release may change these rules or numbers.

Each replica frees garbage at its own pace (items.py). Garbage counts against the quota until it is freed. So a replica
frees its garbage before rejecting a write, or else replicas could decide differently. Claims count too, but are never
rejected, so that a client can take a lock in order to empty a full store. An ExemptTransaction is never rejected
either, so that a scheduled job can empty the store.

Hidden records (hidden.py) use none of the quota. They have a *record limit* of the same size, but of at least
MIN_RECORD_LIMIT_BYTES, under the same rules with one exception: an ExemptTransaction cannot create a record beyond that
limit. It can always rewrite an existing record, so that whoever has a record can keep it current.

Freeing a million garbage items takes about 1.5 s. While the state is far above its quota, a write that follows a large
deletion can therefore pause each replica for that long.
"""

import math
from collections.abc import Iterator, Sequence
from itertools import chain
from typing import assert_never

from redpaxos.machines.kv.conditions import all_hold
from redpaxos.machines.kv.hidden import is_covered, keys_in
from redpaxos.machines.kv.items import Items, counted_bytes
from redpaxos.protocol.messages.keys import (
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

MIN_RECORD_LIMIT_BYTES = 64 * 1024 * 1024
"""The record limit of a cluster with a smaller quota."""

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
        # Up to this item size every command fits, so the store can skip the checks of both limits.
        self.safe_bytes = math.inf
        # The prefixes that the deletion of a shorter prefix spares.
        self.hidden: tuple[str, ...] = ()
        self._class_bytes = 0
        # The free space needed to stop reporting the store as full. It is only used for reports, so replicas may
        # disagree.
        self._needed_bytes = 0

    @property
    def used_bytes(self) -> int:
        """The size of the state, including garbage and records."""
        return self.items.used_bytes + self._class_bytes

    @property
    def charged_bytes(self) -> int:
        """The part of the state that counts against the quota."""
        return self.used_bytes - self.items.record_bytes

    @property
    def record_limit_bytes(self) -> int:
        """The limit on the size of the records, or 0 if there is no quota."""
        return max(self.limit_bytes, MIN_RECORD_LIMIT_BYTES) if self.limit_bytes else 0

    @property
    def is_rejecting(self) -> bool:
        """Whether this quota has rejected a write, and there is still too little space for that write."""
        return self._needed_bytes > max(0, self.limit_bytes - self.charged_bytes)

    @property
    def rejection(self) -> str:
        """The error message for a rejected write."""
        return (
            f"{NO_ROOM} of {self.limit_bytes:,} bytes, "
            "and was not done: delete what you no longer need, or raise the quota with `redpaxos quota set SIZE`"
        )

    @property
    def record_rejection(self) -> str:
        """The error message for a rejected write of a record."""
        return (
            f"{NO_ROOM} for hidden records, which is {self.record_limit_bytes:,} bytes, "
            "and was not done: set a higher quota than that with `redpaxos quota set SIZE`"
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
        while self.charged_bytes + growth_bytes > self.limit_bytes:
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
        if isinstance(command, ExemptTransaction):
            return True
        steps = [step for step in self._steps_of(command) if not self._is_of_record(step)]
        return self.has_room(self._growth_bytes(steps, revision))

    def admits_records(self, command: KeyValueCommand, revision: int) -> bool:
        """Return whether a command fits within the record limit. The cluster must have a quota."""
        items = self.items
        if items.record_bytes + SLOT_GROWTH_BYTES <= self.record_limit_bytes:
            return True
        steps = list(filter(self._is_of_record, self._steps_of(command)))
        if isinstance(command, ExemptTransaction) and not any(map(self._creates_key, steps)):
            return True
        growth_bytes = self._growth_bytes(steps, revision)
        while growth_bytes > max(0, self.record_limit_bytes - items.record_bytes):
            if not items.leftover_count:
                return False
            items.free_leftovers(_FREED_COUNT)
        return True

    def _is_of_record(self, step: _Step) -> bool:
        """Return whether a step changes records. No step changes other keys too, because records are hidden."""
        return (step.prefix if isinstance(step, Append) else step.key).startswith(self.items.record_prefixes)

    def _creates_key(self, step: _Step) -> bool:
        return isinstance(step, Append) or (isinstance(step, Put) and self.items.find(step.key) is None)

    def _growth_bytes(self, steps: Sequence[_Step], revision: int) -> int:
        """Return by how much these steps would grow the state. If they would not, the result is 0 or negative."""
        written, prefixes = _changes(steps, revision, hidden=self.hidden)
        growth_bytes = sum(counted_bytes(key, value) for key, value in written.items() if value is not None)
        # A prefix may have millions of keys, so scan them only until their size offsets the writes.
        for freed_bytes in self._freed_sizes(list(written), prefixes):
            if growth_bytes <= 0:
                break
            growth_bytes -= freed_bytes
        return growth_bytes

    def _steps_of(self, command: KeyValueCommand) -> Sequence[_Step]:
        """Return the writes and deletions that the command would perform on the current keys, excluding claims."""
        match command:
            case _ if _is_claim(command):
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
        ranges = [keys_in(self.items.keys, Range(prefix), hidden=self.hidden) for prefix in prefixes]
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
    steps: Sequence[_Step], revision: int, *, hidden: tuple[str, ...]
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
                written = {key: value for key, value in written.items() if not is_covered(key, prefix, hidden=hidden)}
            case _:
                assert_never(step)
    return written, prefixes
