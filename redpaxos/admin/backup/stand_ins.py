"""Placeholders for user state machines that are unavailable during a backup of data directories.

The fields of replicated classes count against the quota, so they determine which key writes were rejected. A replay of
the log must track those fields to arrive at the same keys as the cluster. Tracking them does not need the class's code
(redpaxos/classes/stored.py).
"""

from collections.abc import Iterable
from contextlib import suppress
from itertools import chain

import msgspec

from redpaxos.classes.missing import MissingClass
from redpaxos.classes.stored import OF_TABLES, StoredClass


class _Missing(MissingClass):
    reason = "the backup was taken without this machine"


class StandIn(StoredClass):
    """Tracks the stored fields if the machine is a replicated class, and otherwise does nothing."""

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
            # The snapshot of a byte-level state machine may start with the same prefix by chance.
            with suppress(msgspec.MsgspecError, ValueError):
                super().restore(chain([first], rest))
