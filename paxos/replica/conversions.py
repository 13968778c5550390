"""Orders the changes of replicated classes against their old calls, until each class is converted.

The leader computes a change from the state that it has. If an old call reaches the log before that change does, the
change would undo the call. So every replica drops it as stale (paxos/machines/classes/stored.py).
"""

from collections.abc import Mapping

from redpaxos.paxos.machines.classes.stored import StoredClass
from redpaxos.paxos.machines.loading import LOADER
from redpaxos.paxos.machines.raised import Raised
from redpaxos.paxos.values import ClassChange


class Conversions:
    """Where the log has old calls. Snapshots include the public fields."""

    def __init__(self, classes: Mapping[str, StoredClass]) -> None:
        self._classes = classes
        # The slots below may have calls of a replicated class whose state the log has converted since.
        self.old_calls_end = 0
        # For each class, the slot after the last one that may have changed its old state. A snapshot by release 4 lacks
        # this, which does no harm: it is from before the upgrade to release 5, and every leader that makes a change has
        # seen that upgrade.
        self.old_state_ends: dict[str, int] = {}

    def note_call(self, called: str, slot: int) -> None:
        """Note which old states an operation for this machine may change. The loader of backups may change any."""
        for name, machine in self._classes.items():
            if called in (name, LOADER) and machine.takes_calls:
                self.old_state_ends[name] = slot + 1

    def convert(self, machine: StoredClass, conversion: ClassChange, slot: int) -> None:
        """Replace a class's old state, unless the conversion is stale."""
        if self.apply(machine, conversion) is not None:
            self.old_calls_end = slot + 1

    def apply(self, machine: StoredClass, change: ClassChange) -> bytes | Raised | None:
        """Apply a change and return its result, or return None if it is stale. Only the log decides that."""
        # The leader had executed the slots below `seen_end` when it made the change.
        has_missed_old_call = change.seen_end < self.old_state_ends.get(change.call.machine, 0)
        if has_missed_old_call:
            return None
        return machine.apply(change.content, is_conversion=not change.call.bodies)
