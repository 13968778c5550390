"""Run a computed command, or all commands of one MULTI.

1. Guess what the keys contain.
2. Have the calculator compute the replies, the new contents and the messages.
3. Commit these in one transaction, on the condition that every key has the guessed revision. If nothing changes,
   confirm the guess by a linearizable read instead.
4. If the guess was wrong, the store has returned the true contents. Go on at 2.

So a reply is always that of the keys as they were at one moment during the command. A write whose outcome is unknown is
neither repeated nor undone. If it is executed late, its conditions keep it from overwriting what came since.
"""

import asyncio
import math
import time
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from redpaxos.gateway import limits
from redpaxos.gateway.contents import from_value
from redpaxos.gateway.counts import GatewayCounts
from redpaxos.gateway.data.asker import Asker
from redpaxos.gateway.data.guesses import ABSENT, Guesses, KeyGuess, guess_from
from redpaxos.gateway.data.names import MESSAGES
from redpaxos.gateway.data.store import LoopStore
from redpaxos.gateway.data.turns import Turn
from redpaxos.gateway.embedded_redis.batches import Calculator
from redpaxos.gateway.embedded_redis.computation import Computation, Computed, Instruction, KeyWrite, Loaded
from redpaxos.gateway.refusals import RefusalError
from redpaxos.kv import Condition, Delete, Expiring, GetTtl, KeepTtl, Operation, Put, Subject, TimeLeft, Transaction
from redpaxos.rpc.kv_messages import expect


class WatchedKey(NamedTuple):
    """A key as WATCH has seen it."""

    revision: int  # 0 if the key did not exist.
    store_revision: int  # Every later change has a higher one.


class _Order(NamedTuple):
    """What a client wants done in one transaction."""

    asker: Asker
    instructions: list[Instruction]
    store_keys: dict[bytes, str]  # Of the instructions' keys, by name.
    watched: dict[str, WatchedKey]


class _Draft(NamedTuple):
    """What an order comes to if a guess is right. Even a refusal may be due to a wrong guess."""

    outcome: list[bytes] | RefusalError | None  # The replies; or None if a watched key has changed.
    writes: Sequence[KeyWrite] = ()
    operations: tuple[Operation, ...] = ()


class _SharedRead(NamedTuple):
    began_at: float
    deadline: float
    task: asyncio.Task[dict[str, KeyGuess]]


class Commits:
    """Runs the computed commands of all connections."""

    def __init__(self, store: LoopStore, calculator: Calculator, counts: GatewayCounts) -> None:
        self._store = store
        self._calculator = calculator
        self._counts = counts
        self._guesses = Guesses()
        self._last_turns: dict[str, asyncio.Future[None]] = {}
        self._reads: dict[tuple[str, ...], _SharedRead] = {}  # The latest read of these keys, while it is under way.

    async def run(
        self, asker: Asker, instructions: list[Instruction], watched: dict[str, WatchedKey]
    ) -> list[bytes] | None:
        """Carry out the instructions in one step, and return their replies; None if a watched key has changed."""
        store_keys = {name: asker.store_key(name) for instruction in instructions for name in instruction.keys}
        keys = _counted([*store_keys.values(), *watched])
        for key, seen in watched.items():
            # A key that was made and removed again has revision 0 as before, and the client may have read it meanwhile.
            if not seen.revision and await self._store.may_have_changed(asker, key, seen.store_revision):
                return None
        turn = Turn(self._last_turns, keys)
        try:
            outcome = await self._settle(_Order(asker, instructions, store_keys, watched), keys, turn)
        finally:
            turn.leave()
        if isinstance(outcome, RefusalError):
            raise outcome
        return outcome

    async def watch(self, asker: Asker, names: list[bytes], watched: dict[str, WatchedKey]) -> dict[str, WatchedKey]:
        """Return the watched keys, after adding those with these names."""
        keys = _counted([*map(asker.store_key, names), *watched])
        new_keys = tuple(key for key in keys if key not in watched)
        results = await self._store.read(asker, new_keys) if new_keys else []
        truths = self._learn(asker, new_keys, results)
        return watched | {key: WatchedKey(truth.revision, results[0].revision) for key, truth in truths.items()}

    async def fence(self, asker: Asker, name: bytes, owner: bytes) -> int | None:
        """Return a key's revision if the owner is its value, or one of its fields or members."""
        (truth,) = (await self._read(asker, (asker.store_key(name),))).values()
        is_owner = truth.revision and owner in from_value(truth.value).names()
        return truth.revision if is_owner else None

    async def _settle(self, order: _Order, keys: tuple[str, ...], turn: Turn) -> list[bytes] | RefusalError | None:
        """Compute until a guess was right. The asker's deadline ends this with NotDoneError."""
        guesses = self._guesses.of(keys)
        is_confirmed = not keys  # Whether the guesses were read during this command.
        while True:
            if not is_confirmed and any(guess.has_old_time for guess in guesses.values()):
                # A command may depend on a key's time, and no condition would notice that the time was wrong.
                guesses = await self._read(order.asker, keys)
                is_confirmed = True
            draft = await self._draft(order, guesses)
            if not draft.operations:
                turn.leave()
                truths = guesses if is_confirmed else await self._read(order.asker, keys)
                if all(guesses[key].agrees_with(truths[key]) for key in keys):
                    return draft.outcome
            elif not turn.is_taken and await self._is_overtaken(order, guesses, turn):
                guesses = self._guesses.of(keys)
                is_confirmed = False
                continue
            else:
                truths = await self._commit(order, guesses, draft)
                if not truths:
                    return draft.outcome
            self._counts.wrong_guesses += any(guesses[key].revision != truths[key].revision for key in keys)
            guesses = truths
            is_confirmed = True

    async def _is_overtaken(self, order: _Order, guesses: dict[str, KeyGuess], turn: Turn) -> bool:
        """Wait for the turn, and return whether the commands ahead have changed a key, so that a write would fail."""
        await turn.take(order.asker.deadline)
        return any(guesses[key].revision != latest.revision for key, latest in self._guesses.of(guesses).items())

    async def _draft(self, order: _Order, guesses: dict[str, KeyGuess]) -> _Draft:
        asker = order.asker
        asker.seconds_left()
        if any(guesses[key].revision != seen.revision for key, seen in order.watched.items()):
            return _Draft(None)
        loaded = {
            name: Loaded(guesses[key].value, guesses[key].ends_at)
            for name, key in order.store_keys.items()
            if guesses[key].revision
        }
        computation = Computation(order.instructions, loaded, asker.protocol)
        try:
            computed = await self._calculator.compute(computation, asker.deadline)
            # A key that was made and removed again needs no write.
            writes = [write for write in computed.writes if write.value is not None or write.name in loaded]
            return _Draft(computed.replies, writes, _operations(order, writes, computed))
        except RefusalError as refusal:
            return _Draft(refusal)

    async def _commit(self, order: _Order, guesses: dict[str, KeyGuess], draft: _Draft) -> dict[str, KeyGuess]:
        """Write a draft if the guesses are right, and return nothing. Otherwise return the keys as they are."""
        conditions = tuple(Condition(key, Subject.REVISION, "=", guess.revision) for key, guess in guesses.items())
        transaction = Transaction(conditions, draft.operations, otherwise=tuple(map(GetTtl, guesses)))
        sent_at = time.monotonic()
        branch = await self._store.transact(order.asker, transaction)
        if not branch.succeeded:
            return self._learn(order.asker, list(guesses), [expect(result, TimeLeft) for result in branch.results])
        for write in draft.writes:
            key = order.store_keys[write.name]
            self._guesses.note(key, _after(write, guesses[key], branch.revision, sent_at))
        return {}

    async def _read(self, asker: Asker, keys: tuple[str, ...]) -> dict[str, KeyGuess]:
        """Return the keys as they are. Those who poll one lock share a read that began after their commands did."""
        shared = self._reads.get(keys)
        if shared is None or shared.began_at <= asker.began_at or shared.deadline > asker.deadline:
            # The read goes on for the others if this asker's connection closes.
            task = asyncio.create_task(self._read_anew(asker.detached(), keys))
            shared = _SharedRead(time.monotonic(), asker.deadline, task)
            self._reads[keys] = shared
        try:
            return await shared.task
        finally:
            if self._reads.get(keys) is shared:
                del self._reads[keys]

    async def _read_anew(self, asker: Asker, keys: tuple[str, ...]) -> dict[str, KeyGuess]:
        return self._learn(asker, keys, await self._store.read(asker, keys))

    def _learn(self, asker: Asker, keys: Sequence[str], results: list[TimeLeft]) -> dict[str, KeyGuess]:
        truths = [guess_from(found, asked_at=asker.began_at) for found in results]
        return {key: self._guesses.learn(key, truth) for key, truth in zip(keys, truths, strict=True)}


def _counted(keys: list[str]) -> tuple[str, ...]:
    """Return each key once. Raises RefusalError if they are too many for a transaction."""
    distinct = tuple(dict.fromkeys(keys))
    if len(distinct) > limits.KEY_COUNT:
        raise RefusalError(f"a command or transaction has at most {limits.KEY_COUNT} keys, found {len(distinct)}")
    return distinct


def _after(write: KeyWrite, before: KeyGuess, revision: int, sent_at: float) -> KeyGuess:
    """Return a key as a write has left it."""
    if write.value is None:
        return ABSENT
    if write.seconds is None:
        return before._replace(revision=revision, value=write.value)
    return KeyGuess(revision, write.value, ends_at=sent_at + write.seconds, timed_at=sent_at)


def _operations(order: _Order, writes: list[KeyWrite], computed: Computed) -> tuple[Operation, ...]:
    """Return the operations of the store for these writes and messages. Raises RefusalError if they are not allowed."""
    if len(writes) + 2 * len(computed.messages) > limits.STEP_COUNT:
        steps = "a changed key takes one, and a message two"
        raise RefusalError(f"a transaction has at most {limits.STEP_COUNT} steps, so nothing was changed: {steps}")
    changes = [_operation(order.store_keys[write.name], write) for write in writes]
    return (*changes, *_publishing(order.asker, computed))


def _operation(key: str, write: KeyWrite) -> Operation:
    if write.value is None:
        return Delete(key)
    put = Put(key, write.value)
    if write.seconds is None:
        return KeepTtl(put)
    return put if write.seconds == math.inf else Expiring(put, write.seconds)


def _publishing(asker: Asker, computed: Computed) -> Iterator[Operation]:
    """Yield the operations that publish messages. They leave nothing behind, so a full quota does not stop them."""
    for channel, message in computed.messages:
        key = MESSAGES + asker.user.channel(channel)
        yield Put(key, message)
        yield Delete(key)
