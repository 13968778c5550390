"""Checks the reduced form of a slot (paxos/replica/reducer.py) against the slot's chosen value and entries."""

import zlib
from collections.abc import Sequence

from msgspec.structs import replace

from redpaxos.paxos.slots.batch import commands_in, decode_batch
from redpaxos.paxos.values import Entry, LogCommand, Trim


def is_reduced_form(value: bytes, chosen_value: bytes, entries: Sequence[Entry], first_revision: int) -> bool:
    """Return whether a value holds exactly these entries, with each command at its place in the chosen value.

    The entries below `first_revision` are trimmed, so their values are not compared.
    """
    found = decode_batch(value)
    chosen = decode_batch(chosen_value)
    *actions, mark = found.actions
    if replace(found, actions=chosen.actions) != chosen or len(actions) != len(chosen.actions):
        return False
    if not isinstance(mark, Trim) or mark.chosen_checksum != zlib.crc32(chosen_value):
        return False
    for action, original in zip(actions, chosen.actions, strict=True):
        if isinstance(action, LogCommand) and not (isinstance(original, LogCommand) and original.id == action.id):
            return False
    kept = [("" if index else each.id, text) for each in commands_in(found) for index, text in enumerate(each.values)]
    return len(kept) == len(entries) and all(
        entry.id == entry_id and (entry.value == text or entry.revision < first_revision)
        for entry, (entry_id, text) in zip(entries, kept, strict=True)
    )
