"""Checks the reduced form of a slot (replica/execution/reducer.py) against the slot's chosen value and entries."""

import zlib
from collections.abc import Collection, Sequence

from msgspec.structs import replace

from redpaxos.protocol.slots.batch import commands_in, decode_batch
from redpaxos.protocol.slots.placeholders import DROPPED, trimmed_value
from redpaxos.protocol.values import ERASED, Entry, LogCommand, Trim


def is_reduced_form(
    value: bytes, chosen_value: bytes, entries: Sequence[Entry], first_revision: int, erased: Collection[int]
) -> bool:
    """Return whether a value holds exactly these entries, with each command at its place in the chosen value.

    The entries below `first_revision` are trimmed, so their values are not compared. A wipe may have replaced the
    values of the `erased` revisions, and dropped the checksum.
    """
    found = decode_batch(value)
    chosen = decode_batch(chosen_value)
    *actions, mark = found.actions
    if replace(found, actions=chosen.actions) != chosen or len(actions) != len(chosen.actions):
        return False
    has_erased = any(entry.revision in erased for entry in entries)
    checksums = (zlib.crc32(chosen_value), 0) if has_erased else (zlib.crc32(chosen_value),)
    if not isinstance(mark, Trim) or mark.chosen_checksum not in checksums:
        return False
    for action, original in zip(actions, chosen.actions, strict=True):
        if isinstance(action, LogCommand) and not (isinstance(original, LogCommand) and original.id == action.id):
            return False
    kept = [("" if index else each.id, text) for each in commands_in(found) for index, text in enumerate(each.values)]
    if not mark.chosen_checksum and entries[0].revision < mark.first_revision <= first_revision:
        # A slot that was purged before its wipe keeps its refused commands, but without their values.
        entries = [entry for entry in entries if entry.revision >= mark.first_revision]
        kept = [(entry_id, text) for entry_id, text in kept if text not in (DROPPED, trimmed_value(text))]
    return len(kept) == len(entries) and all(
        entry.id == entry_id
        and (entry.value == text or entry.revision < first_revision or (text == ERASED and entry.revision in erased))
        for entry, (entry_id, text) in zip(entries, kept, strict=True)
    )
