"""Compute the replies and writes of a group of commands, assuming that the cached key values (*guesses*) are right.

Each command is computed separately, starting from the state that the preceding commands leave, so a rejected command
does not affect the others. Independent commands are sent to the embedded Redis in one batch.
"""

import asyncio
import math
import time
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from msgspec import Struct

from redpaxos.errors import NotDoneError
from redpaxos.gateway import limits, resp
from redpaxos.gateway.contents import from_value
from redpaxos.gateway.data.caller import Caller
from redpaxos.gateway.data.guesses import ABSENT, KeyGuess
from redpaxos.gateway.data.names import MESSAGES
from redpaxos.gateway.embedded_redis.batches import EmbeddedRedis
from redpaxos.gateway.embedded_redis.computation import Computation, Computed, Instruction, KeyWrite, Loaded
from redpaxos.gateway.refusals import RefusalError
from redpaxos.kv import Delete, Expiring, KeepTtl, Operation, Put

_UNCOMMITTED = -1
"""The revision of a key that an earlier command of the group has written."""
_BATCH_COUNT = 32
"""Other connections wait for at most this many computations of one group."""
_RELEASING = (b"DEL", b"UNLINK", b"HDEL", b"SREM", b"ZREM", b"EVAL")


class WatchedKey(NamedTuple):
    """A key's revision at the time of WATCH."""

    revision: int  # 0 if the key did not exist.
    store_revision: int  # Every later change has a higher revision.


class AtomicUnit(Struct, frozen=True):
    """A unit of atomic execution: one command, or the commands of one MULTI."""

    instructions: list[Instruction]
    store_keys: dict[bytes, str]  # The store's key for each key of the instructions.
    watched: dict[str, WatchedKey]
    keys: tuple[str, ...]  # The instructions' keys and the watched keys.
    fence_owner: bytes | None = None  # Only for FENCE, which has one key and no instruction.

    @classmethod
    def of(cls, caller: Caller, instructions: list[Instruction], watched: dict[str, WatchedKey]) -> AtomicUnit:
        """Return the unit for these instructions. Raises RefusalError if their keys are not allowed."""
        store_keys = {name: caller.store_key(name) for instruction in instructions for name in instruction.keys}
        return cls(instructions, store_keys, watched, counted_keys([*store_keys.values(), *watched]))

    @classmethod
    def of_fence(cls, caller: Caller, name: bytes, owner: bytes) -> AtomicUnit:
        """Return the unit for FENCE."""
        return cls([], {}, {}, (caller.store_key(name),), owner)


class Draft(Struct, frozen=True):
    """The tentative result of a unit, valid if the guesses are right. Even an error may be due to a wrong guess."""

    outcome: list[bytes] | RefusalError | NotDoneError | None  # The replies; or None if a watched key has changed.
    writes: Sequence[tuple[str, KeyWrite]] = ()  # Each with its key in the store.
    operations: tuple[Operation, ...] = ()
    messages: Sequence[tuple[bytes, bytes]] = ()

    @property
    def size_bytes(self) -> int:
        """The size of the replies, values and messages."""
        replies = self.outcome if isinstance(self.outcome, list) else []
        values = [write.value or b"" for _, write in self.writes]
        return sum(map(len, [*replies, *values, *(text for _, text in self.messages)]))


class Drafting:
    """Computes the drafts of a group from one set of guesses."""

    def __init__(
        self, embedded_redis: EmbeddedRedis, caller: Caller, guesses: dict[str, KeyGuess], *, only_releases: bool
    ) -> None:
        self._embedded_redis = embedded_redis
        self._caller = caller
        self._only_releases = only_releases
        self._view = dict(guesses)  # The keys with the drafts so far applied.
        self._drafts: list[Draft] = []
        self._step_count = 0
        self._size_bytes = 0

    async def run(self, units: Sequence[AtomicUnit]) -> list[Draft]:
        """Return the drafts of a prefix of the units: at least one, and no more than fit in one transaction."""
        self._caller.seconds_left()
        if len(units) == 1:  # The fast path for a single command.
            job = self._submit(units[0], is_grouped=False)
            self._embedded_redis.flush()
            draft = await self._draft(units[0], job)
            assert draft is not None
            return [draft]
        ends_at = time.monotonic() + limits.GROUP_SECONDS
        least_count = 1
        while True:
            batch = self._next_batch(units, least_count)
            jobs = [self._submit(unit, is_grouped=True) for unit in batch]
            self._embedded_redis.flush()
            written: set[str] = set()
            try:
                for unit, job in zip(batch, jobs, strict=True):
                    if not written.isdisjoint(unit.keys):
                        break  # It was computed from outdated keys.
                    draft = await self._draft(unit, job)
                    if draft is None or not self._add(draft):
                        return self._drafts
                    written.update(key for key, _ in draft.writes)
            finally:
                for job in jobs:
                    if job is not None and not job.cancel() and not job.cancelled():
                        job.exception()  # Otherwise asyncio logs that the exception was never retrieved.
            if len(self._drafts) == len(units) or time.monotonic() > ends_at:
                return self._drafts
            # Commands that poll a held lock share their key, but write nothing.
            least_count = 1 if written else 4 * len(batch)

    def _next_batch(self, units: Sequence[AtomicUnit], least_count: int) -> Sequence[AtomicUnit]:
        """Return the next batch of units to compute. Only the first `least_count` units may share keys."""
        batch = units[len(self._drafts) : len(self._drafts) + _BATCH_COUNT]
        keys: set[str] = set()
        size_bytes = 0
        for count, unit in enumerate(batch):
            may_depend = count >= least_count and not keys.isdisjoint(unit.keys)
            if may_depend or size_bytes > limits.GROUP_BYTES:
                return batch[:count]
            keys.update(unit.keys)
            size_bytes += sum(len(self._view[key].value) for key in unit.keys)
        return batch

    def _submit(self, unit: AtomicUnit, *, is_grouped: bool) -> asyncio.Future[Computed] | None:
        """Submit a unit's computation. Returns None for FENCE, and for a unit whose watched key has changed."""
        view = self._view
        has_changed = unit.watched and any(view[key].revision != seen.revision for key, seen in unit.watched.items())
        if has_changed or unit.fence_owner is not None:
            return None
        loaded = {
            name: Loaded(view[key].value, view[key].ends_at, view[key].date)
            for name, key in unit.store_keys.items()
            if view[key].revision
        }
        try:
            computation = Computation(unit.instructions, loaded, self._caller.protocol)
        except RefusalError as refusal:
            refused = asyncio.get_running_loop().create_future()
            refused.set_exception(refusal)
            return refused
        return self._embedded_redis.submit(computation, self._caller.deadline, is_grouped=is_grouped)

    async def _draft(self, unit: AtomicUnit, job: asyncio.Future[Computed] | None) -> Draft | None:
        """Return a unit's draft, or None if the preceding units must be committed first."""
        if unit.fence_owner is not None:
            return self._fence(self._view[unit.keys[0]], unit.fence_owner)
        if job is None:
            return Draft(None)
        keys = unit.store_keys
        try:
            computed = await job
            # A key that was created and then deleted needs no write.
            writes = [
                each for each in computed.writes if each.value is not None or self._view[keys[each.name]].revision
            ]
            operations = _operations(self._caller, unit, writes, computed)
        except RefusalError as refusal:
            return Draft(refusal)
        if self._only_releases and operations and not self._is_release(unit, writes):
            return Draft(NotDoneError("the connection has closed"))
        return Draft(computed.replies, [(keys[each.name], each) for each in writes], operations, computed.messages)

    def _fence(self, key: KeyGuess, owner: bytes) -> Draft | None:
        """Compute the reply to FENCE.

        The reply is the key's revision if `owner` is the key's value, or one of its fields or members. Otherwise it is
        nil.
        """
        if key.revision == _UNCOMMITTED:
            return None
        is_owner = key.revision and owner in from_value(key.value).names()
        return Draft([resp.integer(key.revision) if is_owner else resp.nil(self._caller.protocol)])

    def _is_release(self, unit: AtomicUnit, writes: list[KeyWrite]) -> bool:
        """Return whether a unit looks like a library's lock release.

        Such a unit removes a key or an element, and uses only the commands that libraries use to release locks.
        """
        if any(instruction.words[0] not in _RELEASING for instruction in unit.instructions):
            return False
        return any(_removes(write, self._view[unit.store_keys[write.name]]) for write in writes)

    def _add(self, draft: Draft) -> bool:
        """Add a draft to the transaction, or return False if the transaction is full."""
        self._step_count += len(draft.operations)
        self._size_bytes += draft.size_bytes
        if self._drafts and (self._step_count > limits.STEP_COUNT or self._size_bytes > limits.GROUP_BYTES):
            return False
        self._drafts.append(draft)
        for key, write in draft.writes:
            self._view[key] = after_write(write, self._view[key], _UNCOMMITTED, time.monotonic())
        return True


def _removes(write: KeyWrite, before: KeyGuess) -> bool:
    return write.value is None or len(from_value(write.value).names()) < len(from_value(before.value).names())


def counted_keys(keys: list[str]) -> tuple[str, ...]:
    """Deduplicate the keys. Raises RefusalError if there are too many for one transaction."""
    distinct = tuple(dict.fromkeys(keys))
    if len(distinct) > limits.KEY_COUNT:
        raise RefusalError(f"a command or transaction may have at most {limits.KEY_COUNT} keys, found {len(distinct)}")
    return distinct


def after_write(write: KeyWrite, before: KeyGuess, revision: int, sent_at: float) -> KeyGuess:
    """Return a key's state after a write."""
    if write.value is None:
        return ABSENT
    if write.seconds is None:
        return before._replace(revision=revision, value=write.value)
    return KeyGuess(revision, write.value, ends_at=sent_at + write.seconds, timed_at=sent_at, date=write.date)


def _operations(caller: Caller, unit: AtomicUnit, writes: list[KeyWrite], computed: Computed) -> tuple[Operation, ...]:
    """Return the store operations for these writes and messages. Raises RefusalError if they are not allowed."""
    if len(writes) + 2 * len(computed.messages) > limits.STEP_COUNT:
        steps = "each changed key counts as one step, each published message as two"
        raise RefusalError(f"a transaction may have at most {limits.STEP_COUNT} steps, so nothing was changed: {steps}")
    changes = [_operation(unit.store_keys[write.name], write) for write in writes]
    if computed.messages:
        changes += _publishing(caller, computed)
    return tuple(changes)


def _operation(key: str, write: KeyWrite) -> Operation:
    if write.value is None:
        return Delete(key)
    put = Put(key, write.value)
    if write.seconds is None:
        return KeepTtl(put)
    return put if write.seconds == math.inf else Expiring(put, write.seconds)


def _publishing(caller: Caller, computed: Computed) -> Iterator[Operation]:
    """Yield the operations that publish messages. They store nothing, so they succeed even if the quota is full."""
    for channel, message in computed.messages:
        key = MESSAGES + caller.user.channel(channel)
        yield Put(key, message)
        yield Delete(key)
