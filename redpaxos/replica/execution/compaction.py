"""Compaction: releases the remaining copies of deleted state after a large deletion.

A deleted value remains in three places: the change history, the last snapshot, and the log before that snapshot. A
restart loads all three, and new writes replace them only slowly. So when the state has shrunk well below its peak, the
leader proposes a `Compact`. Each replica then shortens its history, saves a snapshot, and truncates the log up to that
slot (truncation.py). A state that changes without shrinking, such as a queue, keeps its whole history. Watches can read
the compacted changes until a wipe, or until their node restarts (machines/kv/history.py).

Only the leader evaluates sizes and times, and the action carries its decision, so the constants below may change
freely.
"""

from typing import get_args

from msgspec import Struct

from redpaxos.machines.kv.store import KeyValue
from redpaxos.paxos.context import CycleTime
from redpaxos.protocol.effects import NOTHING, Effects, sending_local
from redpaxos.protocol.messages.local import HEARTBEAT, Deposed, Elected, Expired, Propose
from redpaxos.protocol.messages.wire import Heartbeat
from redpaxos.protocol.values import Compact
from redpaxos.replica.execution.executor import Executor
from redpaxos.replica.execution.snapshots import SNAPSHOT_LEFTOVER_COUNT

CompactionMessage = Elected | Deposed | Expired | Heartbeat

# A compaction is worth a snapshot once the state has shrunk by both this fraction of its peak and this many bytes.
_LOST_SHARE = 0.25
_LOST_BYTES = 8 * 1024 * 1024
# The leader waits this long, so that one compaction covers a deletion that takes many steps.
_WAIT_MILLISECONDS = 5000
# The leader proposes again after this delay, because one action may not finish the work.
_REPEAT_MILLISECONDS = 500
# The history keeps its latest changes, up to this fraction of the state or this many bytes, whichever is larger.
_HISTORY_SHARE = 0.25
_HISTORY_BYTES = 1024 * 1024


class _Plan(Struct):
    """A compaction that the leader is about to propose."""

    # The next slot and revision when the leader detected that the state had shrunk.
    slot: int
    revision: int
    # When to propose, by this node's clock.
    due_at: int
    # The peak state size since then. The history keeps the changes of that period, so they may need another compaction.
    peak_bytes: int = 0


class Compaction:
    """Samples the size of the state at each heartbeat, and proposes compactions while this node leads."""

    handles = get_args(CompactionMessage)

    def __init__(self, executor: Executor, time: CycleTime) -> None:
        self._executor = executor
        # If there is no key-value store, use an empty one, which never shrinks.
        self._store = executor.key_value or KeyValue()
        self._time = time
        self._leads = False
        self._plan: _Plan | None = None

    def handle(self, source: str, message: CompactionMessage) -> Effects:
        """Sample the state size at each heartbeat. Followers do so too, because they may become the leader."""
        if isinstance(message, Elected | Deposed):
            self._leads = isinstance(message, Elected)
            return NOTHING
        if isinstance(message, Expired) and message.timer != HEARTBEAT:
            return NOTHING
        self._executor.sample_size()
        if self._leads and self._has_shrunk():
            return self._follow_plan()
        self._plan = None
        return NOTHING

    def _has_shrunk(self) -> bool:
        """Return whether the state is well below its peak."""
        peak_bytes = self._executor.peak_bytes
        lost_bytes = peak_bytes - self._executor.quota.used_bytes
        return lost_bytes >= max(_LOST_BYTES, peak_bytes * _LOST_SHARE)

    def _follow_plan(self) -> Effects:
        """Plan a compaction unless one is in progress, and propose it when it is due."""
        executor = self._executor
        now = self._time.milliseconds
        if self._plan is None or self._plan.slot < executor.compacted_end:
            self._plan = _Plan(executor.end_slot, self._store.revision + 1, now + _WAIT_MILLISECONDS)
        plan = self._plan
        used_bytes = executor.quota.used_bytes
        plan.peak_bytes = max(plan.peak_bytes, used_bytes)
        # Like a snapshot, a compaction frees all garbage in one step, so wait until little is left.
        if now < plan.due_at or self._store.leftover_count() > SNAPSHOT_LEFTOVER_COUNT:
            return NOTHING
        plan.due_at = now + _REPEAT_MILLISECONDS
        kept_bytes = max(_HISTORY_BYTES, int(used_bytes * _HISTORY_SHARE))
        first_revision = min(plan.revision, self._store.history_start_for(kept_bytes))
        return sending_local(Propose((Compact(first_revision, plan.peak_bytes),)))
