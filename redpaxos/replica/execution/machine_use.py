"""Tracks which user-defined machines the log has called, so that nodes add or remove machines only when it is safe.

A replica that skips a call has the wrong sessions and quota, and so cannot even execute writes to keys. It therefore
stops before that slot has any effect (replica.py), and never has a digest, snapshot or backup of an incomplete state.

Nodes before release 9 continued instead, so a whole cluster may have abandoned a machine. A replay accepts a skipped
call if a later digest in the log shows that the majority skipped it too. A cluster with one replica has no
digests, so a replay also accepts a call after which this node may have led without the machine (snapshots.py). Any
other replica, such as a new one, copies the state of a leader that has skipped the call too (snapshot_transfer.py).
"""

from collections.abc import Iterable

from redpaxos.protocol.errors import MissingMachineError
from redpaxos.protocol.messages.keys import KEY_VALUE

# At most this many missing machines are recorded. Beyond that, any machine is assumed to have been missing.
_MISSING_COUNT = 1000


class MachineUse:
    """One replica's record of the calls to user-defined machines."""

    def __init__(self, machines: Iterable[str]) -> None:
        names = set(machines)
        # These names are not user-defined machines. An operation with the empty name only keeps a session alive.
        self.built_in_names = {""} | (names & {KEY_VALUE})
        # The user-defined machines that have never been called.
        self.uncalled = names - self.built_in_names
        # The machines that the log has called but this replica lacks, in order.
        self.missing: dict[str, None] = {}
        # The last slot that each such machine skipped since startup, unless the majority has skipped that slot too.
        self.skipped: dict[str, int] = {}
        # The last slot with a call, until the log confirms a digest of that slot or a later one.
        self.called_slot: int | None = None
        # The majority's digests in the log cover the slots below this one.
        self._confirmed_end = 0
        # Whether the cluster's release lets a node lead without a machine, and did so at every skipped call.
        self.allows_abandoning = True
        self._may_be_abandoned = True

    def record_call(self, machine: str, slot: int, *, is_missing: bool) -> None:
        """Record that a slot calls a user-defined machine."""
        self.called_slot = slot
        self.uncalled.discard(machine)
        if is_missing:
            self.record_skipped(machine, slot)

    def record_skipped(self, machine: str, slot: int) -> None:
        """Record that a slot calls or loads a machine that this replica lacks."""
        self.skipped[machine] = slot
        self._may_be_abandoned = self.allows_abandoning
        if len(self.missing) < _MISSING_COUNT:
            self.missing[machine] = None

    def accept_skipped(self, slot: int) -> None:
        """Record that the majority had this replica's state after this slot, and so has skipped the same calls."""
        self.skipped = {machine: last for machine, last in self.skipped.items() if last > slot}

    def accept_unchecked(self, end_slot: int) -> list[str]:
        """Accept the skipped calls below this slot that no digest covers, and return their machines."""
        accepted = [machine for machine, last in self.skipped.items() if self._confirmed_end <= last < end_slot]
        for machine in accepted:
            del self.skipped[machine]
        return accepted

    def require_complete(self) -> None:
        """Raise MissingMachineError if this replica has skipped a call that other replicas may have executed."""
        if self.skipped:
            abandoned_end = max(self.skipped.values()) + 1 if self._may_be_abandoned else 0
            raise MissingMachineError(tuple(sorted(self.skipped)), abandoned_end)

    def record_confirmed(self, slot: int) -> None:
        """Record that the log contains the majority's digest for this slot."""
        self._confirmed_end = max(self._confirmed_end, slot + 1)
        if self.called_slot is not None and slot >= self.called_slot:
            self.called_slot = None

    def has_missed(self, machine: str) -> bool:
        """Return whether the log may have called this machine while this replica lacked it."""
        return machine in self.missing or len(self.missing) == _MISSING_COUNT
