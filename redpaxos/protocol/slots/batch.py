"""Encode commands as the value of a slot, decode them, and divide them into pages.

The ballot that an entry reports is part of the value: it is the ballot of the first proposal. Learners may see their
quorums at different ballots, but an entry must be identical on every node.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import assert_never

import msgspec
from msgspec.structs import replace

from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.errors import InvariantViolation
from redpaxos.protocol.slots.packs import is_packed, packs_of, skeleton_of
from redpaxos.protocol.slots.tombstones import expand
from redpaxos.protocol.store.damage import DamagedValueError
from redpaxos.protocol.values import (
    PACKED_LABELS,
    Action,
    Append,
    Batch,
    ClassChange,
    CloseSession,
    Command,
    Compact,
    DigestRequest,
    Erase,
    ExpireSession,
    LogCommand,
    MajorityDigest,
    OpenSession,
    Operations,
    Tick,
    Trim,
    Upgrade,
    operations_size,
)

# The overhead counted for each value of an append. It bounds the number of entries in a slot of tiny values.
_VALUE_BYTES = 48
_COMMAND_BYTES = 8
_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[Batch | bytes] = msgspec.msgpack.Decoder(Batch | bytes)


def encode_batch(ballot: Ballot, actions: tuple[Action, ...], timestamp: int = 0, time: int = 0) -> bytes:
    """Return the slot value that carries these actions. Without actions it is a NOOP."""
    return _encoder.encode(Batch(ballot, actions, timestamp, time))


def action_size(action: Action) -> int:
    """Return the approximate size of the action in a batch. The constants estimate its encoding overhead."""
    if isinstance(action, Command):
        return len(action.value) + len(action.id) + _COMMAND_BYTES
    match action:
        case Append():
            values = action.values
            size = sum(map(len, values)) + _VALUE_BYTES * len(values) + len(action.id) + len(action.after)
            for part in action.parts:
                size += len(part.stream) * part.count  # Each entry in a page repeats the name.
            return size
        case Operations():
            return operations_size(action)
        case ClassChange():
            return operations_size(action.call) + len(action.content)
        case OpenSession():
            return 64
        case CloseSession() | DigestRequest() | MajorityDigest() | ExpireSession() | Upgrade() | Trim() | Tick():
            return 16
        case Erase():
            return 8 * len(action.revisions)
        case Compact():
            return 24
        case _:
            assert_never(action)


def action_sizes(actions: Iterable[Action]) -> list[int]:
    """Return the action_size() of each action, without a function call for a command with one value."""
    sizes = []
    for each in actions:
        if type(each) is Command:
            sizes.append(len(each.value) + len(each.id) + _COMMAND_BYTES)
        elif type(each) is Append and len(each.values) == 1 == len(each.parts):
            text_bytes = len(each.id) + len(each.after) + len(each.parts[0].stream)
            sizes.append(len(each.values[0]) + _VALUE_BYTES + text_bytes)
        else:
            sizes.append(action_size(each))
    return sizes


def commands_in(batch: Batch) -> list[LogCommand]:
    """Return the actions of a batch that may add entries."""
    return [action for action in batch.actions if type(action) is Command or type(action) is Append]


def needs_own_slot(action: Action) -> bool:
    """Return whether the action is a conditional append without an id.

    Such an append needs its own slot, because only the slot's `command_count` shows whether the append succeeded.
    The condition of a restored append, which has a time, applies to its whole slot (replica/execution/restores.py).
    """
    return type(action) is Append and not action.id and action.is_conditional and action.time is None


def single_append_in(batch: Batch) -> Append | None:
    """Return the batch's append if it needs its own slot (see needs_own_slot()), or None."""
    for action in batch.actions:
        if isinstance(action, LogCommand):
            return action if isinstance(action, Append) and needs_own_slot(action) else None
    return None


def in_pages[T](items: Iterable[T], size_of: Callable[[T], int], limit_bytes: int) -> Iterator[tuple[T, ...]]:
    """Yield the items in order, in pages of at most `limit_bytes`. A larger item gets its own page."""
    page: list[T] = []
    size = 0
    for item in items:
        item_size = size_of(item)
        if page and size + item_size > limit_bytes:
            yield tuple(page)
            page = []
            size = 0
        size += item_size
        page.append(item)
    if page:
        yield tuple(page)


def decode_batch(value: bytes) -> Batch:
    """Decode a chosen value, which may have been purged, with the values of its commands.

    Raise InvariantViolation if it is not a batch: a proposer has a bug, and no replica may skip the slot.
    """
    try:
        return decode_stored(value, slot=0)
    except DamagedValueError as error:
        raise InvariantViolation(f"a chosen value of {len(value)} bytes has an invalid pack") from error


def decode_stored(value: bytes, slot: int) -> Batch:
    """Like decode_batch(), but raise DamagedValueError for an invalid pack, so that the store's row is repaired."""
    packs = packs_of(value, slot)
    batch = decode_skeleton(value)
    return replace(batch, actions=tuple(packs.actions(batch.actions))) if packs else batch


def has_damaged_pack(value: bytes) -> bool:
    """Return whether a stored value is packed, and cannot be unpacked."""
    try:
        if is_packed(value):
            decode_batch(value)
    except InvariantViolation:
        return True
    return False


def decode_skeleton(value: bytes) -> Batch:
    """Like decode_batch(), but decompress nothing. If the slot is packed, references stand for its values."""
    try:
        decoded = _decoder.decode(skeleton_of(value) if value.startswith(PACKED_LABELS) else value)
        return expand(decoded) if isinstance(decoded, bytes) else decoded
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise InvariantViolation(f"a chosen value of {len(value)} bytes is not a batch: {error}") from error
