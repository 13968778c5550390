"""The replica: executes the chosen values in slot order, each command once.

All replicas execute the same commands in the same order, so revisions and results are the same on every node. A command
whose id was already executed creates no second entry. Van Renesse and Altinbuken, "Paxos Made Moderately Complex",
section 2.

A restart loads the state from a snapshot (replica/execution/snapshots.py). If neither a snapshot nor the log has the
state, the replica learns chosen values without executing them, until it has copied another replica's state
(replica/execution/snapshot_transfer.py).
"""

from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from typing import assert_never, get_args

from msgspec.structs import replace

from redpaxos.paxos.machines.port import Machine
from redpaxos.protocol.effects import NOTHING, Effects, StartTimer, sending_local
from redpaxos.protocol.errors import InvariantViolation, MachineError, NoMajorityDigestError, RestoreFailedError
from redpaxos.protocol.groups import is_decree
from redpaxos.protocol.hooks import Flushing, Working
from redpaxos.protocol.messages.local import (
    Begin,
    Chosen,
    DelaysExecuted,
    Erased,
    Executed,
    Expired,
    Forget,
    NeedsSnapshot,
    Refusal,
    Refused,
    ReplicaStarted,
    RestoreBegan,
    SlotsSkipped,
    Stopping,
    Trimmed,
    Upgraded,
)
from redpaxos.protocol.notes import decode_times
from redpaxos.protocol.releases import DELAYED_ID_RELEASE
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.slots.batch import commands_in, decode_skeleton, single_append_in
from redpaxos.protocol.slots.entries import numbered_entries
from redpaxos.protocol.slots.packed_entries import PackedEntries
from redpaxos.protocol.slots.packs import Packs, packs_of
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.protocol.store.records import Horizon, Learned, Removed, Truncated
from redpaxos.protocol.values import (
    PACKED_LABELS,
    SLOW_VALUE_BYTES,
    Batch,
    ClassChange,
    Command,
    Entry,
    Erase,
    LogCommand,
    Operations,
    Trim,
    unpacked_size,
)
from redpaxos.replica.execution.appender import Appender
from redpaxos.replica.execution.backup_holds import BackupHolds
from redpaxos.replica.execution.executor import Executor
from redpaxos.replica.execution.snapshots import SAVE, Snapshots

ReplicaMessage = Begin | Chosen | SlotsSkipped | Expired | Stopping | Trimmed | Forget

_STEADY_STATE_ACTIONS = frozenset((Operations, ClassChange))
"""The action types that occur in a steady-state slot."""

FREE = "free leftovers"
# Freeing one slice of garbage takes a few milliseconds. The pause lets the acceptor's thread run.
_SLICE_COUNT = 2000
_SLICE_PAUSE_SECONDS = 0.005


class Replica(Flushing, Working):
    """One group's replica on one node."""

    handles = get_args(ReplicaMessage)

    def __init__(
        self,
        group: str,
        store_reader: StoreReader,
        machines: Mapping[str, Machine] | None = None,
        settings: Settings | None = None,
        restore_error: str = "",
    ) -> None:
        """Restore the machines from the store, or raise RestoreFailedError or MissingMachineError.

        If the caller passes the former's message as `restore_error`, the whole log is replayed instead.
        """
        self.group = group
        self._store_reader = store_reader
        self.horizon = Horizon(group) if is_decree(group) else store_reader.horizon(group)
        # The first unexecuted slot, and the first unused revision.
        self.next_slot, self.next_revision = self._end_in(store_reader)
        self.executor = Executor(machines or {})
        # Slots that are chosen and not executed yet, in order.
        self.backlog: deque[Chosen] = deque()
        self.appender = Appender(group, store_reader)
        self._settings = settings or Settings()
        self.snapshots = Snapshots(group, store_reader, self._settings)
        # Whether the timer for freeing the next slice of garbage is running.
        self._is_freeing = False
        # Whether the replica kept its state in memory across an in-process restart of the node.
        self._is_reused = False
        # If neither the snapshot nor the log has the state, nothing is executed until the node restarts with a
        # snapshot.
        self.is_without_state = False
        # This node's classes cannot rebuild the state of earlier slots, so it needs a snapshot that covers them.
        self.needed_snapshot_slot = 0
        # Whether the store has skipped slots that this replica has not executed. If so, execution stops and the node
        # restarts.
        self._is_outdated = False
        # Why the snapshot was not used; empty if it was, or there is none.
        self.problem = ""
        # Why a machine could not be restored, which forced a replay of the whole log; empty if nothing failed.
        self.restore_error = restore_error
        # When all keys and classes were last verified, by the node's clock; None if never (state_check.py).
        self.state_checked_at_milliseconds: int | None = None
        # Kept here, so that a backup's hold outlasts an in-process restart of the node.
        self.backup_holds = BackupHolds()
        # A backup attaches its own executor to a replica without machines, and may leave machines out.
        self._needs_every_machine = bool(machines)
        if machines:
            self._restore()

    def _restore(self) -> None:
        """Restore the machines to the state of the stored log. If that is impossible, continue without machines."""
        try:
            restart = self.snapshots.restore(self.executor, self.next_slot, self.horizon, self.restore_error)
        except (RestoreFailedError, NoMajorityDigestError, MachineError) as error:
            if isinstance(error, RestoreFailedError) and not self.restore_error:
                # The caller first tries to replay the whole log, which needs no other node.
                raise
            # This node's version of a class may be incompatible with the old state or the old calls. Every version can
            # load a snapshot taken after the class's conversion.
            self.needed_snapshot_slot = self.snapshots.conversions_end(self.next_slot)
            if not self.needed_snapshot_slot:
                raise
            self._drop_state(str(error))
            return
        self.problem = restart.problem
        if not restart.has_state:
            self._drop_state(restart.problem)

    def _drop_state(self, problem: str) -> None:
        """Continue without machines, and reset the snapshot counters so that no snapshot is saved."""
        self.problem = problem
        self.is_without_state = True
        self.executor = Executor({})
        self.snapshots = Snapshots(self.group, self._store_reader, self._settings)

    def handle(self, source: str, message: ReplicaMessage) -> Effects:
        """Execute a chosen slot, or defer it if it is large. Timers drive snapshots and garbage cleanup."""
        match message:
            case Chosen():
                # This replica has missed truncated slots, and only waits for the node's restart.
                if self._is_outdated:
                    return NOTHING
                # A replica without machines never defers, because a client may query the decree in the same cycle.
                size_of = unpacked_size if message.value.startswith(PACKED_LABELS) else len
                is_quick = size_of(message.value) <= SLOW_VALUE_BYTES or not self.executor.machines
                if is_quick and not self.backlog:
                    return self._execute(message)
                self.backlog.append(message)
                return NOTHING
            case SlotsSkipped():
                return self._skip_truncated(message)
            case Expired():
                return self._expired(message.timer)
            case Trimmed():
                # A learner that catches up reports another node's horizon. After the replica's own trim this does
                # nothing.
                return self._raise_horizon(message.horizon)
            case Forget():
                # A decree has only slot 0, with revision 1. The truncation of that slot marks the decree as forgotten.
                removal = Removed(self.group, slot=0, first_revision=1, end_revision=2, ids=())
                return Effects(persist=(removal, Truncated(self.group, slot=1)))
            case Stopping():
                return self.snapshots.save_before_stop(self.executor, self.next_slot)
            case Begin():
                return self._report_start() + self._free_later()
            case _:
                assert_never(message)

    def _expired(self, timer: str) -> Effects:
        if timer == SAVE:
            return self.snapshots.save_more()
        return self._free_slice() if timer == FREE else NOTHING

    def _report_start(self) -> Effects:
        """Report which snapshot the replica has just restored, or why it could not use its snapshot."""
        # In both cases, no snapshot was restored.
        if self.is_without_state or self._is_reused:
            return NOTHING
        saved_slot = self.snapshots.saved_slot
        return sending_local(ReplicaStarted(saved_slot, self.problem)) if saved_slot or self.problem else NOTHING

    def _skip_truncated(self, message: SlotsSkipped) -> Effects:
        """Skip slots that other nodes have truncated. If this replica has state, it must copy a snapshot instead."""
        if is_decree(self.group):
            # A decree's slot is truncated only when the decree is forgotten.
            return sending_local(Forget())
        if self.is_without_state:
            # Nothing is being executed, so the replica simply continues after the skipped slots.
            self.next_slot = message.end_slot
            return NOTHING
        if self.backlog:
            # The learner will report the range again. If it were written now, a restart would treat the deferred slots
            # as learned.
            return NOTHING
        # The skipped slots are recorded as truncated, so the node restarts without state, and copies a snapshot.
        self._is_outdated = True
        horizons = () if message.horizon is None else (message.horizon,)
        return Effects(
            persist=(Truncated(self.group, message.end_slot), *horizons), send_local=(NeedsSnapshot(message.end_slot),)
        )

    def work(self) -> Effects:
        """Execute the next large slot that was deferred.

        The event loop calls this after sending its pending messages, so that other nodes work in parallel. Acceptors
        can vote on the next proposals, and other replicas can execute this value.
        """
        return self._execute(self.backlog.popleft()) if self.backlog else NOTHING

    def _execute(self, message: Chosen) -> Effects:
        """Execute the next slot, and start garbage cleanup or a snapshot if either is due."""
        if message.slot != self.next_slot:
            raise InvariantViolation(
                f"{self.group}: slot {message.slot} was reported out of order, expected {self.next_slot}"
            )
        batch = decode_skeleton(message.value)
        if _STEADY_STATE_ACTIONS.issuperset(map(type, batch.actions)) and not self.is_without_state:
            effects = self._execute_operations(message, batch)
        else:
            effects = self._execute_any(message, batch)
        if self.executor.delay_numbers:
            effects += sending_local(DelaysExecuted(self.executor.delay_numbers))
        if self.executor.use.skipped and self._needs_every_machine:
            # This raises, so no result, digest or snapshot of the incomplete state leaves the replica.
            self.executor.use.require_complete()
        if self.executor.restore_state.has_just_begun:
            self.executor.restore_state.has_just_begun = False
            effects = sending_local(RestoreBegan()) + effects
        # Without machines there is no garbage to free and no state to save.
        if not self.executor.machines:
            return effects
        if (freeing := self._free_later()) is not NOTHING:
            effects += freeing
        is_snapshot_due = self.snapshots.count_executed(self.next_slot, message.value)
        return effects + self.begin_saving() if is_snapshot_due else effects

    def _execute_operations(self, message: Chosen, batch: Batch) -> Effects:
        """Execute a slot that contains only state machine operations, which is the common case.

        Such a slot changes neither the horizon nor the release, and produces no entries, ids or digest.
        """
        replies = self.executor.execute(message.slot, batch)
        self.next_slot += 1
        learned = Learned(self.group, message.slot, message.ballot, message.value, self.next_revision, 0, ())
        executed = Executed(message.slot, message.ballot, (), replies, 0, self.executor.sessions.clock)
        return Effects(persist=(learned,), send_local=(executed,))

    def _execute_any(self, message: Chosen, batch: Batch) -> Effects:
        """Execute a slot with arbitrary actions, including commands, trims, digest requests and upgrades."""
        former_release = self.executor.release
        numbering = message.numbering
        refusals: tuple[Refusal, ...] = ()
        if self.is_without_state and numbering is not None:
            # This replica may lack earlier ids, so it uses the revisions that another replica assigned.
            first_revision = numbering.first_revision
            count = numbering.command_count
            notes = numbering.notes
            entries = numbered_entries(message.slot, batch, numbering.revisions, notes)
            # The entries may be incomplete if their ids have expired, and a stub has the time of only the last one.
            time = decode_times(notes).time_of(first_revision + count - 1, batch.time) if count else 0
            self.appender.remember(message.slot, entries, notes, time)
        elif self.executor.restore_state.skips_commands(batch, self.next_revision, former_release):
            first_revision = self.next_revision
            count = 0
            notes = b""
            entries = ()
        else:
            first_revision = self.next_revision
            tickets_of = self.executor.delays.tickets_of if former_release >= DELAYED_ID_RELEASE else None
            entries, refusals, notes = self.appender.append(
                message.slot, batch, first_revision, self.horizon.first_id_revision, tickets_of
            )
            count = len(entries)
        new_ids: tuple[tuple[str, int], ...] = ()
        # A decree has one command, so its id cannot be repeated.
        if entries and not is_decree(self.group):
            new_ids = tuple([(entry.id, entry.revision) for entry in entries if entry.id])
            # In later releases, only the value's own append can have taken its id.
            may_take_any = former_release < DELAYED_ID_RELEASE
            self.executor.delays.note_entries(entry.id for entry in entries if entry.due or may_take_any)
        last_time = self.appender.last_time if count else 0
        learned = Learned(
            self.group, message.slot, message.ballot, message.value, first_revision, count, new_ids, notes, last_time
        )
        self.executor.digests.add_slot(learned, batch)
        replies = () if self.is_without_state else self.executor.execute(message.slot, batch)
        self.next_slot += 1
        # Revisions below `first_id_revision` count as used, even if this log never had their entries.
        self.next_revision = max(first_revision + count, self.horizon.first_id_revision)
        # A trim may cover the entries of its own slot, so it is applied after them.
        trimmed = self._trim(batch, first_revision + count) if Trim in map(type, batch.actions) else NOTHING
        # Entries that are trimmed already are not reported.
        tail_count = 0
        # A slot with commands has a Trim only in its purged form, in which refused appends have no values.
        hidden_ids = () if trimmed is NOTHING else tuple([refusal.append.id for refusal in refusals])
        if entries and entries[0].revision < self.horizon.first_revision:
            hidden_ids += tuple(_trimmed_ids(entries, self.horizon.first_revision))
            entries, tail_count = _untrimmed(entries, self.horizon.first_revision)
        digest = self.executor.digests.after(message.slot)
        clock = self.executor.sessions.clock
        hidden = _commands_with(batch, set(hidden_ids)) if hidden_ids else ()
        single_append = single_append_in(batch)
        reported: Sequence[Entry] = entries
        # So far, references have stood for the values of a packed slot. They must not leave the replica.
        if packs := packs_of(message.value, message.slot):
            self.appender.note_packs(message.slot, packs)
            reported = PackedEntries(learned, entries, packs)
            refusals = _with_values(refusals, packs)
            hidden = tuple(packs.actions(hidden))
            single_append = single_append and packs.actions([single_append])[0]
        for_requests = single_append, bool(refusals), tail_count, hidden
        executed = Executed(message.slot, message.ballot, reported, replies, digest, clock, *for_requests)
        effects = Effects(persist=(learned, *trimmed.persist), send_local=(*trimmed.send_local, executed))
        if Erase in map(type, batch.actions):
            erased = tuple(
                Erased(each.revisions, each.ends_stream) for each in batch.actions if isinstance(each, Erase)
            )
            effects = Effects(send_local=erased) + effects
        if refusals:
            effects += sending_local(Refused(refusals))
        if self.executor.release > former_release:
            effects += sending_local(Upgraded(self.executor.release, message.slot))
        return effects

    def _trim(self, batch: Batch, end_revision: int) -> Effects:
        """Apply the trims in the slot that was just executed, whose entries end before `end_revision`."""
        horizon = self.horizon
        for trim in batch.actions:
            if not isinstance(trim, Trim):
                continue
            # Only a log without entries may set its first revision. Any other trim must stay within the entries.
            is_possible = end_revision == 1 if trim.is_beginning else trim.first_revision <= end_revision
            if is_possible:
                # If more ids expire, record the slot from which they may be reused. A value of 0 changes nothing.
                end_slot = self.next_slot if trim.first_id_revision > horizon.first_id_revision else 0
                horizon = horizon.raised(Horizon(self.group, end_slot, trim.first_revision, trim.first_id_revision))
        return self._raise_horizon(horizon) + sending_local(Trimmed(horizon))

    def _raise_horizon(self, horizon: Horizon) -> Effects:
        """Advance the horizon, which records how far the log is trimmed, and persist any change."""
        former = self.horizon
        self.horizon = self.horizon.raised(horizon)
        self.appender.note_trim(self.horizon.first_revision)
        # Revisions below `first_id_revision` count as used, even if this log never had their entries.
        self.next_revision = max(self.next_revision, self.horizon.first_id_revision)
        return NOTHING if self.horizon == former else Effects(persist=(self.horizon,))

    def flush(self) -> Effects:
        """At the end of a cycle, drop the cached entries that have been written to the store."""
        # A decree has only one entry, so dropping it is not worth a store read.
        has_cached = self.appender.unwritten or self.appender.heads or self.appender.packs
        if has_cached and not is_decree(self.group):
            self.appender.forget_written(self._store_reader.learned_end(self.group)[0])
        self.snapshots.has_just_saved = False
        return NOTHING

    def _free_later(self) -> Effects:
        """Start the cleanup timer if there is garbage and the timer is not already running."""
        for machine in self.executor.leftover_machines:
            if machine.leftover_count() and not self._is_freeing:
                self._is_freeing = True
                return Effects(timers=(StartTimer(FREE, _SLICE_PAUSE_SECONDS),))
        return NOTHING

    def _free_slice(self) -> Effects:
        """Free a slice of each machine's garbage, and restart the timer if more remains."""
        self._is_freeing = False
        for machine in self.executor.leftover_machines:
            machine.free_leftovers(_SLICE_COUNT)
        return self._free_later()

    # ---- snapshots and restarts --------------------------------------------------------------------------------------

    @property
    def is_unconfirmed(self) -> bool:
        """Whether the state was copied from another replica and has not been confirmed by a majority digest."""
        return self.snapshots.is_unconfirmed(self.executor)

    def begin_saving(self) -> Effects:
        """Start saving a snapshot of the current state, if possible."""
        return self.snapshots.begin_saving(self.executor, self.next_slot)

    def resume_with(self, store_reader: StoreReader) -> bool:
        """Keep the state across an in-process restart of the node, after a clean stop.

        `store_reader` is the reopened store. Return False if the store does not match the state, or if the state could
        not be restored from that store after a crash. In that case the replica drops its state, because two copies
        might not fit in memory.
        """
        is_same_store = store_reader.identity.store_id == self._store_reader.identity.store_id
        is_same_slot = self._end_in(store_reader) == (self.next_slot, self.next_revision)
        # After a crash, the snapshot on disk must cover every truncated slot.
        is_restorable = store_reader.truncated(self.group) <= self.snapshots.durable_slot
        store_fits = is_same_store and is_same_slot and is_restorable
        # The learner will report the chosen but unexecuted slots again.
        self.backlog.clear()
        if self.is_without_state or self._is_outdated or not store_fits:
            self.executor = Executor({})
            self.snapshots.abandon()
            return False
        self._store_reader = store_reader
        self.appender.store_reader = store_reader
        self.snapshots.move_to(store_reader)
        self._is_reused = True
        # The cleanup timer stopped with the previous event loop.
        self._is_freeing = False
        return True

    def _end_in(self, store_reader: StoreReader) -> tuple[int, int]:
        """Return the store's next slot and revision. If no entries remain, the revision comes from the horizon."""
        slot, revision = store_reader.learned_end(self.group)
        return slot, max(revision, self.horizon.first_id_revision)


def _with_values(refusals: tuple[Refusal, ...], packs: Packs) -> tuple[Refusal, ...]:
    """Return the refusals of a skeleton's commands, with the values of those commands."""
    appends = packs.actions([refusal.append for refusal in refusals])
    return tuple(
        replace(refusal, append=append, plain=refusal.plain and Command(append.id, append.values[0]))
        for refusal, append in zip(refusals, appends, strict=True)
    )


def _commands_with(batch: Batch, ids: set[str]) -> tuple[LogCommand, ...]:
    return tuple([command for command in commands_in(batch) if command.id in ids])


def _trimmed_ids(entries: tuple[Entry, ...], first_revision: int) -> Iterator[str]:
    """Yield the id of each command whose first entry is below `first_revision`."""
    index = 0
    while index < len(entries) and entries[index].revision < first_revision:
        yield entries[index].id
        index += entries[index].count or 1


def _untrimmed(entries: tuple[Entry, ...], first_revision: int) -> tuple[tuple[Entry, ...], int]:
    """Return the entries from `first_revision` on, and how many of them belong to a batch that begins earlier."""
    batch_end = max(entry.revision + entry.count for entry in entries if entry.revision < first_revision)
    return tuple(entry for entry in entries if entry.revision >= first_revision), max(0, batch_end - first_revision)
