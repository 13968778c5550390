"""The encoded state of a replicated class, and the changes to it that are written to the log.

A replica edits tables without interpreting them. A change records the version of the state on which its call ran, and
has no effect on any other version.
"""

import zlib
from hashlib import blake2b

import msgspec
from msgspec import Struct
from msgspec.msgpack import encode

from redpaxos.machines.raised import Raised

CHANGE_BYTES = 7 * 1024 * 1024
"""The maximum size of a change, including its result. It fits in a frame with its call and a page of other slots."""

FIRST_VERSION = zlib.crc32(encode([]))
"""The version of a class that was never called. It is also the digest of such a class in every release."""

Table = dict[bytes, bytes]
Tables = dict[str, Table]
"""The table of each field, by name."""


class Edit(Struct, frozen=True, array_like=True, gc=False):
    """A call's changes to one table. Removals are applied first, and new keys are appended."""

    field: str
    removed: list[bytes]
    written: Table
    # Whether all previous entries of the table are removed.
    is_replaced: bool = False

    def apply_to(self, table: Table) -> None:
        """Apply this edit to a table."""
        if self.is_replaced:
            table.clear()
        for key in self.removed:
            del table[key]
        table.update(self.written)


class CallOutcome(Struct, frozen=True, array_like=True, gc=False):
    """The outcome of a call, which is the payload of a `ClassChange` in the log."""

    # The version on which the call ran.
    base: int
    # The encoded list of edits; empty if the call changed nothing.
    edits: bytes
    result: bytes | Raised


decode_outcome = msgspec.msgpack.Decoder(CallOutcome).decode
decode_edits = msgspec.msgpack.Decoder(list[Edit]).decode


def next_version(base: int, edits: bytes) -> int:
    """Return the version after these encoded edits.

    A counter would be unsafe. The second change of a deposed leader can be chosen after the first change of the new
    leader. With a counter, that second change would be applied to a state on which its call never ran.
    """
    hashed = blake2b(edits, digest_size=8, key=b"%d" % base)
    return int.from_bytes(hashed.digest(), "big")


def edit_between(field: str, old: Table, new: Table) -> Edit | None:
    """Return the edit that turns one table into another, including its order. Return None if they are equal."""
    kept = [key for key in old if key in new]
    # An edit can only append keys, so any other order requires replacing the table.
    if kept != list(new)[: len(kept)]:
        return Edit(field, [], new, is_replaced=True)
    removed = [key for key in old if key not in new]
    written = {key: value for key, value in new.items() if old.get(key) != value}
    # The new table is shorter than the list of removals.
    if len(removed) > len(new):
        return Edit(field, [], new, is_replaced=True)
    return Edit(field, removed, written) if removed or written else None
