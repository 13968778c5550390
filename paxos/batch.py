"""Encode commands as the value of a slot, and decode them."""

from typing import assert_never

import msgspec

from redpaxos.paxos.ballot import Ballot
from redpaxos.paxos.errors import InvariantViolation
from redpaxos.paxos.messages.log import ChosenSlot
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
    Upgrade,
    operations_size,
)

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
        case CloseSession() | DigestRequest() | MajorityDigest() | ExpireSession() | Upgrade():
            return 16
        case _:
            assert_never(action)


def decode_batch(value: bytes) -> Batch:
    """Decode a chosen value. Raise InvariantViolation if it is no batch: a proposer has a bug, and no replica may skip the slot."""
    try:
        return _decoder.decode(value)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise InvariantViolation(f"a chosen value of {len(value)} bytes is not a batch: {error}") from error


def entries_of(learned: Learned, store_reader: StoreReader) -> tuple[Entry, ...]:
    """Return the entries that executing the slot produced. A command that repeated an earlier id produced none."""
    batch = decode_batch(learned.value)
    numbered = zip(_commands(batch), _revisions(learned, batch, store_reader), strict=True)
    return tuple(Entry(revision, learned.slot, batch.ballot, command.id, command.value) for command, revision in numbered if revision)


def chosen_slot(learned: Learned, store_reader: StoreReader) -> ChosenSlot:
    """Return a learned slot for clients, with the revisions of its commands. It has only actions that clients of every release know."""
    batch = decode_batch(learned.value)
    actions = tuple(action for action in batch.actions if not isinstance(action, Upgrade))
    return ChosenSlot(learned.ballot, encode_batch(batch.ballot, actions, batch.timestamp), tuple(_revisions(learned, batch, store_reader)))


def _commands(batch: Batch) -> list[Command]:
    return [action for action in batch.actions if isinstance(action, Command)]


def _revisions(learned: Learned, batch: Batch, store_reader: StoreReader) -> list[int]:
    """Return the revision of each command in the slot, or 0 where the command produced no entry."""
    commands = _commands(batch)
    revisions: list[int] = []
    revision = learned.first_revision
    for command in commands:
        is_new = len(commands) == learned.command_count or not command.id or store_reader.revision_of(learned.group, command.id) == revision
        revisions.append(revision if is_new else 0)
        revision += is_new
    return revisions


def entry_at(group: str, revision: int, store_reader: StoreReader) -> Entry | None:
    """Return the entry with this revision, or None if this node has not executed it."""
    learned = store_reader.learned_at_revision(group, revision)
    entries = entries_of(learned, store_reader) if learned is not None else ()
    return next((entry for entry in entries if entry.revision == revision), None)
