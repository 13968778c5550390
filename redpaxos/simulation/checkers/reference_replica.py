"""Execute the chosen slots independently, to compute the state that every replica must have.

This module shares no code with replica/execution/sessions.py and replica/execution/executor.py, which it checks. It
does use the same state machines, so it cannot find bugs in them. The state machines are checked through the client
histories instead.
"""

import math
import zlib
from collections.abc import Callable, Iterable, Mapping
from operator import itemgetter
from typing import cast

from msgspec import Struct
from msgspec.structs import replace

from redpaxos.classes.changes import decode_outcome
from redpaxos.classes.stored import StoredClass
from redpaxos.machines.kv.quota import NO_ROOM
from redpaxos.machines.kv.store import KeyValue
from redpaxos.machines.raised import Raised
from redpaxos.paxos.machines.port import Machine, SessionMachine, UpgradableMachine
from redpaxos.protocol.ballot import ZERO
from redpaxos.protocol.messages.keys import (
    KEY_VALUE,
    CompareAndSet,
    Delete,
    Deleted,
    Expiring,
    GetTtl,
    KeepTtl,
    Malformed,
    Put,
    TimeLeft,
    Written,
    command_decoder,
    decode_result,
)
from redpaxos.protocol.releases import FIRST_RELEASE, KEEP_RELEASE, RAISED_RELEASE, RESTORE_GATE_RELEASE, TTL_RELEASE
from redpaxos.protocol.values import (
    Batch,
    ClassChange,
    CloseSession,
    Compact,
    ExpireSession,
    OpenSession,
    Operations,
    Tick,
    Upgrade,
)
from redpaxos.replica.execution.sessions import Session, Sessions
from redpaxos.simulation.checkers.delayed_ids import DelayedIds
from redpaxos.simulation.scenarios.targeted.ephemeral_keys import PREFIX

Machines = Mapping[str, Callable[[], Machine]]
"""A factory for each state machine of a replica, by name."""


def raised_body(type_name: str) -> bytes:
    """Return the placeholder result that the checkers use for a command that raised.

    The exception's message is omitted, because it may differ between replicas.
    """
    return f"raised {type_name}".encode()


class Write(Struct):
    """The last write to a key.

    `session` is 0 unless the key is ephemeral, and `ttl` is 0 unless it has a TTL. A write that keeps the
    key's TTL changes only `session`.
    """

    command: bytes
    revision: int
    session: int
    ttl: float
    started_at: int | None = None


class EphemeralKeys:
    """Tracks which ephemeral keys and keys with a TTL must exist.

    Transactions never write these keys.
    """

    def __init__(self) -> None:
        self._writes: dict[str, Write] = {}
        # The writes that have expired since LeaseChecker last read this list, and the total number so far.
        self.expired: list[Write] = []
        self.expired_count = 0
        # Describes a command whose result does not match the cluster version; empty if there was none.
        self.wrong_release = ""
        # Describes a command that returned a wrong remaining TTL; empty if there was none.
        self.wrong_time = ""

    @property
    def names(self) -> tuple[str, ...]:
        """Return the tracked keys in sorted order."""
        return tuple(sorted(self._writes))

    def note(self, session: int, machine: str, command: bytes, body: bytes, *, release: int, clock: int) -> None:
        """Record an executed command and its result, given the cluster version and log clock at its execution."""
        if machine != KEY_VALUE:
            return
        asked = command_decoder.decode(command)
        ttl = 0.0
        kept = None
        if isinstance(asked, Expiring):
            self._check_release(asked, body, release, TTL_RELEASE)
            ttl = asked.ttl
            asked = asked.write
        elif isinstance(asked, KeepTtl):
            self._check_release(asked, body, release, KEEP_RELEASE)
            kept = self._writes.get(asked.write.key)
            asked = asked.write
        elif isinstance(asked, GetTtl):
            self._check_release(asked, body, release, KEEP_RELEASE)
            self._check_time(asked.key, body, clock)
        # Simulated clients use PREFIX for all keys that may expire, and for no others.
        if not isinstance(asked, Put | CompareAndSet | Delete) or not asked.key.startswith(PREFIX):
            return
        result = decode_result(body)
        if isinstance(result, Deleted):
            self._writes.pop(asked.key, None)
        elif isinstance(result, Written) and not isinstance(asked, Delete):
            write = kept or Write(command, result.revision, 0, ttl)
            self._writes[asked.key] = replace(write, session=session if asked.ephemeral else 0)

    def _check_release(self, asked: object, body: bytes, release: int, first_release: int) -> None:
        """Check that a command is rejected if and only if the cluster version is too old to support the command.

        A rejection because of a quota does not count as a rejection here.
        """
        result = decode_result(body)
        is_refused = isinstance(result, Malformed) and not result.reason.startswith(NO_ROOM)
        must_be_refused = release < first_release
        if is_refused != must_be_refused:
            self.wrong_release = f"{asked} has the result {result}, while the log names release {release}"

    def _check_time(self, key: str, body: bytes, clock: int) -> None:
        """Check the remaining TTL that a command returned."""
        result = decode_result(body)
        expected = self._seconds_left(key, clock)
        if isinstance(result, TimeLeft) and result.ttl != expected:
            self.wrong_time = f"key {key} has {expected} s left, but a command was told {result.ttl} s"

    def _seconds_left(self, key: str, clock: int) -> float | None:
        """Return the TTL that GetTtl must report at this time of the log's clock."""
        write = self._writes.get(key)
        if write is None:
            return None
        if not write.ttl:
            return math.inf
        elapsed = 0 if write.started_at is None else clock - write.started_at
        return max(0, math.ceil(write.ttl * 1000) - elapsed) / 1000

    def end(self, session: int) -> None:
        """Delete the ephemeral keys of a session that has ended."""
        self._writes = {key: write for key, write in self._writes.items() if write.session != session}

    def tick(self, revision: int, clock: int) -> None:
        """Start the TTLs of the writes up to this revision, and delete the expired keys.

        A *tick* is a log action that makes all replicas do this at the same slot. The tick carries the last revision
        that the leader has executed, so a TTL never starts before the leader has seen the write.
        """
        for key, write in list(self._writes.items()):
            if write.started_at is None:
                # A write without a TTL never starts, and a later write waits for a later tick.
                write.started_at = clock if write.ttl and write.revision <= revision else None
            # The clock counts whole milliseconds, so one more makes sure that the whole time has passed.
            elif clock - write.started_at >= write.ttl * 1000 + 1:
                self.expired.append(self._writes.pop(key))
                self.expired_count += 1


class ExecutedOperation(Struct, frozen=True):
    """An executed operation: its slot, its state machine and its result."""

    slot: int
    machine: str
    command: bytes
    body: bytes


class _Session(Struct):
    """An open session."""

    client: str
    expiry_milliseconds: int
    ends_at: int
    first_unanswered: int = 0
    # The results that the client has not yet acknowledged.
    results: dict[int, bytes] = {}


class ReferenceReplica:
    """Holds the state that every replica must reach."""

    def __init__(self, machines: Machines) -> None:
        # Every executed operation, by session and number.
        self.done: dict[tuple[int, int], ExecutedOperation] = {}
        # The sessions that each client and nonce have opened. A repeated request opens another one.
        self.opened: dict[tuple[str, int], list[int]] = {}
        self.opened_count = 0
        self.release = FIRST_RELEASE
        # The number of replicated class changes that were discarded because they were computed from another state.
        self.stale_count = 0
        # How long each session lasts without an operation, including ended sessions.
        self.expiry_seconds: dict[int, float] = {}
        # The state machines after the last slot.
        self.machines: dict[str, Machine] = {name: make() for name, make in machines.items()}
        store = self.machines.get(KEY_VALUE)
        # Whether the log has ever had an entry.
        self.has_entries = False
        if isinstance(store, KeyValue):
            store.log_clock = lambda: self._clock
            store.is_log_used = lambda: self.has_entries and self.release >= RESTORE_GATE_RELEASE
        # The store's quota, shared with the replicated classes.
        self._quota = (store if isinstance(store, KeyValue) else KeyValue()).quota
        for machine in self.machines.values():
            if isinstance(machine, StoredClass):
                machine.quota = self._quota
        # Whether the last slot may have changed the machines.
        self.has_changed = False
        # The sessions that expired since LeaseChecker last read this.
        self.expired: list[int] = []
        self._sessions: dict[int, _Session] = {}
        # The last slot in which each machine has run a command.
        self._called_slots: dict[str, int] = {}
        self._clock = 0
        # The highest ballot of a batch so far. Timestamps of later batches with a lower ballot do not count.
        self._highest_ballot = ZERO
        self.ephemeral = EphemeralKeys()
        self.delayed_ids = DelayedIds()
        # The checksum of all sessions, and all ephemeral keys, before each slot.
        self._checksums = [self._checksum()]
        self._ephemeral_names = [self.ephemeral.names]

    def execute(self, slot: int, batch: Batch) -> list[ExecutedOperation]:
        """Execute one slot, and return the operations that were executed now."""
        # A batch is late if it comes from a former leader, whose clock no longer counts.
        is_late = batch.ballot < self._highest_ballot
        self._clock = max(self._clock, 0 if is_late else batch.timestamp)
        self._highest_ballot = max(self._highest_ballot, batch.ballot)
        self.has_changed = False
        executed: list[ExecutedOperation] = []
        for action in batch.actions:
            match action:
                case OpenSession(client, nonce, expiry):
                    self.opened_count += 1
                    self.opened.setdefault((client, nonce), []).append(self.opened_count)
                    self.expiry_seconds[self.opened_count] = max(1, expiry) / 1000
                    self._sessions[self.opened_count] = _Session(client, max(1, expiry), self._clock + max(1, expiry))
                case CloseSession(session):
                    self._end(session)
                case ExpireSession(session, ends_at) if not is_late:
                    state = self._sessions.get(session)
                    # A different deadline means that an operation has extended the session since this was proposed.
                    if state is not None and state.ends_at == ends_at:
                        self._end(session)
                        self.expired.append(session)
                case Operations():
                    self._extend(action.session, is_late=is_late)
                    for number, command in enumerate(action.bodies, action.number):
                        executed += self._execute_operation(slot, action, number, command)
                # A change without a body is not a client call: the leader is converting a replicated class's old state.
                case ClassChange(call) if not call.bodies:
                    self.has_changed = True
                    self._apply(cast(StoredClass, self.machines[call.machine]), action)
                case ClassChange(call):
                    self._extend(call.session, is_late=is_late)
                    executed += self._execute_operation(slot, call, call.number, call.bodies[0], action)
                case Tick() | Compact() if not is_late:
                    self._maintain_store(action)
                case Upgrade(release, quota_bytes) if release > self.release:
                    self.release = release
                    self._quota.set_limit(quota_bytes or self._quota.limit_bytes)
                    for machine in self.machines.values():
                        if isinstance(machine, UpgradableMachine):
                            machine.turn_to(release)
                case _:
                    pass
        self.delayed_ids.execute(() if is_late else batch.actions, self.release)
        self._checksums.append(self._checksum())
        self._ephemeral_names.append(self.ephemeral.names)
        return executed

    def _maintain_store(self, action: Tick | Compact) -> None:
        """Apply a Tick, which starts and expires TTLs, or a Compact, which discards old changes."""
        store = self.machines.get(KEY_VALUE)
        if not isinstance(store, KeyValue):
            return
        self.has_changed = True
        if isinstance(action, Compact):
            store.compact(action.first_revision)
        else:
            self.ephemeral.tick(action.revision, self._clock)
            store.tick(action.revision, self._clock)

    @property
    def is_closed_to_clients(self) -> bool:
        """Whether a restore keeps the commands of clients out of the log."""
        store = self.machines.get(KEY_VALUE)
        return isinstance(store, KeyValue) and store.is_restoring and self.release >= RESTORE_GATE_RELEASE

    def is_open(self, session: int) -> bool:
        """Return whether this session was opened and has not ended."""
        return session in self._sessions

    def checksum_before(self, slot: int) -> int | None:
        """Return the checksum of all sessions before this slot, or None if an earlier slot is not chosen yet."""
        return self._checksums[slot] if slot < len(self._checksums) else None

    def _end(self, session: int) -> None:
        """End a session if it is open, and notify the state machines."""
        if self._sessions.pop(session, None) is not None:
            self.has_changed = True
            self.ephemeral.end(session)
            for machine in self.machines.values():
                if isinstance(machine, SessionMachine):
                    machine.end_session(session)

    def ephemeral_before(self, slot: int) -> tuple[str, ...]:
        """Return the ephemeral keys before this slot. All earlier slots must be chosen."""
        return self._ephemeral_names[slot]

    def _extend(self, session: int, *, is_late: bool) -> None:
        """Extend a session.

        If the batch is late, the deadline moves by at least 1 ms, which invalidates any ExpireSession proposed earlier.
        """
        if (state := self._sessions.get(session)) is not None:
            state.ends_at = max(self._clock + state.expiry_milliseconds, state.ends_at + (1 if is_late else 0))

    def _execute_operation(
        self, slot: int, run: Operations, number: int, command: bytes, change: ClassChange | None = None
    ) -> tuple[ExecutedOperation, ...]:
        """Execute one operation of `run`.

        For a replicated class, `change` holds the changes that the call made on the leader.

        Return an empty tuple if the operation was already executed or acknowledged, or if its session has ended. The
        tuple is also empty if the operation's change is stale or missing. The operation then stays pending.
        """
        state = self._sessions.get(run.session)
        if state is None:
            return ()
        # The client has acknowledged all results below `first_unanswered`, so they are dropped.
        state.first_unanswered = max(state.first_unanswered, run.first_unanswered)
        state.results = {earlier: body for earlier, body in state.results.items() if earlier >= state.first_unanswered}
        if number < state.first_unanswered or number in state.results:
            return ()
        self.has_changed = True
        machine = self.machines.get(run.machine)
        if isinstance(machine, SessionMachine):
            machine.enter_session(run.session)
        body: bytes | None = b""
        if isinstance(machine, StoredClass) and change is not None:
            body = self._apply(machine, change)
        elif isinstance(machine, StoredClass) and not machine.takes_calls:
            body = None
        elif machine is not None:
            self._called_slots[run.machine] = slot
            body = self._result(machine, command)
        if body is None:
            return ()
        state.results[number] = body
        self.ephemeral.note(run.session, run.machine, command, body, release=self.release, clock=self._clock)
        done = ExecutedOperation(slot, run.machine, command, body)
        self.done[run.session, number] = done
        return (done,)

    def _apply(self, machine: StoredClass, change: ClassChange) -> bytes | None:
        """Apply a change and return its result, or return None if the change is stale."""
        outcome = decode_outcome(change.content)
        has_missed_call = self._called_slots.get(change.call.machine, -1) >= change.seen_end
        if has_missed_call or outcome.base != machine.version:
            self.stale_count += 1
            return None
        result = machine.apply(change.content, is_conversion=not change.call.bodies)
        return raised_body(result.type_name) if isinstance(result, Raised) else result

    def _result(self, machine: Machine, command: bytes) -> bytes:
        """Execute a command. An exception that is fatal for nodes ends the run."""
        try:
            return machine.execute(command)
        except (Exception, SystemExit) as error:
            # Host errors are fatal, and so are errors of a machine that declares `never_raises`. Before RAISED_RELEASE
            # every exception is fatal; from then on, any other exception becomes the command's result.
            is_fatal = isinstance(error, MemoryError | OSError) or getattr(machine, "never_raises", False)
            if is_fatal or self.release < RAISED_RELEASE:
                raise
            return raised_body(type(error).__name__)

    def _checksum(self) -> int:
        return _checksum(self._clock, self.opened_count, self._sessions.items())


def checksum_of(sessions: Sessions) -> int:
    """Return the checksum of a replica's sessions, for comparison with `checksum_before`."""
    numbers = range(1, sessions.opened_count + 1)
    found = [(number, session) for number in numbers if (session := sessions.find(number)) is not None]
    return _checksum(sessions.clock, sessions.opened_count, found)


def _compared_results(session: _Session | Session) -> list[tuple[int, bytes | None]]:
    return sorted(
        (number, raised_body(body.type_name) if isinstance(body, Raised) else body)
        for number, body in session.results.items()
    )


def _checksum(clock: int, opened_count: int, sessions: Iterable[tuple[int, _Session | Session]]) -> int:
    rows = [
        (
            number,
            session.client,
            session.expiry_milliseconds,
            session.ends_at,
            session.first_unanswered,
            _compared_results(session),
        )
        for number, session in sorted(sessions, key=itemgetter(0))
    ]
    return zlib.crc32(repr((clock, opened_count, rows)).encode())
