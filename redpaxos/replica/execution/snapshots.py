"""Saves snapshots of a replica's state, and restores the state after a restart.

The machines live in memory. The replica periodically saves a snapshot of them, part by part, while it continues
executing. A restart therefore replays only the log after the snapshot, and the earlier slots can be truncated.
"""

from msgspec import Struct
from msgspec.structs import replace

from redpaxos.protocol.effects import NOTHING, Effects, StartTimer
from redpaxos.protocol.errors import InvariantViolation, MissingMachineError, NoMajorityDigestError, RestoreFailedError
from redpaxos.protocol.releases import MISSING_MACHINE_RELEASE
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.slots.batch import decode_skeleton
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.protocol.store.records import Horizon
from redpaxos.protocol.store.snapshot import (
    LogPosition,
    Origin,
    SnapshotPart,
    SnapshotWriter,
    Verdict,
    check_snapshot,
    origin_of,
)
from redpaxos.protocol.values import PACKED_LABELS, ClassChange, unpacked_size
from redpaxos.replica.execution.executor import Executor, skipped_machines

SAVE = "save"
# A snapshot frees all garbage in one step, so no snapshot starts while a machine has more garbage items than this.
SNAPSHOT_LEFTOVER_COUNT = 20_000
_REPLAY_BYTES = 1024 * 1024
_SLOT_BYTES = 64
"""The approximate overhead of a slot in the log, excluding its value."""
_POSITION_COUNT = 32
"""The number of truncation positions in the log that is retained before a snapshot."""


class Restart(Struct, frozen=True):
    """The outcome of restoring a replica's state."""

    has_state: bool
    # Why the snapshot was not used, or which machines the state lacks; otherwise empty.
    problem: str


def _called_machines(origin: Origin, restored: Executor) -> set[str]:
    """Return the machines that were called before a snapshot.

    Release 4 snapshots do not record which machines were called. For such a snapshot, return the machines that are no
    longer in their initial state.
    """
    unused = restored.unused_machines() if origin.unused_machines is None else origin.unused_machines
    return set(origin.machines).difference(unused)


class Snapshots:
    """Saves and restores one replica's snapshots, and tracks how much it has executed since the last one."""

    def __init__(self, group: str, store_reader: StoreReader, settings: Settings) -> None:
        self._group = group
        self._store_reader = store_reader
        self._settings = settings
        # The last snapshot covers all slots below this one.
        self.saved_slot = 0
        # The size of that snapshot.
        self.saved_bytes = 0
        # The approximate number of log bytes executed since that snapshot.
        self._unsaved_bytes = 0
        # The approximate number of log bytes that the state reflects, whether executed here or restored.
        self.executed_bytes = 0
        # The slots at which the log may be truncated, about `_position_bytes` apart.
        self.log_positions = [LogPosition()]
        self._position_bytes = self._settings.kept_log_bytes // _POSITION_COUNT
        # Whether the snapshot that this replica started from was copied from another replica.
        self._was_copied = False
        # The snapshot that is being saved.
        self._snapshot_writer: SnapshotWriter | None = None
        # Whether the last part was returned in this cycle and is not written yet. Replica.flush() resets it.
        self.has_just_saved = False
        # The slot of the snapshot that this replica started from.
        self._restored_slot = 0

    @property
    def durable_slot(self) -> int:
        """The slot below which everything is in a snapshot that is synced to disk."""
        return max(self._restored_slot, self._store_reader.snapshot_file.durable_slot)

    def is_unconfirmed(self, executor: Executor) -> bool:
        """Return whether the state is in doubt, and has not been confirmed by a majority digest.

        It is in doubt if it was copied from another replica, or if an earlier release skipped calls to a machine.
        """
        is_in_doubt = self._was_copied or bool(executor.use.missing)
        return is_in_doubt and not executor.digests.is_confirmed

    # ---- saving ------------------------------------------------------------------------------------------------------

    def count_executed(self, end_slot: int, value: bytes) -> bool:
        """Count the size of the slot that was just executed, `end_slot - 1`, and return whether a snapshot is due."""
        size_of = unpacked_size if value.startswith(PACKED_LABELS) else len
        size_bytes = size_of(value) + _SLOT_BYTES
        self._unsaved_bytes += size_bytes
        self.executed_bytes += size_bytes
        if self.executed_bytes >= self.log_positions[-1].executed_bytes + self._position_bytes:
            self.log_positions.append(LogPosition(end_slot, self.executed_bytes))
        # A large state is saved less often, so that snapshots cost at most about as much as writing the log.
        return self._unsaved_bytes >= self._settings.snapshot_bytes and self._unsaved_bytes >= self.saved_bytes

    def begin_saving(self, executor: Executor, end_slot: int) -> Effects:
        """Start saving the state before `end_slot`, unless a snapshot is in progress or a machine has much garbage.

        A snapshot would have to free all garbage in one step, which would pause the node. Each saved snapshot is
        verified. A failure does not prevent the next snapshot, because the verification might simply have run out of
        memory.
        """
        is_being_written = self._snapshot_writer is not None or self.has_just_saved
        if is_being_written or self._store_reader.snapshot_file.is_syncing:
            return NOTHING
        if any(machine.leftover_count() > SNAPSHOT_LEFTOVER_COUNT for machine in executor.leftover_machines):
            return NOTHING
        origin = replace(
            self._origin(executor),
            log_positions=tuple(self.log_positions),
            executed_bytes=self.executed_bytes,
            is_unconfirmed=self.is_unconfirmed(executor),
            unused_machines=executor.unused_machines(),
            peak_bytes=executor.peak_bytes,
        )
        contents = executor.snapshot(end_slot - 1)
        self._snapshot_writer = SnapshotWriter(end_slot, contents, origin, executor.release)
        self._unsaved_bytes = 0
        return self.save_more()

    def save_more(self) -> Effects:
        """Return the next part of the snapshot that is being saved, if there is one."""
        writer = self._snapshot_writer
        if writer is None:
            return NOTHING
        # A writer that has raised would treat its contents as complete, so it must not be called again.
        self._snapshot_writer = None
        part = writer.next_part()
        if not writer.is_done:
            self._snapshot_writer = writer
            return Effects(save=(part,), timers=(StartTimer(SAVE, self._settings.snapshot_pause_seconds),))
        self.has_just_saved = True
        self.saved_slot = writer.slot
        self.saved_bytes = writer.saved_bytes
        return Effects(save=(part,))

    def save_before_stop(self, executor: Executor, end_slot: int) -> Effects:
        """Continue the snapshot in progress, or start one if anything was executed since the last snapshot."""
        if self._snapshot_writer is None and self._unsaved_bytes:
            return self.begin_saving(executor, end_slot)
        return self.save_more()

    def abandon(self) -> None:
        """Drop the unfinished snapshot, which releases the state that it references."""
        self._snapshot_writer = None

    # ---- restarting --------------------------------------------------------------------------------------------------

    def restore(self, executor: Executor, end_slot: int, horizon: Horizon, restore_error: str) -> Restart:
        """Restore a new executor to the state before `end_slot`, from the snapshot and the log after it.

        `horizon` shows how far the log's entries are trimmed. If `restore_error` is set by an earlier attempt, the
        snapshot is ignored. Raise RestoreFailedError if this node's machines cannot load the snapshot, and
        MissingMachineError if the snapshot or the log needs another machine.
        """
        truncated = self._store_reader.truncated(self._group)
        parts = self._store_reader.snapshot_file.saved()
        if restore_error:
            verdict = Verdict(problem=restore_error)
        else:
            verdict = check_snapshot(parts, end_slot, self._origin(executor))
        # The slots between the snapshot and the rest of the log are gone.
        has_gap = verdict.slot < truncated
        # A horizon ahead of the log came from another node. This node then lacks the ids of trimmed entries, which it
        # would need to detect duplicate commands in the slots up to that horizon.
        lacks_ids = end_slot < horizon.end_slot
        if has_gap or lacks_ids:
            # In these two cases, another replica's snapshot would fail in the same way.
            if verdict.lacks_machines:
                raise MissingMachineError(verdict.missing_machines)
            if restore_error:
                raise RestoreFailedError(f"{verdict.problem}, and the log is truncated below slot {truncated}")
            too_old = f"its snapshot is of slot {verdict.slot}" if verdict.slot else "it has no snapshot"
            return Restart(has_state=False, problem=verdict.problem or too_old)
        self._restored_slot = verdict.slot
        self.saved_slot = verdict.slot
        self.saved_bytes = verdict.saved_bytes
        if verdict.origin is not None:
            self.log_positions = list(verdict.origin.log_positions)
            self.executed_bytes = verdict.origin.executed_bytes
            self._was_copied = verdict.origin.is_unconfirmed
            # The part with the digest is only an end marker.
            executor.restore(part.content for part in parts if not part.digest)
            executor.peak_bytes = verdict.origin.peak_bytes
            # A new executor assumes that no machine has been called, and a node may drop only uncalled machines.
            executor.use.uncalled -= _called_machines(verdict.origin, executor)
        try:
            own_term_slot = self._replay(executor, end_slot)
        except NoMajorityDigestError:
            # A missing machine explains the difference, and is no reason to distrust the snapshot.
            self._require_complete(executor, verdict, restore_error)
            raise
        problem = self._accept_abandoned(executor, verdict, own_term_slot) if executor.use.skipped else ""
        self._require_complete(executor, verdict, restore_error)
        return Restart(has_state=True, problem=problem or verdict.problem)

    def _require_complete(self, executor: Executor, verdict: Verdict, restore_error: str) -> None:
        """Raise if the replay has skipped a call. If the snapshot has skipped it too, raise why that is unusable."""
        first_part = self._first_part() if executor.use.skipped else None
        if first_part is not None and set(executor.use.skipped).issubset(skipped_machines(first_part.content)):
            # Another copy of the leader's snapshot would fail in the same way.
            if verdict.lacks_machines:
                raise MissingMachineError(verdict.missing_machines)
            if restore_error:
                raise RestoreFailedError(restore_error)
        executor.use.require_complete()

    def _accept_abandoned(self, executor: Executor, verdict: Verdict, own_term_slot: int) -> str:
        """Accept the missing machines without which an older release may have led from this slot on, and name them."""
        if verdict.origin is None:
            # A later snapshot with the machine shows that the node still had it.
            had_machine = own_term_slot < self._stored_slot()
        else:
            # No release has started without a called machine that is listed in the snapshot that it loads.
            had_machine = not executor.use.skipped.keys().isdisjoint(verdict.origin.machines)
        names = [] if had_machine else executor.use.accept_unchecked(own_term_slot)
        return "; ".join(f"it lacks the state machine {name!r}, and skips its calls" for name in names)

    def _stored_slot(self) -> int:
        """Return the slot of the stored snapshot, even if it is unusable, or 0 if there is none."""
        first_part = self._first_part()
        return 0 if first_part is None else first_part.slot

    def _first_part(self) -> SnapshotPart | None:
        return next(iter(self._store_reader.snapshot_file.saved()), None)

    def _replay(self, executor: Executor, end_slot: int) -> int:
        """Replay the stored slots from the snapshot up to `end_slot`.

        Return the last slot with which this node began to lead under a release that ignored missing machines, or 0.
        """
        own_term_slot = 0
        slot = self.saved_slot
        while slot < end_slot:
            for learned in self._store_reader.learned(self._group, slot, _REPLAY_BYTES):
                if learned.slot != slot:
                    raise InvariantViolation(
                        f"{self._group}: slot {slot} is missing in the store, which has slot {learned.slot}"
                    )
                executor.sample_size()
                batch = decode_skeleton(learned.value)
                executor.digests.add_slot(learned, batch)
                is_new_term = batch.ballot > executor.leader_ballot
                executor.execute(learned.slot, batch, is_replay=True)
                is_own_term = is_new_term and batch.ballot.node == self._store_reader.identity.node
                if is_own_term and executor.release < MISSING_MACHINE_RELEASE:
                    own_term_slot = slot
                slot = learned.slot + 1
                self.count_executed(slot, learned.value)
        return own_term_slot

    def conversions_end(self, end_slot: int) -> int:
        """Return the slot after the last class conversion that is not in the snapshot.

        Return 0 if the stored log, which ends at `end_slot`, has no such conversion (redpaxos/classes/stored.py).
        """
        slot = max(self._stored_slot(), self._store_reader.truncated(self._group))
        found_end = 0
        while slot < end_slot:
            for learned in self._store_reader.learned(self._group, slot, _REPLAY_BYTES):
                slot = learned.slot + 1
                actions = decode_skeleton(learned.value).actions
                # A conversion is the only change whose call has no body.
                if any(isinstance(action, ClassChange) and not action.call.bodies for action in actions):
                    found_end = slot
        return found_end

    def move_to(self, store_reader: StoreReader) -> None:
        """Switch to the reopened store after an in-process restart of the node."""
        # The snapshot that the previous store synced remains durable.
        self._restored_slot = self.durable_slot
        self._store_reader = store_reader
        if self._snapshot_writer is not None:
            # The unfinished snapshot was deleted when the previous store closed, so start the next one soon.
            self._snapshot_writer = None
            self._unsaved_bytes = max(self._settings.snapshot_bytes, self.saved_bytes)

    def _origin(self, executor: Executor) -> Origin:
        """Return the origin that a snapshot must match: this store's id and the executor's machines."""
        return origin_of(self._store_reader.identity.store_id, executor.machines)
