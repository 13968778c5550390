"""Run consecutive LOCK, RENEW and UNLOCK commands of one connection in one transaction.

One read fetches the first claim on each lock, and the transaction requires those claims to be unchanged. A group ends
before any command that needs more information; locks.py executes that command separately.
"""

import asyncio
import time
from collections.abc import Iterable
from typing import NamedTuple

from redpaxos.errors import NotDoneError, OutcomeUnknownError, RedpaxosError, RejectedError
from redpaxos.gateway import limits, resp
from redpaxos.gateway.data.caller import Caller
from redpaxos.gateway.data.locks import FairLocks, seconds_in
from redpaxos.gateway.data.store import LoopStore
from redpaxos.kv import (
    Append,
    Branch,
    Condition,
    Delete,
    Expiring,
    Found,
    Item,
    Operation,
    Put,
    Range,
    Subject,
    Transaction,
    appended_key,
)
from redpaxos.rpc.kv_messages import expect

LOCK_COMMANDS = (b"LOCK", b"RENEW", b"UNLOCK")
WAIT_ENDED = "LOCK stopped waiting because another command followed it: retry, or use a dedicated connection"

_COMMAND_COUNT = limits.STEP_COUNT // 2
"""LOCK takes two steps."""
_NO_ANSWER = "timed out waiting for the cluster"


class _LockCommand(NamedTuple):
    verb: bytes
    prefix: str
    owner: bytes
    seconds: float
    would_wait: bool


class _LockPlan(NamedTuple):
    command: _LockCommand
    holder: Item | None
    operations: tuple[Operation, ...]


class LockGroups:
    """Runs grouped lock commands for all connections."""

    def __init__(self, store: LoopStore, locks: FairLocks) -> None:
        self._store = store
        self._locks = locks

    async def run(self, caller: Caller, requests: Iterable[list[bytes]]) -> list[RedpaxosError | bytes]:
        """Execute a prefix of the requests, and return their results.

        Returns an empty list if the first request must run alone. A LOCK in a group never waits.
        """
        commands = self._parsed(caller, requests)
        if all(command.verb == b"UNLOCK" for command in commands):
            caller = caller.detached()
        while len(commands) > 1:
            try:
                results = await self._attempt(caller, commands)
            except NotDoneError as error:
                return [] if caller.gone.done() else [error] * len(commands)
            except RejectedError:
                results = None
            if results is not None:
                return results
            del commands[len(commands) // 2 :]  # A busy or rejected lock must not fail the others.
        return []

    def _parsed(self, caller: Caller, requests: Iterable[list[bytes]]) -> list[_LockCommand]:
        """Parse the requests up to the first invalid one."""
        commands: list[_LockCommand] = []
        for words in requests:
            if len(words) > 5 or len(commands) == _COMMAND_COUNT:
                break
            try:
                prefix = self._locks.checked_prefix(caller, words)
                seconds = seconds_in(words[3], least=1) if words[3:] else 0.0
                would_wait = bool(words[4:] and seconds_in(words[4], least=0))
            except RejectedError:
                break
            commands.append(_LockCommand(words[0], prefix, words[2], seconds, would_wait))
        if commands and commands[-1].would_wait:
            commands.pop()  # Run by itself, it can also wait after losing a race.
        return commands

    async def _attempt(self, caller: Caller, commands: list[_LockCommand]) -> list[RedpaxosError | bytes] | None:
        """Return the results of a prefix of the commands, or None if a lock has changed since it was read."""
        reads = tuple(Range(command.prefix, limit=1) for command in commands)
        try:
            read = await self._store.transact(caller, Transaction((), reads, ()))
        except OutcomeUnknownError as error:
            raise NotDoneError(_NO_ANSWER) from error
        plans = _plans(commands, [expect(result, Found) for result in read.results], may_wait=not caller.ending.done())
        operations = tuple(operation for plan in plans for operation in plan.operations)
        if not operations:
            return [_denial(caller, plan.command) for plan in plans]
        holders = [plan.holder for plan in plans if plan.holder is not None]
        conditions = tuple(Condition(holder.key, Subject.REVISION, "=", holder.revision) for holder in holders)
        try:
            branch = await self._store.transact(caller, Transaction(conditions, operations, ()))
        except OutcomeUnknownError as unknown:
            return [unknown if plan.operations else NotDoneError(_NO_ANSWER) for plan in plans]
        return await self._results(caller, plans, branch) if branch.succeeded else None

    async def _results(self, caller: Caller, plans: list[_LockPlan], branch: Branch) -> list[RedpaxosError | bytes]:
        """Return the results of the committed plans.

        If a LOCK lost the race for a free lock, remove that command's claim before returning.
        """
        results: list[RedpaxosError | bytes] = []
        removals = []
        queues = (result for result in branch.results if isinstance(result, Found))
        for command, _, operations in plans:
            if not operations:
                results.append(_denial(caller, command))
                continue
            if command.verb != b"LOCK":
                results.append(resp.integer(1))
                continue
            first = next(queues).items[0]
            key = appended_key(command.prefix, branch.revision)
            if first.key == key:
                results.append(resp.integer(branch.revision))
                continue
            is_repeated = first.value == command.owner
            results.append(NotDoneError("the owner has sent LOCK twice") if is_repeated else _denial(caller, command))
            claim = Item(key, command.owner, branch.revision, created=branch.revision, version=1)
            removals.append(self._locks.start_removal(claim))
        if removals:
            await asyncio.wait(removals, timeout=caller.deadline - time.monotonic())
        return results


def _plans(commands: list[_LockCommand], queues: list[Found], *, may_wait: bool) -> list[_LockPlan]:
    """Plan the longest prefix of the commands that can be decided from the first claim on each lock."""
    plans = []
    written: set[str] = set()
    for command, queue in zip(commands, queues, strict=True):
        holder = queue.items[0] if queue.items else None
        operations = _operations(command, holder)
        is_unread = holder is None and queue.more
        # No condition checks that a lock is still free, so such a reply is valid only before the group's writes.
        is_unguarded = holder is None and not operations and bool(written)
        if operations is None or command.prefix in written or is_unread or is_unguarded:
            break
        if may_wait and command.would_wait and not operations:
            break
        if operations:
            written.add(command.prefix)
        plans.append(_LockPlan(command, holder, operations))
    return plans


def _operations(command: _LockCommand, holder: Item | None) -> tuple[Operation, ...] | None:
    """Return a command's operations.

    Returns None if the holder repeats LOCK, because that command needs the claim's TTL and must run alone.
    """
    if holder is None and command.verb == b"LOCK":
        return Expiring(Append(command.prefix, command.owner), command.seconds), Range(command.prefix, limit=1)
    if holder is None or holder.value != command.owner or holder.session:
        return ()
    if command.verb == b"RENEW":
        return (Expiring(Put(holder.key, holder.value), command.seconds),)
    return (Delete(holder.key),) if command.verb == b"UNLOCK" else None


def _denial(caller: Caller, command: _LockCommand) -> RedpaxosError | bytes:
    """Return the result for an owner that does not hold the lock."""
    if command.verb != b"LOCK":
        return resp.integer(0)
    return NotDoneError(WAIT_ENDED) if command.would_wait else resp.nil(caller.protocol)
