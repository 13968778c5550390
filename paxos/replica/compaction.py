"""Compaction: after a large removal, lets go of what still holds the removed state.

A removed value stays in three places: the history of changes, the last snapshot, and the log behind that snapshot. A
restart loads all three, and further writes would replace them only slowly. So once the state has shrunk well below its
peak, the leader proposes a `Compact`. Each replica then shortens its history, saves a snapshot, and truncates the log
up to that slot (truncation.py). A state that only changes, as a queue does, keeps its whole history.
Watches can read the compacted changes until their node restarts (paxos/machines/kv/history.py).

The leader alone judges sizes and times, and the action carries the outcome. So the numbers below may change freely.
"""

from typing import get_args

from msgspec import Struct

from redpaxos.paxos.context import CycleTime
from redpaxos.paxos.effects import NOTHING, Effects, sending_local
from redpaxos.paxos.machines.kv.store import KeyValue
from redpaxos.paxos.messages.local import HEARTBEAT, Deposed, Elected, Expired, Propose
from redpaxos.paxos.messages.wire import Heartbeat
from redpaxos.paxos.releases import COMPACT_RELEASE
from redpaxos.paxos.replica.executor import Executor
from redpaxos.paxos.replica.snapshots import SNAPSHOT_LEFTOVER_COUNT
from redpaxos.paxos.values import Compact

CompactionMessage = Elected | Deposed | Expired | Heartbeat

# The state has shrunk if it has lost this share of its peak, and these bytes. So a snapshot is worth its cost.
_LOST_SHARE = 0.25
_LOST_BYTES = 8 * 1024 * 1024
# The leader waits so long, so that one compaction covers a removal of many steps.
_WAIT_MILLISECONDS = 5000
# The leader proposes again after so long, since one action may not finish the work.
_REPEAT_MILLISECONDS = 500
# The history keeps its latest changes up to this share of the state, or up to these bytes.
_HISTORY_SHARE = 0.25
_HISTORY_BYTES = 1024 * 1024


class _Plan(Struct):
    """A compaction that the leader is about to propose."""

    # The first slot and revision after the leader saw that the state has shrunk.
    slot: int
    revision: int
    # When to propose, by this node's clock.
    due_at: int
    # The largest state since then. The history keeps the changes of that time, so they may need the next compaction.
    peak_bytes: int = 0


class Compaction:
    """Notes the size of the state at each heartbeat, and proposes compactions while this node leads."""

    handles = get_args(CompactionMessage)

    def __init__(self, executor: Executor, time: CycleTime) -> None:
        self._executor = executor
        # Without a key-value store, an empty one stands in, which never shrinks.
        self._store = executor.key_value or KeyValue()
        self._time = time
        self._leads = False
        self._plan: _Plan | None = None

    def handle(self, source: str, message: CompactionMessage) -> Effects:
        """Look at the state with each heartbeat. A follower does that too, since it may be the next leader."""
        if isinstance(message, Elected | Deposed):
            self._leads = isinstance(message, Elected)
            return NOTHING
        if isinstance(message, Expired) and message.timer != HEARTBEAT:
            return NOTHING
        self._executor.note_size()
        if self._leads and self._has_shrunk():
            return self._follow_plan()
        self._plan = None
        return NOTHING

    def _has_shrunk(self) -> bool:
        """Return whether the state is well below its peak, in a cluster whose nodes all know compactions."""
        peak_bytes = self._executor.peak_bytes
        lost_bytes = peak_bytes - self._executor.quota.used_bytes
        return self._executor.release >= COMPACT_RELEASE and lost_bytes >= max(_LOST_BYTES, peak_bytes * _LOST_SHARE)

    def _follow_plan(self) -> Effects:
        """Plan a compaction unless one is under way, and propose it when it is due."""
        executor = self._executor
        now = self._time.milliseconds
        if self._plan is None or self._plan.slot < executor.compacted_end:
            self._plan = _Plan(executor.end_slot, self._store.revision + 1, now + _WAIT_MILLISECONDS)
        plan = self._plan
        used_bytes = executor.quota.used_bytes
        plan.peak_bytes = max(plan.peak_bytes, used_bytes)
        # A compaction frees at once all that is removed but still in memory, as a snapshot does.
        if now < plan.due_at or self._store.leftover_count() > SNAPSHOT_LEFTOVER_COUNT:
            return NOTHING
        plan.due_at = now + _REPEAT_MILLISECONDS
        kept_bytes = max(_HISTORY_BYTES, int(used_bytes * _HISTORY_SHARE))
        first_revision = min(plan.revision, self._store.history_start_for(kept_bytes))
        return sending_local(Propose((Compact(first_revision, plan.peak_bytes),)))
