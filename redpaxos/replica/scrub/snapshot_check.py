"""Checks a replica's snapshot file, and replaces a damaged one while the state is still in memory.

The log before the snapshot is truncated, so a cluster with one replica has no other copy of the state on disk.
"""

from collections.abc import Iterator

from redpaxos.protocol.effects import NOTHING, Effects, StartTimer, sending_local
from redpaxos.protocol.messages.local import Expired, SnapshotDamaged
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.protocol.store.snapshot import verify_in_steps
from redpaxos.replica.execution.replica import Replica

CHECK_SNAPSHOT = "check snapshot"

NEXT_STEP = Effects(timers=(StartTimer(CHECK_SNAPSHOT, 0.02),))
"""Begins a check, or continues the current one. A step reads one part, which takes about a millisecond."""

# A new snapshot may be unable to begin, or may fail, so the file is checked until it is intact.
_CHECK_AGAIN = Effects(timers=(StartTimer(CHECK_SNAPSHOT, 10.0),))


class SnapshotCheck:
    """Reads the snapshot back part by part. The event loop starts a check at each pass over its store."""

    handles = (Expired,)

    def __init__(self, store_reader: StoreReader, replica: Replica) -> None:
        self._store_reader = store_reader
        self._replica = replica
        # The remaining steps of the current check; None between checks.
        self._steps: Iterator[bool] | None = None

    def handle(self, source: str, message: Expired) -> Effects:
        """Check the next part. If it is damaged, report it and save a new snapshot."""
        if message.timer != CHECK_SNAPSHOT:
            return NOTHING
        if self._steps is None:
            durable_slot = self._replica.snapshots.durable_slot
            # Nothing relies on a snapshot yet.
            if not durable_slot:
                return NOTHING
            self._steps = verify_in_steps(self._store_reader.snapshot_file.read_back(), durable_slot)
        is_intact = next(self._steps, None)
        if is_intact:
            return NEXT_STEP
        self._steps = None
        if is_intact is None:
            return NOTHING
        return sending_local(SnapshotDamaged()) + self._replica.begin_saving() + _CHECK_AGAIN
