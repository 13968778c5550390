"""Expire keys that have a TTL. The leader proposes a `Tick`, at which all replicas start and expire the same TTLs.

A key's TTL starts at the first tick that a leader proposed after executing the write. That leader and all later ones
advance the log clock only by time that has elapsed since the write was sent. So no key expires early, even if a deposed
leader's write is chosen late.

On a replica, the log clock advances only when a slot is executed.
"""

from typing import get_args

from redpaxos.machines.kv.store import KeyValue
from redpaxos.paxos.consensus.log_proposer import LogProposer
from redpaxos.protocol.ballot import END_SLOT
from redpaxos.protocol.effects import NOTHING, Effects, StartTimer, sending_local
from redpaxos.protocol.messages.local import HEARTBEAT, Deposed, Elected, Expired, Propose
from redpaxos.protocol.values import Tick
from redpaxos.replica.execution.executor import Executor

ExpiryMessage = Elected | Deposed | Expired

NEXT_TICK = "next tick"
_SOON = Effects(timers=(StartTimer(NEXT_TICK, 0.02),))
# A leader change loses the time since the last slot, so an idle leader ticks after a tenth of the next key's remaining
# TTL, within these bounds.
_IDLE_SHARE = 10
_MIN_IDLE_MILLISECONDS = 1000
_MAX_IDLE_MILLISECONDS = 60_000


class KeyExpiry:
    """Proposes ticks while this node leads, one at a time."""

    handles = get_args(ExpiryMessage)

    def __init__(self, executor: Executor, proposer: LogProposer) -> None:
        self._executor = executor
        # If there is no key-value store, use an empty one, which never needs a tick.
        self._store = executor.key_value or KeyValue()
        self._proposer = proposer
        # The leader acts once all slots below this one are executed; END_SLOT while this node does not lead.
        self._ready_slot = END_SLOT
        # A tick is in flight until the executor's tick count reaches this value.
        self._awaited_count = 0

    def handle(self, source: str, message: ExpiryMessage) -> Effects:
        """Check the keys at each heartbeat, and more often while ticks are falling behind."""
        if not isinstance(message, Expired):
            # This node was elected or deposed. A new leader first executes what former leaders have proposed.
            self._ready_slot = message.free_slot if isinstance(message, Elected) else END_SLOT
            self._awaited_count = 0
            return NOTHING
        if message.timer not in (HEARTBEAT, NEXT_TICK):
            return NOTHING
        if self._executor.end_slot < self._ready_slot or not self._is_due():
            return NOTHING
        # If the last tick reached its limit, check again soon instead of waiting for a heartbeat.
        again = _SOON if self._store.lifetimes.is_behind else NOTHING
        # The last tick is not executed yet.
        if self._executor.tick_count < self._awaited_count:
            return again
        self._awaited_count = self._executor.tick_count + 1
        # The tick carries the store's revision, so it starts only the TTLs of writes that this leader has executed.
        return again + sending_local(Propose((Tick(self._store.revision),)))

    def _is_due(self) -> bool:
        """Return whether a TTL must start or expire, or the log clock has not advanced for too long."""
        # No key has a time to live, or a backup is still being loaded.
        if not self._store.lifetimes.by_key or self._store.is_restoring:
            return False
        # On the log clock, `due` is the next expiry, or 0 if a TTL has yet to start. `executed` is the time of the last
        # slot, and advance_clock() returns the current time.
        due = self._store.lifetimes.due_at()
        executed = self._executor.sessions.clock
        idle = min(max((due - executed) // _IDLE_SHARE, _MIN_IDLE_MILLISECONDS), _MAX_IDLE_MILLISECONDS)
        return self._proposer.advance_clock() >= min(due, executed + idle)
