"""Stand in for the users' machines that a backup of directories lacks, so that its keys are those of the cluster.

The fields of replicated classes count against the quota. So which writes of keys were rejected depends on them, and
a program that executes the log has to follow them. That takes no code of the class (paxos/machines/classes/stored.py).
"""

from collections.abc import Iterable
from contextlib import suppress
from itertools import chain

import msgspec

from redpaxos.paxos.machines.classes.replicated import MissingClass
from redpaxos.paxos.machines.classes.stored import OF_TABLES, StoredClass


class _Missing(MissingClass):
    reason = "the backup was taken without this machine"


class StandIn(StoredClass):
    """Follows the stored fields if the machine is a replicated class, and otherwise does nothing."""

    def __init__(self) -> None:
        super().__init__(_Missing())

    def execute(self, command: bytes) -> bytes:
        """Skip a command, which only the machine's own code could execute."""
        return b""

    def restore(self, parts: Iterable[bytes]) -> None:
        """Load stored fields, and skip any other snapshot."""
        rest = iter(parts)
        first = next(rest, b"")
        if first.startswith(OF_TABLES):
            # The snapshot of a machine on bytes may begin like stored fields by chance.
            with suppress(msgspec.MsgspecError, ValueError):
                super().restore(chain([first], rest))
