"""The state of a replicated class as bytes, and the changes to it that the log carries.

A replica edits tables without knowing what they mean. A change holds the version on which its call ran, and does
nothing on any other.
"""

import zlib
from hashlib import blake2b

import msgspec
from msgspec import Struct
from msgspec.msgpack import encode

from redpaxos.paxos.machines.raised import Raised

CHANGE_BYTES = 7 * 1024 * 1024
"""The largest change, with its result. A frame has room for it, its call and a page of other slots."""

FIRST_VERSION = zlib.crc32(encode([]))
"""The version of a class that was never called. It is also the digest of such a class in every release."""

Table = dict[bytes, bytes]
Tables = dict[str, Table]
"""The table of each field, by name."""


class Edit(Struct, frozen=True, array_like=True, gc=False):
    """What a call has changed in one table. The removals come first, and a new key goes to the end."""

    field: str
    removed: list[bytes]
    written: Table
    # Whether the table loses all of its former entries.
    is_replaced: bool = False

    def apply_to(self, table: Table) -> None:
        """Change the table."""
        if self.is_replaced:
            table.clear()
        for key in self.removed:
            del table[key]
        table.update(self.written)


class CallOutcome(Struct, frozen=True, array_like=True, gc=False):
    """What a call has led to. It is the content of a `ClassChange` in the log."""

    # The version on which the call ran.
    base: int
    # The encoded list of edits; empty if the call has changed nothing.
    edits: bytes
    result: bytes | Raised


decode_outcome = msgspec.msgpack.Decoder(CallOutcome).decode
decode_edits = msgspec.msgpack.Decoder(list[Edit]).decode


def next_version(base: int, edits: bytes) -> int:
    """Return the version after these encoded edits.

    A counter would be unsafe. A deposed leader's second change can be chosen after its successor's first, and would
    then be applied to a state on which it never ran.
    """
    hashed = blake2b(edits, digest_size=8, key=b"%d" % base)
    return int.from_bytes(hashed.digest(), "big")


def edit_between(field: str, old: Table, new: Table) -> Edit | None:
    """Return the edit that turns one table into another, in its order; None if they are the same."""
    kept = [key for key in old if key in new]
    # An edit can add keys only at the end, so any other order needs a whole new table.
    if kept != list(new)[: len(kept)]:
        return Edit(field, [], new, is_replaced=True)
    removed = [key for key in old if key not in new]
    written = {key: value for key, value in new.items() if old.get(key) != value}
    # The whole table has fewer keys than the list of removals.
    if len(removed) > len(new):
        return Edit(field, [], new, is_replaced=True)
    return Edit(field, removed, written) if removed or written else None
