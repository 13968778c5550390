"""The values of delayed proposals, which wait in hidden keys until they are due. Since release 15.

Each id has a *ticket*, and a key in the *queue*, which sorts by due time and then by arrival, and holds the value. An
index lists the ids of each stream, and one more key holds the totals. So snapshots, backups, digests and wipes need no
code for delays. Stores and backups hold these keys and structs, so their layout must not change.

Only *steps* change these keys, and only the leader proposes steps (replica/requests/delays.py). A step reads neither a
clock nor the log's ids, because a replay would see later ones.
"""

import json
from collections.abc import Iterable, Iterator
from enum import IntEnum
from typing import assert_never

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from redpaxos.machines.kv.hidden import DELAY_PREFIX
from redpaxos.machines.kv.items import counted_bytes
from redpaxos.machines.kv.store import KeyValue
from redpaxos.protocol.headers import bare
from redpaxos.protocol.messages.keys import Restore, decode_command, encode
from redpaxos.protocol.releases import DELAYED_ID_RELEASE
from redpaxos.protocol.values import value_digest

QUEUE = DELAY_PREFIX + "queue/"
TICKETS = DELAY_PREFIX + "id/"
_TICKETS_END = DELAY_PREFIX + "id0"
_TOTALS = DELAY_PREFIX + "totals"
# The key of the queue has 12 hexadecimal digits of the due time, 16 of the arrival, and the id.
_DUE_END = len(QUEUE) + 12
_ID_START = _DUE_END + 16
# A cancelled id stays in use for this long after it would have been due.
_CANCELLED_MILLISECONDS = 24 * 60 * 60 * 1000
# A larger value is compared by its bytes. A slot may cancel hundreds, and parsing them would delay the heartbeats.
_PARSED_BYTES = 4096


class Status(IntEnum):
    """The state of an id. A released value will be appended, and can no longer be cancelled."""

    ABSENT = 0
    WAITING = 1
    RELEASED = 2
    CANCELLED = 3


class Ticket(Struct, frozen=True, array_like=True, gc=False):
    """The state of an id, and its place in the queue."""

    status: Status
    # For a cancelled id, this is when it is forgotten.
    due: int = 0
    arrival: int = 0
    # The time that was asked for, if it is not `due`. This field and the next exist since release 16.
    at: int = 0
    # For a cancelled id, the digest of its value and stream.
    digest: int = 0

    @property
    def requested_due(self) -> int:
        """The time for which a waiting value was proposed, even if that had passed. It is part of the entry's key."""
        return self.at or self.due

    def is_cancellation_of(self, held: Held, at: int) -> bool:
        """Return whether the cancelled value had this content and time. Of release 15, only the time is known."""
        if not self.digest:
            return at + _CANCELLED_MILLISECONDS == self.due
        return at == self.at and held.digest() == self.digest

    def encoded(self) -> bytes:
        """Return the stored form, which omits the later fields unless it needs them."""
        return encode(self if self.at else (self.status, self.due, self.arrival))

    def queue_key(self, command_id: str) -> str:
        """Return the key that holds the value."""
        return f"{QUEUE}{self.due:012x}{self.arrival:016x}{command_id}"


class Held(Struct, frozen=True, array_like=True, gc=False):
    """A value in the queue, with its headers. A cancelled one is empty."""

    stream: str = ""
    value: bytes = b""

    def digest(self) -> int:
        """Return a digest that is the same for a retry."""
        value = bare(self.value)
        return value_digest(ascii(self.stream).encode() + (value if len(value) > _PARSED_BYTES else _canonical(value)))


class Totals(Struct, array_like=True, gc=False):
    """The number of values that wait, and the counted size of their keys and of the cancelled ids."""

    count: int = 0
    size_bytes: int = 0
    arrival_count: int = 0


class Hold(Struct, frozen=True, array_like=True, tag=1, gc=False):
    """Stores a value, unless its id has a ticket or the limit is reached."""

    id: str
    due: int
    held: Held
    # As in Ticket.
    at: int = 0


class Cancel(Struct, frozen=True, array_like=True, tag=2, gc=False):
    """Deletes a value, unless it is released."""

    id: str
    now: int


class Advance(Struct, frozen=True, array_like=True, tag=3):
    """Releases values that are due, and forgets ids that are in the log or were cancelled long ago."""

    released: list[str] = []
    forgotten: list[str] = []


Step = Hold | Cancel | Advance
decode_held = msgspec.msgpack.Decoder(Held).decode
_decode_step = msgspec.msgpack.Decoder(Step).decode
decode_ticket = msgspec.msgpack.Decoder(Ticket).decode
_decode_totals = msgspec.msgpack.Decoder(Totals).decode
_ABSENT = Ticket(Status.ABSENT)


def _canonical(value: bytes) -> bytes:
    """Return a text that is equal for the values that is_same_json() finds equal. Stored digests depend on its form."""
    try:
        return ascii(
            json.loads(value, parse_int=str.encode, parse_float=str.encode, object_hook=_sorted_items)
        ).encode()
    except ValueError, RecursionError:
        return ascii(value).encode()


def _sorted_items(members: dict[str, object]) -> tuple[tuple[str, object], ...]:
    return tuple(sorted(members.items()))


def due_and_id(queue_key: str) -> tuple[int, str]:
    """Return the due time and the id in a key of the queue."""
    return int(queue_key[len(QUEUE) : _DUE_END], 16), queue_key[_ID_START:]


def index_of(stream: str) -> str:
    """Return the prefix of the keys that end with the ids of a stream's values."""
    return f"{DELAY_PREFIX}stream/{len(stream)}/{stream}/"


def names_delay_key(body: bytes) -> bool:
    """Return whether a client's command might change these keys, which only a restore may."""
    command = decode_command(body)
    return command is not None and not isinstance(command, Restore) and _has_delay_key(command)


def _has_delay_key(field: object) -> bool:
    parts = msgspec.structs.astuple(field) if isinstance(field, Struct) else field
    if isinstance(parts, tuple):
        return any(map(_has_delay_key, parts))
    return isinstance(field, str) and field.startswith(DELAY_PREFIX)


class Delays:
    """A view of the hidden keys of one replica. During a restore, they may be incomplete."""

    def __init__(self, store: KeyValue) -> None:
        self._store = store
        # The ids that are in the log and still have a value here. This is not replicated, and may be incomplete.
        self.taken: dict[str, None] = {}
        # The ids that have tickets, as of these stored totals. A set is several times faster than the store's keys.
        self._ids: set[str] = set()
        self._totals_of_ids = b""

    @property
    def totals(self) -> Totals:
        """How much is stored."""
        value = self._store.value_of(_TOTALS)
        return _decode_totals(value) if value else Totals()

    @property
    def limit_bytes(self) -> int:
        """Half of the record limit, so that consumers keep the rest; 0 without a quota."""
        return self._store.quota.record_limit_bytes // 2

    @property
    def is_full(self) -> bool:
        """Whether new values are refused."""
        return 0 < self.limit_bytes <= self.totals.size_bytes

    def ticket(self, command_id: str) -> Ticket:
        """Return the state of an id."""
        value = self._store.value_of(TICKETS + command_id)
        return decode_ticket(value) if value else _ABSENT

    def tickets_of(self, ids: list[str]) -> dict[str, Ticket]:
        """Return the tickets that any of these ids have, or none during a restore. Every proposal passes this."""
        if self._store.is_restoring:  # A backup may have an entry together with its ticket.
            return {}
        self._refresh_ids()
        return {each: self.ticket(each) for each in self._ids.intersection(ids)}

    def _refresh_ids(self) -> None:
        """Read the ids again if a snapshot or a backup has brought other keys than the steps have written."""
        totals = self._store.value_of(_TOTALS)
        if totals != self._totals_of_ids:
            self._ids = set(self.ids_from(""))
            self._totals_of_ids = totals

    def held(self, command_id: str, ticket: Ticket) -> Held:
        """Return the value of an id that has this ticket."""
        return decode_held(self._store.value_of(ticket.queue_key(command_id)))

    def size_of(self, command_id: str, ticket: Ticket) -> int:
        """Return the size of that value, without decoding it."""
        return len(self._store.value_of(ticket.queue_key(command_id)))

    def due(self, now: int) -> Iterator[tuple[int, str]]:
        """Return the due times and the ids of all that is due, in order."""
        return map(due_and_id, self._store.keys_between(QUEUE, f"{QUEUE}{now + 1:012x}"))

    def ids_from(self, first: str) -> Iterator[str]:
        """Return the ids that have tickets, in the order of their text, beginning with this one."""
        keys = self._store.keys_between(TICKETS + first, _TICKETS_END)
        return (key.removeprefix(TICKETS) for key in keys)

    def note_entries(self, ids: Iterable[str]) -> None:
        """Note ids that are in the log."""
        if self._store.value_of(_TOTALS):
            holding = (Status.WAITING, Status.RELEASED)
            self.taken.update((each, None) for each in ids if self.ticket(each).status in holding)

    def execute(self, body: bytes, release: int) -> None:
        """Execute a step under the rules of a release. It has no effect during a restore."""
        if self._store.is_restoring:
            return
        self._refresh_ids()
        totals = self.totals
        keeps_request = release >= DELAYED_ID_RELEASE
        match step := _decode_step(body):
            case Hold():
                if self.ticket(step.id).status is Status.ABSENT and not self.is_full:
                    ticket = Ticket(Status.WAITING, step.due, totals.arrival_count, step.at if keeps_request else 0)
                    self._add(step.id, ticket, step.held, totals)
            case Cancel():
                self._cancel(step, totals, keeps_request=keeps_request)
            case Advance():
                for command_id in step.released:
                    self._release(command_id)
                for command_id in step.forgotten:
                    self._forget(command_id, totals)
            case _:
                assert_never(step)
        # An empty queue leaves no key behind.
        self._store.write(_TOTALS, encode(totals) if totals.size_bytes else None)
        self._totals_of_ids = self._store.value_of(_TOTALS)

    def _cancel(self, step: Cancel, totals: Totals, *, keeps_request: bool) -> None:
        ticket = self.ticket(step.id)
        if ticket.status is Status.WAITING:
            request = (ticket.requested_due, self.held(step.id, ticket).digest()) if keeps_request else (0, 0)
            self._forget(step.id, totals)
            forgotten_at = max(ticket.due, step.now) + _CANCELLED_MILLISECONDS
            self._add(step.id, Ticket(Status.CANCELLED, forgotten_at, 0, *request), Held(), totals)

    def _release(self, command_id: str) -> None:
        ticket = self.ticket(command_id)
        if ticket.status is Status.WAITING:
            self._store.write(TICKETS + command_id, replace(ticket, status=Status.RELEASED).encoded())

    def _add(self, command_id: str, ticket: Ticket, held: Held, totals: Totals) -> None:
        totals.count += bool(held.value)
        totals.arrival_count += 1
        self._ids.add(command_id)
        for key, value in _keys_of(command_id, ticket, held).items():
            self._store.write(key, value)
            totals.size_bytes += counted_bytes(key, value)

    def _forget(self, command_id: str, totals: Totals) -> None:
        self.taken.pop(command_id, None)
        self._ids.discard(command_id)
        ticket = self.ticket(command_id)
        if ticket.status is Status.ABSENT:
            return
        held = self.held(command_id, ticket)
        totals.count -= bool(held.value)
        for key, value in _keys_of(command_id, ticket, held).items():
            self._store.write(key, None)
            totals.size_bytes -= counted_bytes(key, value)


def _keys_of(command_id: str, ticket: Ticket, held: Held) -> dict[str, bytes]:
    keys = {TICKETS + command_id: ticket.encoded(), ticket.queue_key(command_id): encode(held)}
    if held.stream:
        keys[index_of(held.stream) + command_id] = b""
    return keys
