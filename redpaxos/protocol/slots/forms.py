"""The forms of a stored slot, and what each permits.

A slot is stored as it was chosen. Truncation and trims later make parts of it useless, and rewriting.py drops them.
Every form decodes to a batch with the same revisions (batch.py), but not every form has the same effects:

    form        recognized by                                 proposed   executed   ids are in
    chosen      no mark                                       yes        yes        commands
    purged      a last action that is a Trim with a checksum  no         yes        commands
    reduced     an unusually wide MessagePack array header    no         no         commands
    compacted   a MessagePack byte string                     no         no         tombstones
    stub        a compacted value without tombstones          no         no         -

A slot only moves down this table, and may skip rows:

- It is purged when some of its entries are trimmed, and keeps all actions without the trimmed values.
- It is reduced when it is truncated before any entry is trimmed, and keeps its entries. A wipe also reduces the slots
  with erased entries, and replaces those values. A reduced slot may also be purged, and then stays reduced.
- It is compacted when it is truncated and all entries are trimmed, and keeps its ids with digests of their values.
- It becomes a stub when it also has no ids left, but holds a stream's last version or the log's last time.
- It is deleted when it is truncated and nothing of it has to remain.

The first three forms may be packed (packs.py), and a packed value in reduced form has a label of its own.

Other modules ask the questions below instead of testing for a form. Each answer names every form, so a new form is a
type error until all questions are answered for it. A question reads only the value's header, unless it says otherwise.
"""

from enum import Enum, auto
from typing import assert_never

lazy from zlib_ng.zlib_ng import crc32

from redpaxos.protocol.slots.batch import decode_skeleton
from redpaxos.protocol.slots.packs import is_packed
from redpaxos.protocol.slots.tombstones import decode_compacted
from redpaxos.protocol.values import PACKED_LABELS, Batch, Trim

# This is MessagePack's 16-bit array header, which no encoder uses for as few fields as a batch has. A reduced value
# thus decodes like any batch, and is recognized without decoding.
_REDUCED_PREFIX = b"\xdc\x00"
_REDUCED_LABEL = PACKED_LABELS[1]
# The first byte of a string of bytes in MessagePack, for each size of its length.
_COMPACTED_PREFIXES = (b"\xc4", b"\xc5", b"\xc6")


class Form(Enum):
    """What remains of a slot's value."""

    CHOSEN = auto()
    """The bytes for which a quorum voted."""
    PURGED = auto()
    """All actions, but without the values of trimmed entries and of commands that became no entry."""
    REDUCED = auto()
    """Only the commands that became entries."""
    COMPACTED = auto()
    """Only the ids of the entries, with digests of their values."""
    STUB = auto()
    """Only the number of entries. The slot is kept for its notes."""


# ---- recognizing a form ----------------------------------------------------------------------------------------------


def form_by_header(value: bytes) -> Form:
    """Return the form without decoding. A purged value then looks like a chosen one, and a stub looks compacted."""
    if value.startswith(_COMPACTED_PREFIXES):
        return Form.COMPACTED
    return Form.REDUCED if value.startswith((_REDUCED_PREFIX, _REDUCED_LABEL)) else Form.CHOSEN


def form_of(value: bytes) -> Form:
    """Return the exact form, which may require decoding the value."""
    match form := form_by_header(value):
        case Form.CHOSEN | Form.PURGED:
            return Form.CHOSEN if purge_mark(decode_skeleton(value)) is None else Form.PURGED
        case Form.REDUCED:
            return form
        case Form.COMPACTED | Form.STUB:
            return Form.COMPACTED if decode_compacted(value).tombstones else Form.STUB
        case _:
            assert_never(form)


def marked_as_reduced(value: bytes) -> bytes:
    """Return an encoded batch with the header of the reduced form."""
    if is_packed(value):
        return _REDUCED_LABEL + value[len(_REDUCED_LABEL) :]
    field_count = value[0] & 0x0F
    return b"%b%c%b" % (_REDUCED_PREFIX, field_count, value[1:])


def purge_mark(batch: Batch) -> int | None:
    """Return the checksum that a rewrite has left in this batch, if any."""
    last = batch.actions[-1] if batch.actions else None
    return last.chosen_checksum if type(last) is Trim else None


def chosen_checksum(value: bytes, batch: Batch) -> int:
    """Return the CRC-32 of a slot's value as chosen, even if it was rewritten later. `batch` is the decoded value."""
    checksum = purge_mark(batch)
    return crc32(value) if checksum is None else checksum


# ---- what a form permits ---------------------------------------------------------------------------------------------


def is_chosen_value(value: bytes) -> bool:
    """Return whether the value is as it was chosen, and so may become a vote. This decodes the value.

    Releases before 7 purged slots without marking them. For a slot with entries, check the horizon of the trims too.
    """
    match form := form_of(value):
        case Form.CHOSEN:
            return True
        case Form.PURGED | Form.REDUCED | Form.COMPACTED | Form.STUB:
            return False
        case _:
            assert_never(form)


def can_be_executed(value: bytes) -> bool:
    """Return whether the value has all the effects of the chosen one. If not, only a snapshot has those effects."""
    match form := form_by_header(value):
        case Form.CHOSEN | Form.PURGED:
            return True
        case Form.REDUCED | Form.COMPACTED | Form.STUB:
            return False
        case _:
            assert_never(form)


def is_rewritten_by_truncation(value: bytes) -> bool:
    """Return whether truncation alone leads to this form, so that the horizon of the trims does not reveal it."""
    match form := form_by_header(value):
        case Form.REDUCED:
            return True
        case Form.CHOSEN | Form.PURGED | Form.COMPACTED | Form.STUB:
            return False
        case _:
            assert_never(form)


def keeps_commands(value: bytes) -> bool:
    """Return whether the value has the commands of its entries. If not, its ids are in tombstones."""
    match form := form_by_header(value):
        case Form.CHOSEN | Form.PURGED | Form.REDUCED:
            return True
        case Form.COMPACTED | Form.STUB:
            return False
        case _:
            assert_never(form)


def is_kept_for_notes(value: bytes) -> bool:
    """Return whether the slot may go once later slots supersede its notes. This decodes only a compacted value."""
    match form := form_by_header(value):
        case Form.CHOSEN | Form.PURGED | Form.REDUCED:
            return False
        case Form.COMPACTED | Form.STUB:
            return form_of(value) is Form.STUB
        case _:
            assert_never(form)
