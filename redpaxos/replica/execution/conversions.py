"""Orders the changes of a replicated class relative to its logged calls, until the class is converted to tables.

An *old call* is a call that the log carries itself, as before release 5, and that every replica runs. The leader
computes a change from its current state. If an old call reaches the log before that change, the change would undo the
call, so every replica drops the change as stale (redpaxos/classes/stored.py).
"""

from collections.abc import Mapping

from redpaxos.machines.class_port import ClassMachine
from redpaxos.machines.loading import LOADER
from redpaxos.machines.raised import Raised
from redpaxos.protocol.values import ClassChange


class Conversions:
    """Tracks which slots contain old calls. The public fields are saved in snapshots."""

    def __init__(self, classes: Mapping[str, ClassMachine]) -> None:
        self._classes = classes
        # Slots below this one may contain calls to a replicated class that has since been converted.
        self.old_calls_end = 0
        # For each class, the slot after the last one that may have changed its old state. Release 4 snapshots lack this
        # field. That is harmless: they predate the upgrade to release 5, and every leader that computes a change has
        # executed that upgrade.
        self.old_state_ends: dict[str, int] = {}

    def record_call(self, called: str, slot: int) -> None:
        """Record that this slot might change the old state of the class `called`.

        An operation on the backup loader might change the old state of any class.
        """
        for name, machine in self._classes.items():
            if called in (name, LOADER) and machine.takes_calls:
                self.old_state_ends[name] = slot + 1

    def convert(self, machine: ClassMachine, conversion: ClassChange, slot: int) -> None:
        """Replace a class's old state, unless the conversion is stale."""
        if self.apply(machine, conversion) is not None:
            self.old_calls_end = slot + 1

    def apply(self, machine: ClassMachine, change: ClassChange) -> bytes | Raised | None:
        """Apply a change and return its result, or return None if it is stale. Staleness depends only on the log."""
        # The leader had executed the slots below `seen_end` when it made the change.
        has_missed_old_call = change.seen_end < self.old_state_ends.get(change.call.machine, 0)
        if has_missed_old_call:
            return None
        return machine.apply(change.content, is_conversion=not change.call.bodies)
