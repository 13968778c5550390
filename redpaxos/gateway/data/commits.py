"""Run a group of one connection's data commands in one transaction, so that no client sees them out of order.

1. Guess the keys' values.
2. Compute the replies, new values and messages in the embedded Redis.
3. Commit them in one transaction, on the condition that every key has the guessed revision. If nothing changes,
   check the guess with a linearizable read instead.
4. If the guess was wrong, the store has returned the actual values. Repeat from step 2.

A reply therefore always reflects the keys at one instant during the command. A write whose outcome is unknown is
neither retried nor undone. If it is executed late, its conditions prevent it from overwriting newer writes.
"""

import asyncio
import time
from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from redpaxos.errors import NotDoneError, OutcomeUnknownError, RedpaxosError
from redpaxos.gateway import limits
from redpaxos.gateway.counts import GatewayCounts
from redpaxos.gateway.data.caller import Caller
from redpaxos.gateway.data.drafts import AtomicUnit, Draft, Drafting, WatchedKey, after_write, counted_keys
from redpaxos.gateway.data.guesses import ABSENT, Guesses, KeyGuess, guess_from
from redpaxos.gateway.data.key_locks import KeyLock, KeyLockQueues
from redpaxos.gateway.data.store import LoopStore
from redpaxos.gateway.embedded_redis.batches import EmbeddedRedis
from redpaxos.kv import Condition, GetTtl, Subject, TimeLeft, Transaction
from redpaxos.rpc.kv_messages import expect

type Outcome = list[bytes] | RedpaxosError | None
"""An atomic unit's replies, its error, or None if a watched key has changed."""


class _SharedRead(NamedTuple):
    began_at: float
    deadline: float
    task: asyncio.Task[dict[str, KeyGuess]]


class Commits:
    """Runs the commands of all connections in the embedded Redis, and commits their results."""

    def __init__(self, store: LoopStore, embedded_redis: EmbeddedRedis, counts: GatewayCounts) -> None:
        self._store = store
        self._embedded_redis = embedded_redis
        self._counts = counts
        self._guesses = Guesses()
        self._key_queues: KeyLockQueues = {}
        self._reads: dict[tuple[str, ...], _SharedRead] = {}  # The latest in-flight read of each set of keys.

    async def run(self, caller: Caller, units: Sequence[AtomicUnit]) -> list[Outcome]:
        """Execute a non-empty prefix of the units, and return their outcomes. A unit that watches keys must run alone.

        Raises RejectedError or NotDoneError if nothing was executed. Any of the units may have caused a rejection.
        """
        if not caller.gone.done():
            try:
                return await self._run(caller, units, only_releases=False)
            except NotDoneError:
                if not caller.gone.done():
                    raise
        return await self._run(caller.detached(), units, only_releases=True)

    async def watch(self, caller: Caller, names: list[bytes], watched: dict[str, WatchedKey]) -> dict[str, WatchedKey]:
        """Return a copy of `watched` that also has the named keys. Newly added keys get their current revisions."""
        keys = counted_keys([*map(caller.store_key, names), *watched])
        new_keys = tuple(key for key in keys if key not in watched)
        results = await self._store.read(caller, new_keys) if new_keys else []
        actuals = self._learn(caller, new_keys, results)
        return watched | {key: WatchedKey(actual.revision, results[0].revision) for key, actual in actuals.items()}

    async def _run(self, caller: Caller, units: Sequence[AtomicUnit], *, only_releases: bool) -> list[Outcome]:
        for key, seen in units[0].watched.items():
            # A key that was created and deleted has revision 0 again, but the client may have read it in between.
            if not seen.revision and await self._store.may_have_changed(caller, key, seen.store_revision):
                return [None]
        key_lock = KeyLock(self._key_queues)
        try:
            return await self._settle(caller, _fitting(units), key_lock, only_releases=only_releases)
        finally:
            key_lock.leave()

    async def _settle(
        self, caller: Caller, units: Sequence[AtomicUnit], key_lock: KeyLock, *, only_releases: bool
    ) -> list[Outcome]:
        """Recompute until the guessed key values prove right. Raises NotDoneError at the caller's deadline."""
        keys = _keys_of(units)
        guesses = self._guesses.of(keys)
        is_confirmed = not keys  # Whether the guesses were read during this command.
        was_overtaken = False
        miss_count = 0
        while True:
            if not is_confirmed and any(guess.has_stale_expiry for guess in guesses.values()):
                # A command may depend on a key's TTL, and no condition would detect a wrong TTL.
                guesses = await self._read(caller, keys)
                is_confirmed = True
            # Halve the group on each further miss, so that a hot key does not fail the commands for other keys.
            tried = units if miss_count < 2 else units[: (len(units) + 1) // 2]
            drafts = await Drafting(self._embedded_redis, caller, guesses, only_releases=only_releases).run(tried)
            if len(drafts) < len(units):
                units = units[: len(drafts)]
                keys = _keys_of(units)
                guesses = {key: guesses[key] for key in keys}
            if not any(draft.operations for draft in drafts):
                key_lock.leave()
                actuals = guesses if is_confirmed or not keys else await self._read(caller, keys)
                if all(guesses[key].agrees_with(actuals[key]) for key in keys):
                    return [draft.outcome for draft in drafts]
            elif not key_lock.is_taken and await self._is_overtaken(caller, guesses, key_lock, is_again=was_overtaken):
                guesses = self._guesses.of(keys)
                is_confirmed = False
                was_overtaken = True
                continue
            else:
                try:
                    actuals = await self._commit(caller, guesses, drafts)
                except OutcomeUnknownError as unknown:
                    not_done = NotDoneError("timed out waiting for the cluster")
                    return [unknown if draft.operations else not_done for draft in drafts]
                if not actuals:
                    return [draft.outcome for draft in drafts]
            self._counts.wrong_guesses += any(guesses[key].revision != actuals[key].revision for key in keys)
            miss_count += 1
            guesses = actuals
            is_confirmed = True

    async def _is_overtaken(
        self, caller: Caller, guesses: dict[str, KeyGuess], key_lock: KeyLock, *, is_again: bool
    ) -> bool:
        """Wait for the key locks, and return whether to recompute because earlier commands have changed a key.

        A write based on the key's old value would fail.
        """
        if not key_lock.take(tuple(guesses)):
            await key_lock.wait(caller.deadline, partial(self._gives_way, guesses, is_again=is_again))
        return not key_lock.is_taken or self._guesses.has_changed(guesses)

    def _gives_way(self, guesses: dict[str, KeyGuess], *, is_again: bool) -> bool:
        """Return whether a waiting command should leave the key queues and recompute, because its keys have changed.

        The loser of a race usually has nothing left to write. A command that loses a second time keeps its place so
        that it does not starve, unless it raced to create a key.
        """
        return self._guesses.has_changed(guesses) and (not is_again or list(guesses.values()) == [ABSENT])

    async def _commit(self, caller: Caller, guesses: dict[str, KeyGuess], drafts: list[Draft]) -> dict[str, KeyGuess]:
        """Commit the tentative results if the guessed key values are right, and return an empty dict.

        If a guess is wrong, commit nothing and return the actual state of the keys.
        """
        conditions = tuple(Condition(key, Subject.REVISION, "=", guess.revision) for key, guess in guesses.items())
        operations = tuple(operation for draft in drafts for operation in draft.operations)
        transaction = Transaction(conditions, operations, otherwise=tuple(map(GetTtl, guesses)))
        sent_at = time.monotonic()
        branch = await self._store.transact(caller, transaction)
        if not branch.succeeded:
            return self._learn(caller, list(guesses), [expect(result, TimeLeft) for result in branch.results])
        latest = dict(guesses)
        for draft in drafts:
            for key, write in draft.writes:
                latest[key] = after_write(write, latest[key], branch.revision, sent_at)
                self._guesses.note(key, latest[key])
        return {}

    async def _read(self, caller: Caller, keys: tuple[str, ...]) -> dict[str, KeyGuess]:
        """Read the keys.

        Commands that read the same keys share one read, as when clients poll a lock. A command joins a read only if the
        read began after the command did.
        """
        shared = self._reads.get(keys)
        if shared is None or shared.began_at <= caller.began_at or shared.deadline > caller.deadline:
            # The read continues for the other callers if this connection closes.
            task = asyncio.create_task(self._fetch(caller.detached(), keys))
            shared = _SharedRead(time.monotonic(), caller.deadline, task)
            self._reads[keys] = shared
        try:
            return await shared.task
        except NotDoneError:
            if shared.deadline == caller.deadline:
                raise
            return await self._fetch(caller, keys)  # An older command has timed out, but this one has time left.
        finally:
            if self._reads.get(keys) is shared:
                del self._reads[keys]

    async def _fetch(self, caller: Caller, keys: tuple[str, ...]) -> dict[str, KeyGuess]:
        return self._learn(caller, keys, await self._store.read(caller, keys))

    def _learn(self, caller: Caller, keys: Sequence[str], results: list[TimeLeft]) -> dict[str, KeyGuess]:
        actuals = [guess_from(found, asked_at=caller.began_at) for found in results]
        return {key: self._guesses.learn(key, actual) for key, actual in zip(keys, actuals, strict=True)}


def _keys_of(units: Sequence[AtomicUnit]) -> tuple[str, ...]:
    if len(units) == 1:
        return units[0].keys
    return tuple(dict.fromkeys(key for unit in units for key in unit.keys))


def _fitting(units: Sequence[AtomicUnit]) -> Sequence[AtomicUnit]:
    """Return the longest prefix of the units whose keys fit in the conditions of one transaction."""
    if len(units) == 1:
        return units
    keys: set[str] = set()
    for count, unit in enumerate(units):
        keys.update(unit.keys)
        if len(keys) > limits.KEY_COUNT:
            return units[:count]
    return units
