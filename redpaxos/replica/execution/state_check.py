"""Verifies all keys and replicated classes in this replica's memory against their checksums, in the background.

A scan starts at a heartbeat. It takes a shallow copy of the state, and verifies it in slices while the replica
continues executing. It sends no messages. Corruption stops the node (machines/checksums.py).
"""

from collections.abc import Iterator
from typing import get_args

from redpaxos.paxos.context import NodeContext
from redpaxos.protocol.effects import NOTHING, Effects, StartTimer
from redpaxos.protocol.messages.local import HEARTBEAT, Expired
from redpaxos.protocol.messages.wire import Heartbeat
from redpaxos.replica.execution.replica import Replica

StateCheckMessage = Expired | Heartbeat

CHECK_STATE = "check state"
# The pause between two scans, in consistency check periods.
_PAUSE_PERIODS = 10
# A slice takes about a millisecond, so a scan uses about 2 % of the event loop's time.
_SLICE_BYTES = 512 * 1024
_NEXT_SLICE = Effects(timers=(StartTimer(CHECK_STATE, 0.05),))
# The fixed cost of verifying an entry, expressed in bytes.
_ENTRY_BYTES = 400


class StateCheck:
    """Scans one replica's state, and records in the replica when the last scan finished."""

    handles = get_args(StateCheckMessage)

    def __init__(self, context: NodeContext, replica: Replica) -> None:
        self._replica = replica
        self._time = context.time
        self._pause_milliseconds = _PAUSE_PERIODS * context.settings.audit_seconds * 1000
        # The remainder of the current scan; None between scans.
        self._sizes: Iterator[int] | None = None

    def handle(self, source: str, message: StateCheckMessage) -> Effects:
        """Start a scan at a heartbeat if one is due, or verify the next slice."""
        timer = message.timer if isinstance(message, Expired) else HEARTBEAT
        if self._sizes is not None:
            return self._verify_slice(self._sizes) if timer == CHECK_STATE else NOTHING
        checked_at = self._replica.state_checked_at_milliseconds
        is_due = checked_at is None or self._time.milliseconds >= checked_at + self._pause_milliseconds
        if timer != HEARTBEAT or not is_due:
            return NOTHING
        self._sizes = self._replica.executor.verify()
        return self._verify_slice(self._sizes)

    def _verify_slice(self, sizes: Iterator[int]) -> Effects:
        left_bytes = _SLICE_BYTES
        for size in sizes:
            left_bytes -= size + _ENTRY_BYTES
            if left_bytes <= 0:
                return _NEXT_SLICE
        self._sizes = None
        self._replica.state_checked_at_milliseconds = self._time.milliseconds
        return NOTHING
