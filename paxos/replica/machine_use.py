"""Which of the users' machines the log has called, so that nodes add and remove machines only where that is safe."""

from collections.abc import Iterable

from redpaxos.paxos.machines.kv.messages import KEY_VALUE

# At most this many missing machines are recorded. After that any other machine may have been missing too.
_MISSING_COUNT = 1000


class MachineUse:
    """What one replica knows of the operations for users' machines."""

    def __init__(self, machines: Iterable[str]) -> None:
        names = set(machines)
        # Operations for these names are no calls of a user's machine. The empty name only keeps a session alive.
        self.built_in_names = {""} | (names & {KEY_VALUE})
        # The users' machines that have had no operation.
        self.uncalled = names - self.built_in_names
        # Machines that the log has operations for, and this replica does not have, in order.
        self.missing: dict[str, None] = {}
        # The last slot with a call, until the log confirms a digest of that slot or a later one.
        self.called_slot: int | None = None

    def note_call(self, machine: str, slot: int, *, is_missing: bool) -> None:
        """Note that a slot has an operation for a user's machine."""
        self.called_slot = slot
        self.uncalled.discard(machine)
        if is_missing and len(self.missing) < _MISSING_COUNT:
            self.missing[machine] = None

    def note_confirmed(self, slot: int) -> None:
        """Note that the log has the majority's digest of the state after this slot."""
        if self.called_slot is not None and slot >= self.called_slot:
            self.called_slot = None

    def has_missed(self, machine: str) -> bool:
        """Return whether the log may have had operations for this machine while this replica lacked it."""
        return machine in self.missing or len(self.missing) == _MISSING_COUNT
