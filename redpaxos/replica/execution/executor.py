"""Applies session operations to the state machines, deterministically on every replica."""

import inspect
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import chain, count, groupby, repeat

import msgspec
from msgspec import Struct

from redpaxos.machines.class_port import OLD_STATE_ADVICE, ClassMachine
from redpaxos.machines.kv.delays import Delays
from redpaxos.machines.kv.store import KeyValue
from redpaxos.machines.loading import LOADER, Loader
from redpaxos.machines.raised import Raised
from redpaxos.paxos.machines.port import LeftoverMachine, Machine, SessionMachine, UpgradableMachine, batch_executor
from redpaxos.protocol.ballot import ZERO, Ballot
from redpaxos.protocol.errors import MachineError, RestoreFailedError
from redpaxos.protocol.messages.keys import KEY_VALUE
from redpaxos.protocol.messages.reads import RESTORING
from redpaxos.protocol.messages.wire import Result, ResultKind
from redpaxos.protocol.releases import (
    DELAY_RELEASE,
    FIRST_RELEASE,
    LOADING_RELEASE,
    MISSING_MACHINE_RELEASE,
    RESTORE_GATE_RELEASE,
)
from redpaxos.protocol.store.formats import require_known
from redpaxos.protocol.store.snapshot import split_into_parts
from redpaxos.protocol.values import (
    Append,
    Batch,
    ClassChange,
    CloseSession,
    Command,
    Compact,
    DigestRequest,
    Erase,
    ExpireSession,
    MajorityDigest,
    OpenSession,
    Operations,
    Tick,
    Upgrade,
)
from redpaxos.replica.execution.conversions import Conversions
from redpaxos.replica.execution.digests import Digests
from redpaxos.replica.execution.erasures import ERASURES, Erasures
from redpaxos.replica.execution.machine_use import MachineUse
from redpaxos.replica.execution.restores import RestoreState
from redpaxos.replica.execution.sessions import (
    KEPT_RESULT_COUNT,
    SESSION_COUNT,
    Session,
    Sessions,
    executed,
    refused,
)

_SESSION_BYTES = 64

SLOT_BYTES = 64 * 1024 * 1024
"""Once the results of a slot reach this size, its remaining operations are refused.

A limit is needed because small commands can have large results.
"""

Reply = tuple[str, Result]
"""A client and the result to send to it."""


class _Head(Struct, frozen=True, array_like=True):
    """The header of a snapshot: the last executed slot, and the fields of Executor and Sessions after that slot."""

    slot: int
    digest: int
    clock: int
    opened_count: int
    # The digest of each machine's state.
    digests: dict[str, int] = {}
    leader_ballot: Ballot = ZERO
    # Machines that the log called but this replica lacked.
    missing_machines: tuple[str, ...] = ()
    release: int = 1
    old_calls_end: int = 0
    old_state_ends: dict[str, int] = {}
    compacted_end: int = 0
    # The running hash of the log's entries; None before CHECKSUM_RELEASE.
    log_digest: int | None = None
    restoring_clients: tuple[str, ...] = ()
    stream_erased_end: int = 0


class _Piece(Struct, frozen=True, array_like=True):
    """A part of a machine's snapshot, or of the sessions if `machine` is empty."""

    machine: str
    body: bytes


_encode = msgspec.msgpack.Encoder().encode
_head_decoder = msgspec.msgpack.Decoder(_Head)
_piece_decoder = msgspec.msgpack.Decoder(_Piece)
_sessions_decoder = msgspec.msgpack.Decoder(list[tuple[int, Session]])


def take_snapshot(machine: Machine) -> Iterator[bytes]:
    """Return a point-in-time snapshot of a machine.

    A generator is consumed immediately, because it would otherwise see the effects of later commands.
    """
    parts = machine.snapshot()
    return iter(list(parts)) if inspect.isgeneratorfunction(machine.snapshot) else parts


def _is_user_machine(name: str) -> bool:
    """Return whether an operation with this machine name is for a user's machine. A keep-alive has no name."""
    return name not in ("", KEY_VALUE, LOADER)


def _restore_failure(machine: Machine, problem: str) -> RestoreFailedError:
    """Return the error for a machine that cannot load its snapshot. Add advice if it is an unconverted class."""
    is_old = isinstance(machine, ClassMachine) and machine.takes_calls
    return RestoreFailedError(f"{problem}; {OLD_STATE_ADVICE}" if is_old else problem)


def _restore(name: str, machine: Machine, pieces: Iterable[_Piece]) -> None:
    """Restore a machine from its snapshot. Raise RestoreFailedError if the machine raises."""
    try:
        machine.restore(piece.body for piece in pieces)
    except Exception as error:
        problem = f"state machine {name!r} cannot be restored from its snapshot: {error!r}"
        raise _restore_failure(machine, problem) from error


def _upgrade_machines(machines: Mapping[str, Machine], release: int) -> int:
    """Notify the machines of the cluster's release, and return that release.

    Raise ConfigurationError if the release is newer than this node's code.
    """
    require_known(release)
    for machine in machines.values():
        if isinstance(machine, UpgradableMachine):
            machine.turn_to(release)
    return release


def _check_digests(digests: Mapping[str, int], machines: Mapping[str, Machine]) -> None:
    """Raise RestoreFailedError if a machine's digest differs from the digest in the snapshot."""
    for name, machine in machines.items():
        if name in digests and machine.digest() != digests[name]:
            problem = (
                f"state machine {name!r} was restored to a different state than it had when its snapshot was saved"
            )
            raise _restore_failure(machine, problem)


def skipped_machines(first_part: bytes) -> tuple[str, ...]:
    """Return the machines whose calls a snapshot lacks. A damaged part is left to the snapshot's digest."""
    try:
        return _head_decoder.decode(first_part).missing_machines
    except msgspec.DecodeError, UnicodeDecodeError:
        return ()


def verify_snapshot(contents: Iterable[bytes], machines: Mapping[str, Machine]) -> None:
    """Verify an executor's snapshot by restoring it into new machines.

    Raise RestoreFailedError if their state differs from the saved state.
    """
    rest = iter(contents)
    head = _head_decoder.decode(next(rest))
    _upgrade_machines(machines, head.release)
    for name, pieces in groupby(map(_piece_decoder.decode, rest), key=lambda piece: piece.machine):
        if name in machines:
            _restore(name, machines[name], pieces)
    _check_digests(head.digests, machines)


class Executor:
    """The sessions and machines of one replica."""

    def __init__(self, machines: Mapping[str, Machine]) -> None:
        self.machines = machines
        self.initial_digests = {name: machine.digest() for name, machine in machines.items()}
        self._session_machines = {
            name: machine for name, machine in machines.items() if isinstance(machine, SessionMachine)
        }
        self.leftover_machines = [machine for machine in machines.values() if isinstance(machine, LeftoverMachine)]
        self.classes = {name: machine for name, machine in machines.items() if isinstance(machine, ClassMachine)}
        store = machines.get(KEY_VALUE)
        self.key_value = store if isinstance(store, KeyValue) else None
        self.delays = Delays(self.key_value or KeyValue())
        # The numbers of the steps of `delays` in the last slot.
        self.delay_numbers: tuple[int, ...] = ()
        # Keys and classes share one quota, which the key-value store owns. Without that store, there is no quota.
        self.quota = (self.key_value or KeyValue()).quota
        for stored in self.classes.values():
            stored.quota = self.quota
        self._loader = Loader(machines, self.initial_digests, self.key_value, self._record_skipped)
        # The number of `Tick` actions executed since startup. Ticks start TTLs and expire keys.
        self.tick_count = 0
        self.sessions = Sessions(self._session_ended)
        self.restore_state = RestoreState()
        self.erasures = Erasures()
        # The slot after the last erasure of a whole stream, or 0.
        self.stream_erased_end = 0
        if self.key_value is not None:
            self.key_value.log_clock = lambda: self.sessions.clock
            self.key_value.is_log_used = lambda: self.release >= RESTORE_GATE_RELEASE and self.digests.has_entries
            self.key_value.on_restore_step = partial(self._note_restore_step, self.key_value)
        # The highest ballot of any batch so far. A batch with a lower ballot comes from a leader that did not know it
        # was deposed: its clock kept running while clients renewed their sessions with the new leader.
        self.leader_ballot: Ballot = ZERO
        # The release whose semantics commands follow.
        self.release = FIRST_RELEASE
        self._execute_some = {name: batch_executor(machine, self.release) for name, machine in machines.items()}
        # Incremented whenever the state of a machine may have changed.
        self.change_count = 0
        self.conversions = Conversions(self.classes)
        # Slots below this one may have written state that was deleted before the last compaction.
        self.compacted_end = 0
        # The peak state size sampled since that compaction. Replicas need not agree on it.
        self.peak_bytes = 0
        # All slots below this one have been executed.
        self.end_slot = 0
        self.use = MachineUse(machines)
        self.digests = Digests(machines, self.initial_digests)
        # Once the cumulative size of all results reaches this value, the rest of the current slot is refused.
        self._result_limit_bytes = 0

    def execute(self, slot: int, batch: Batch, *, is_replay: bool = False) -> tuple[Reply, ...]:
        """Execute the actions of one slot in order.

        `is_replay` is true if this replica executed the slot before a restart.
        """
        is_current = batch.ballot >= self.leader_ballot
        if is_current:
            self.leader_ballot = batch.ballot
            self.sessions.advance(batch.timestamp)
        self._result_limit_bytes = self.sessions.remembered_bytes + SLOT_BYTES
        replies: list[Reply] = []
        self.delay_numbers = ()
        for action in batch.actions:
            if type(action) is Command or type(action) is Append:
                continue  # The replica turns commands into entries. This test is much faster than a class pattern.
            match action:
                case Operations():
                    session = self.sessions.enter(action, is_late=not is_current)
                    if session is None:
                        # A session that has ended has no client to reply to, and a step has no session.
                        self._execute_if_step(action, is_late=not is_current)
                        continue
                    # Clients retry operations, so a number below the session's end may already have been executed.
                    execute = self._execute_new if action.number >= session.end_number else self._execute_repeated
                    replies += zip(repeat(session.client), execute(session, action))
                case ClassChange():
                    replies += self._execute_change(action, is_late=not is_current)
                case OpenSession() | CloseSession():
                    replies += self._open_or_close(action)
                case ExpireSession(session, ends_at) if is_current:
                    self.sessions.expire(session, ends_at)
                case MajorityDigest():
                    self.digests.check(slot, action, is_replay=is_replay)
                    self._record_confirmed(action)
                case Tick() | Compact() if is_current and self.key_value is not None:
                    self._maintain(self.key_value, action)
                case Erase() | Upgrade():
                    self._administer(slot, action)
                case _:
                    # The action is not for the executor, or its condition above does not hold.
                    continue
        if replies:
            self.digests.add_results(replies)
        if DigestRequest in map(type, batch.actions):
            self.digests.take(slot, self.sessions)
        self.end_slot = slot + 1
        return tuple(replies)

    def refusal(self, machine: str) -> str:
        """Return why the leader must not propose a command for this machine, or an empty string."""
        if machine not in self._execute_some:
            return f"no state machine is called {machine!r}"
        if self.restore_state.is_unfinished and _is_user_machine(machine):
            return f"{RESTORING}: wait until redpaxos restore has finished"
        return ""

    def unused_machines(self) -> tuple[str, ...]:
        """Return the user-defined machines that a node may drop: those never called and still in their initial state.

        A machine's state can also change without a call, for example when a backup is restored.
        """
        uncalled = sorted(self.use.uncalled)
        return tuple(name for name in uncalled if self.machines[name].digest() == self.initial_digests[name])

    def sample_size(self) -> None:
        """Measure the size of the state, and update the recorded peak size."""
        self.peak_bytes = max(self.peak_bytes, self.quota.used_bytes)

    @property
    def digest(self) -> int:
        """The checksum of all results so far."""
        return self.digests.of_results

    def digest_after(self, slot: int) -> int:
        """Return the digest that was taken after this slot, or 0 if the slot requested no digest or is too old."""
        return self.digests.after(slot)

    def verify(self) -> Iterator[int]:
        """Return an iterator that verifies the current keys, classes and erasures (machines/checksums.py)."""
        machines = [machine for machine in self.machines.values() if isinstance(machine, KeyValue | ClassMachine)]
        return chain(*(machine.verify() for machine in machines), self.erasures.verify())

    def snapshot(self, slot: int) -> Iterator[bytes]:
        """Return a point-in-time snapshot of the state after `slot`, as lazily encoded parts."""
        digests = {name: machine.digest() for name, machine in self.machines.items()}
        head = _Head(
            slot,
            self.digests.of_results,
            self.sessions.clock,
            self.sessions.opened_count,
            digests,
            self.leader_ballot,
            tuple(self.use.missing),
            self.release,
            self.conversions.old_calls_end,
            dict(self.conversions.old_state_ends),
            self.compacted_end,
            self.digests.of_log,
            self.restore_state.clients,
            self.stream_erased_end,
        )
        sessions = self.sessions.snapshot()
        machines = [(name, take_snapshot(machine)) for name, machine in self.machines.items()]
        machines.append((ERASURES, self.erasures.snapshot()))
        return self._pieces(head, sessions, [*machines, (LOADER, self._loader.snapshot())])

    @staticmethod
    def _pieces(
        head: _Head, sessions: list[tuple[int, Session]], machines: list[tuple[str, Iterator[bytes]]]
    ) -> Iterator[bytes]:
        yield _encode(head)
        sizes = (_SESSION_BYTES + session.result_bytes for _, session in sessions)
        for name, bodies in [("", split_into_parts(sessions, sizes)), *machines]:
            for body in bodies:
                yield _encode(_Piece(name, body))

    def restore(self, contents: Iterable[bytes], *, stand_ins: Collection[str] = ()) -> None:
        """Load the state from a snapshot. This must be called before anything is executed.

        Raise RestoreFailedError if a machine's state differs from the saved state, because no consistency check would
        notice if all replicas restored the same wrong state. The machines in `stand_ins` are placeholders, and may have
        any state.
        """
        rest = iter(contents)
        head = _head_decoder.decode(next(rest))
        self._set_release(head.release)
        self.digests.of_results = head.digest
        self.digests.of_log = head.log_digest
        self.end_slot = head.slot + 1
        self.leader_ballot = head.leader_ballot
        self.conversions.old_calls_end = head.old_calls_end
        self.conversions.old_state_ends = head.old_state_ends
        self.compacted_end = head.compacted_end
        self.stream_erased_end = head.stream_erased_end
        self.sessions.clock = head.clock
        self.sessions.opened_count = head.opened_count
        self.use.missing = dict.fromkeys(head.missing_machines)
        real = {name: machine for name, machine in self.machines.items() if name not in stand_ins}
        # A machine that is missing from the snapshot was added later. It may start from its initial state only if the
        # log has never called it.
        for name in real.keys() - head.digests.keys():
            if self.use.has_missed(name):
                raise RestoreFailedError(
                    f"the log has operations for state machine {name!r} from before this node had it"
                )
        for name, pieces in groupby(map(_piece_decoder.decode, rest), key=lambda piece: piece.machine):
            # A node may lack a machine that was never called, and a backup of a directory may lack any.
            if name in self.machines:
                _restore(name, self.machines[name], pieces)
            elif name == ERASURES:
                self.erasures.restore(piece.body for piece in pieces)
            elif name == LOADER:
                self._loader.restore(piece.body for piece in pieces)
            elif not name:
                self.sessions.restore(session for piece in pieces for session in _sessions_decoder.decode(piece.body))
        _check_digests(head.digests, real)
        self.restore_state.is_unfinished = self.key_value is not None and self.key_value.is_restoring
        self.restore_state.clients = head.restoring_clients

    def _record_confirmed(self, majority: MajorityDigest) -> None:
        self.use.record_confirmed(majority.slot)
        # A replay has compared only the results, which do not reveal a skipped call whose result is empty.
        if self.use.skipped and self.digests.after(majority.slot) == majority.digest:
            self.use.accept_skipped(majority.slot)

    def _record_skipped(self, machine: str) -> None:
        self.use.record_skipped(machine, self.end_slot)

    def _note_restore_step(self, store: KeyValue, session_number: int) -> None:
        session = self.sessions.find(session_number)
        self.restore_state.note_step(session.client if session else "", is_unfinished=store.is_restoring)

    def _is_frozen(self, machine: str) -> bool:
        """Return whether an unfinished restore refuses this machine's operations, which were in flight at its start."""
        return self.restore_state.is_unfinished and self.release >= RESTORE_GATE_RELEASE and _is_user_machine(machine)

    def _administer(self, slot: int, action: Erase | Upgrade) -> None:
        """Execute an action that is valid whichever leader has proposed it."""
        match action:
            case Erase(revisions, ends_stream):
                self.stream_erased_end = slot + 1 if ends_stream else self.stream_erased_end
                self.erasures.add(revisions, slot)
                self.digests.add_erasures(self.erasures.digest)
            case Upgrade(release) if release > self.release:
                self._upgrade(action)

    def _upgrade(self, upgrade: Upgrade) -> None:
        """Finalize an upgrade. Only a log's first `Upgrade` can have a quota."""
        self._set_release(upgrade.release)
        if upgrade.quota_bytes:
            self.quota.set_limit(upgrade.quota_bytes)

    def _set_release(self, release: int) -> None:
        self.release = _upgrade_machines(self.machines, release)
        self.use.allows_abandoning = release < MISSING_MACHINE_RELEASE
        self._execute_some = {name: batch_executor(machine, release) for name, machine in self.machines.items()}
        if release >= LOADING_RELEASE:
            self._execute_some.setdefault(LOADER, batch_executor(self._loader, release))

    def _execute_if_step(self, step: Operations, *, is_late: bool) -> None:
        """Execute a step of the delayed proposals, unless it rests on what a deposed leader knew."""
        if not step.session and not is_late and self.release >= DELAY_RELEASE:
            self.delays.execute(step.bodies[0], self.release)
            self.delay_numbers += (step.number,)
            self.change_count += 1

    def _maintain(self, store: KeyValue, action: Tick | Compact) -> None:
        """Execute a maintenance action that the leader proposed for the key-value store."""
        if isinstance(action, Tick):
            store.tick(action.revision, self.sessions.clock)
            self.change_count += 1
            self.tick_count += 1
        elif store.compact(action.first_revision):
            # The compaction is complete, so a snapshot is due and the peak is reset.
            self.compacted_end = self.end_slot + 1
            self.peak_bytes = action.peak_bytes

    def _open_or_close(self, action: OpenSession | CloseSession) -> list[Reply]:
        """Open or close a session, and return the reply if there is one."""
        if isinstance(action, CloseSession):
            self.sessions.close(action.session)
            return []
        if len(self.sessions) >= SESSION_COUNT:
            # The client gets no reply and retries, and the leader then reports that the session limit is reached.
            return []
        return [(action.client, Result(self.sessions.open(action), action.nonce, ResultKind.OPENED, (b"",)))]

    def _execute_change(self, change: ClassChange, *, is_late: bool) -> list[Reply]:
        """Apply a replicated class's change, unless the change is stale or its call already has a result."""
        call = change.call
        machine = self.classes.get(call.machine)
        if machine is not None:
            # The leader waits for this count before it runs more calls, so even a change with no effect counts.
            machine.met_count += 1
            self.use.uncalled.discard(call.machine)
            self.change_count += 1
            # A conversion has no call or session, so apply it here. The session lookup below then returns early.
            if not call.bodies:
                self.conversions.convert(machine, change, self.end_slot)
        elif not call.bodies and call.machine not in self.machines:
            self._record_skipped(call.machine)
        session = self.sessions.enter(call, is_late=is_late)
        if session is None:
            return []
        # Do not apply the change. The call gets its existing result or, if the machine is not a class on this replica,
        # is treated as an ordinary operation.
        if machine is None or not session.awaits(call.number):
            return [(session.client, result) for result in self._execute_repeated(session, call)]
        is_frozen = self._is_frozen(call.machine)
        if is_frozen or not session.has_room or self.sessions.remembered_bytes >= self._result_limit_bytes:
            # Record the refusal as None, so that a retry of the call is refused too.
            self.sessions.remember(call.session, call.number, (None,))
            return [(session.client, refused(call))]
        body = self.conversions.apply(machine, change)
        if body is None:
            # The call of a stale change remains pending, and a leader runs it again.
            return []
        self.sessions.remember(call.session, call.number, (body,))
        return [(session.client, executed(call.session, call.number, body))]

    def _execute_repeated(self, session: Session, run: Operations) -> Iterator[Result]:
        """Execute only the operations that have not been executed yet. Stop if the session ends.

        Yield the results that the client has not acknowledged.
        """
        for index in range(len(run.bodies)):
            operation = run.part(index, index + 1)
            if operation.number < session.first_unanswered or self.sessions.find(run.session) is None:
                continue
            known = session.result_of(operation)
            if known is None:
                yield from self._execute_new(session, operation)
            elif self.sessions.remembered_bytes < self._result_limit_bytes:
                # A repeated result counts against the slot's limit. Beyond that limit, the client retries and gets its
                # result without going through the log.
                self._result_limit_bytes -= len(session.results[operation.number] or known.bodies[0])
                yield known

    def _execute_new(self, session: Session, run: Operations) -> list[Result]:
        """Execute operations while the session has space for their results, and permanently refuse the rest.

        Stop if the session ends.
        """
        if run.machine in self.classes and not self.classes[run.machine].takes_calls:
            # These calls remain pending, and the current leader runs them when the client retries.
            return []
        self.change_count += 1
        is_frozen = False
        if run.machine not in self.use.built_in_names:
            is_frozen = self._is_frozen(run.machine)
            self.use.record_call(run.machine, self.end_slot, is_missing=run.machine not in self._execute_some)
            self.conversions.record_call(run.machine, self.end_slot)
        if (machine := self._session_machines.get(run.machine)) is not None:
            machine.enter_session(run.session)
        results: list[Result] = []
        while run.bodies:
            if is_frozen or not session.has_room or self.sessions.remembered_bytes >= self._result_limit_bytes:
                self.sessions.remember(run.session, run.number, (None,) * len(run.bodies))
                return [*results, refused(run)]
            # Pass only as many commands as the session can keep results for. The machine may execute fewer.
            bodies = self._results(run, run.bodies[: KEPT_RESULT_COUNT - len(session.results)])
            self.sessions.remember(run.session, run.number, bodies)
            if Raised in map(type, bodies):
                # An exception has a different result kind, so these operations cannot share one Result.
                self.digests.raised_slot = self.end_slot
                results += map(executed, repeat(run.session), count(run.number), bodies)
            else:
                done: tuple[bytes, ...] = tuple(bodies)  # type: ignore[arg-type]  # None of them is Raised.
                results.append(Result(run.session, run.number, ResultKind.DONE, done))
            if len(bodies) == len(run.bodies) or self.sessions.find(run.session) is None:
                break
            run = run.part(len(bodies), len(run.bodies))
        return results

    def _results(self, run: Operations, commands: Sequence[bytes]) -> Sequence[bytes | Raised]:
        """Execute a prefix of the commands on the machine, and return their results."""
        execute_some = self._execute_some.get(run.machine)
        if execute_some is None:
            # The operation only keeps its session alive, or this replica lacks the machine.
            return [b""] * len(commands)
        try:
            return execute_some(commands)
        except KeyboardInterrupt:
            raise
        except BaseException as error:
            # The machine is user code, so even SystemExit is reported as a machine failure.
            where = f"slot {self.end_slot}, session {run.session}, from operation {run.number} on"
            advice = f"; {OLD_STATE_ADVICE}" if run.machine in self.classes else ""
            raise MachineError(
                f"state machine {run.machine!r} has no result for a command ({where}): {Raised.of(error)}{advice}"
            ) from error

    def _session_ended(self, session: int) -> None:
        """Notify the machines that keep per-session state that a session has ended."""
        self.change_count += 1
        for machine in self._session_machines.values():
            machine.end_session(session)
