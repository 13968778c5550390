"""End keys that have a time to live. The leader proposes a `Tick`, at which all replicas start and end the same times.

A key's time starts at the first tick that a leader proposed after it had executed the write. That leader, and every
later one, adds to the log's clock only time that has elapsed since the write was sent. So no key ends early, even if a
deposed leader's write is chosen late.

Replicas see the log's clock move only with a slot.
"""

from typing import get_args

from redpaxos.paxos.ballot import END_SLOT
from redpaxos.paxos.consensus.log_proposer import LogProposer
from redpaxos.paxos.effects import NOTHING, Effects, StartTimer, sending_local
from redpaxos.paxos.machines.kv.store import KeyValue
from redpaxos.paxos.messages.local import HEARTBEAT, Deposed, Elected, Expired, Propose
from redpaxos.paxos.replica.executor import Executor
from redpaxos.paxos.values import Tick

ExpiryMessage = Elected | Deposed | Expired

NEXT_TICK = "next tick"
_SOON = Effects(timers=(StartTimer(NEXT_TICK, 0.02),))
# A change of leader loses the time since the last slot. So an idle leader ticks after a tenth of what the next key has
# left, within bounds.
_IDLE_SHARE = 10
_LEAST_IDLE_MILLISECONDS = 1000
_MOST_IDLE_MILLISECONDS = 60_000


class KeyExpiry:
    """Proposes ticks while this node leads, one at a time."""

    handles = get_args(ExpiryMessage)

    def __init__(self, executor: Executor, proposer: LogProposer) -> None:
        self._executor = executor
        # Without a key-value store, an empty one stands in, which never needs a tick.
        self._store = executor.key_value or KeyValue()
        self._proposer = proposer
        # The leader acts when every slot below is executed; END_SLOT while this node does not lead.
        self._ready_slot = END_SLOT
        # A tick is under way until the executor has counted so many.
        self._awaited_count = 0

    def handle(self, source: str, message: ExpiryMessage) -> Effects:
        """Look at the keys with each heartbeat, and sooner while one tick is not enough for them."""
        if not isinstance(message, Expired):
            # This node was elected or deposed. A new leader first executes what former leaders have proposed.
            self._ready_slot = message.free_slot if isinstance(message, Elected) else END_SLOT
            self._awaited_count = 0
            return NOTHING
        if message.timer not in (HEARTBEAT, NEXT_TICK):
            return NOTHING
        if self._executor.end_slot < self._ready_slot or not self._is_due():
            return NOTHING
        # If the last tick left keys over, the leader looks again soon, without waiting for a heartbeat.
        again = _SOON if self._store.lifetimes.is_behind else NOTHING
        # The last tick is not executed yet.
        if self._executor.tick_count < self._awaited_count:
            return again
        self._awaited_count = self._executor.tick_count + 1
        # The tick names the store's revision, so it starts the times of only those writes that this leader has
        # executed.
        return again + sending_local(Propose((Tick(self._store.revision),)))

    def _is_due(self) -> bool:
        """Return whether a key's time has to start or end, or the log's clock has stood still for too long."""
        # No key has a time to live, or a backup is still being loaded.
        if not self._store.lifetimes.by_key or self._store.is_restoring:
            return False
        # By the log's clock, `due` is when the next key ends, or 0 if a time has yet to start. `executed` is the time
        # of the last slot, and advance_clock() returns the present time.
        due = self._store.lifetimes.due_at()
        executed = self._executor.sessions.clock
        idle = min(max((due - executed) // _IDLE_SHARE, _LEAST_IDLE_MILLISECONDS), _MOST_IDLE_MILLISECONDS)
        return self._proposer.advance_clock() >= min(due, executed + idle)
