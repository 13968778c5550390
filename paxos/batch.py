"""Encode commands as the value of a slot, decode them, and divide them into pages."""

import re
from collections.abc import Callable, Iterable, Iterator
from typing import TypeVar, assert_never

import msgspec

from redpaxos.paxos.ballot import Ballot
from redpaxos.paxos.errors import InvariantViolation
from redpaxos.paxos.messages.log import ChosenSlot, Numbering
from redpaxos.paxos.storage.reader import StoreReader
from redpaxos.paxos.storage.records import Learned
from redpaxos.paxos.values import (
    Action,
    Batch,
    CloseSession,
    Command,
    DigestRequest,
    Entry,
    ExpireSession,
    MajorityDigest,
    OpenSession,
    Operations,
    Tick,
    Trim,
    Upgrade,
    operations_size,
    value_digest,
)

T = TypeVar("T")

_TRIMMED = re.compile(rb'\{"trimmed":"[0-9a-f]{16}"\}')
_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(Batch)


def encode_batch(ballot: Ballot, actions: tuple[Action, ...], timestamp: int = 0) -> bytes:
    """Return the slot value that carries these actions. Without actions it is a NOOP."""
    return _encoder.encode(Batch(ballot, actions, timestamp))


def action_size(action: Action) -> int:
    """Return roughly how many bytes the action takes in a batch."""
    match action:
        case Operations():
            return operations_size(action)
        case Command():
            return len(action.value) + len(action.id) + 8
        case OpenSession():
            return 64
        case CloseSession() | DigestRequest() | MajorityDigest() | ExpireSession() | Upgrade() | Trim() | Tick():
            return 16
        case _:
            assert_never(action)


def in_pages(things: Iterable[T], size_of: Callable[[T], int], limit_bytes: int) -> Iterator[tuple[T, ...]]:
    """Yield the things in order, as many at a time as fit the limit. A larger thing is a page of its own."""
    page: list[T] = []
    size = 0
    for thing in things:
        size += (own := size_of(thing))
        if page and size > limit_bytes:
            yield tuple(page)
            page, size = [], own
        page.append(thing)
    if page:
        yield tuple(page)


def decode_batch(value: bytes) -> Batch:
    """Decode a chosen value. Raise InvariantViolation if it is no batch: a proposer has a bug, and no replica may skip the slot."""
    try:
        return _decoder.decode(value)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise InvariantViolation(f"a chosen value of {len(value)} bytes is not a batch: {error}") from error


def entries_of(learned: Learned, store_reader: StoreReader) -> tuple[Entry, ...]:
    """Return the entries that executing the slot produced. A command that repeated an earlier id produced none."""
    batch = decode_batch(learned.value)
    return numbered_entries(learned.slot, batch, _revisions(learned, batch, store_reader))


def entries_from(group: str, revision: int, limit_bytes: int, store_reader: StoreReader) -> tuple[Entry, ...]:
    """Return the entries from this revision on, as far as one page of slots has them."""
    at = store_reader.learned_at_revision(group, revision)
    slots = store_reader.learned(group, at.slot, limit_bytes) if at is not None else []
    return tuple(
        entry
        for slot in slots
        if slot.command_count
        for entry in entries_of(slot, store_reader)
        if entry.revision >= revision
    )


def numbered_entries(slot: int, batch: Batch, revisions: Iterable[int]) -> tuple[Entry, ...]:
    """Return the entries of the batch's commands that have a revision."""
    numbered = zip(_commands(batch), revisions, strict=False)
    return tuple(
        Entry(revision, slot, batch.ballot, command.id, command.value) for command, revision in numbered if revision
    )


def chosen_slot(learned: Learned, store_reader: StoreReader) -> ChosenSlot:
    """Return a learned slot for clients, with the revisions of its commands. It has only actions that clients of every release know."""
    batch = decode_batch(learned.value)
    actions = tuple(action for action in batch.actions if not isinstance(action, Upgrade | Trim | Tick))
    return ChosenSlot(
        learned.ballot,
        encode_batch(batch.ballot, actions, batch.timestamp),
        tuple(_revisions(learned, batch, store_reader)),
    )


def _commands(batch: Batch) -> list[Command]:
    return [action for action in batch.actions if isinstance(action, Command)]


def _revisions(learned: Learned, batch: Batch, store_reader: StoreReader) -> list[int]:
    """Return the revision of each command in the slot, or 0 where the command produced no entry.

    This counts from the end. So ids that have expired, which the store may have lost, confuse only the revisions of other such entries.
    """
    commands = _commands(batch)
    revision = learned.first_revision + learned.command_count - 1
    if len(commands) == learned.command_count:
        return list(range(learned.first_revision, revision + 1))
    backwards = list(enumerate(commands))[::-1]
    first_places = {command.id: place for place, command in backwards}
    revisions = [0] * len(commands)
    for place, command in backwards:
        is_new = not command.id or (
            place == first_places[command.id] and store_reader.revision_of(learned.group, command.id) == revision
        )
        if is_new and revision >= learned.first_revision:
            revisions[place], revision = revision, revision - 1
    return revisions


def numbering_of(learned: Learned, first_revision: int, store_reader: StoreReader) -> Numbering:
    """Return the revisions of a slot in a log that is trimmed below `first_revision`."""
    revisions = tuple(_revisions(learned, decode_batch(learned.value), store_reader)) if learned.command_count else ()
    return Numbering(
        learned.first_revision,
        learned.command_count,
        revisions,
        bool(revisions) and learned.first_revision < first_revision,
    )


def trimmed_value(value: bytes) -> bytes:
    """Return the JSON that stands for a trimmed value: its digest, by which a repeated proposal is told from another one."""
    return value if _TRIMMED.fullmatch(value) else b'{"trimmed":"%016x"}' % value_digest(value)


def without_values(learned: Learned, first_revision: int, store_reader: StoreReader) -> bytes:
    """Return a slot's value with digests in place of the entries below `first_revision`, and a Trim that hides them from readers."""
    batch = decode_batch(learned.value)
    revisions = iter(_revisions(learned, batch, store_reader))
    actions = [
        Command(action.id, trimmed_value(action.value))
        if isinstance(action, Command) and next(revisions) < first_revision
        else action
        for action in batch.actions
        if not isinstance(action, Trim)
    ]
    return encode_batch(
        batch.ballot,
        (*actions, Trim(min(first_revision, learned.first_revision + learned.command_count), 1)),
        batch.timestamp,
    )


def entry_at(group: str, revision: int, store_reader: StoreReader) -> Entry | None:
    """Return the entry with this revision, or None if this node has not executed it."""
    learned = store_reader.learned_at_revision(group, revision)
    entries = entries_of(learned, store_reader) if learned is not None else ()
    return next((entry for entry in entries if entry.revision == revision), None)
