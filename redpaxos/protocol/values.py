"""The values of the log: what clients propose, what a slot carries, and the entries that result."""

from collections.abc import Iterable, Iterator, Sequence
from hashlib import blake2b, sha256
from itertools import chain
from operator import attrgetter
from typing import TYPE_CHECKING, Annotated

from msgspec import Meta, Struct

from redpaxos.protocol.ballot import Ballot, NodeName, Revision, Slot

SLOW_VALUE_BYTES = 4096
"""Executing a larger slot value takes so long that no other node should have to wait for it."""

MAX_OPERATION_COUNT = 8192
"""The maximum number of operations that one `Operations` may hold."""

MAX_VALUE_COUNT = 1000
"""The maximum number of values that one `Append` may hold."""

MAX_ERASED_COUNT = 10_000
"""The maximum number of revisions that one `Erase` may hold."""

ERASED = b"<erased>"
"""The placeholder for an erased value. It is not JSON, so no reader can mistake it for a value."""

ERASED_IN_OUTCOME = b'\r{"redpaxos:erased":true}\t'
"""Stands for ERASED in the outcome of a retry.

The surrounding whitespace distinguishes it from a user's value: no encoder writes it, and parsing a request drops it.
"""

PACKED_LABELS = b"\xc1p", b"\xc1r"
"""How a packed value begins (slots/packs.py), and one in reduced form. MessagePack never uses the first byte."""

_LISTED_COUNT = 10


class Command(Struct, frozen=True, array_like=True, tag=1, gc=False):
    """A client's entry for the log.

    `value` is JSON text as the client wrote it. A command with an id is executed once.
    """

    id: str
    value: bytes

    @property
    def values(self) -> tuple[bytes, ...]:
        """Return the value as a tuple, like `Append.values`."""
        return (self.value,)


class Part(Struct, frozen=True, array_like=True, gc=False):
    """Assigns the next `count` values of an append to a stream. Since release 8."""

    stream: str
    count: Slot
    # The version that the stream's last entry must have; 0 if the stream must never have had one.
    if_version: Slot | None = None
    # Only a restore sets this: the version of the first value, unless the stream has passed that version.
    version: Slot = 0


class Append(Struct, frozen=True, array_like=True, tag=13, gc=False):
    """Values that become consecutive entries if the conditions hold. Otherwise none is appended. Since release 7.

    Only the first entry gets the id. Replicas check the conditions when they execute the append
    (replica/execution/appender.py).
    """

    id: str
    values: Annotated[tuple[bytes, ...], Meta(min_length=1, max_length=MAX_VALUE_COUNT)]
    # Whether the values were proposed as a list, even of one. Several values always are.
    is_batch: bool = False
    # The revision that the log's last entry must have; 0 if the log must never have had one.
    if_last_revision: Revision | None = None
    # An id that must be in the log already.
    after: str = ""
    # The streams of the values, in order; empty if they have none. No stream occurs twice.
    # This field and the next exist since release 8.
    parts: Annotated[tuple[Part, ...], Meta(max_length=MAX_VALUE_COUNT)] = ()
    # Only a restore sets this: the time of the entries in place of the batch's time, or 0 if they have none.
    time: Slot | None = None
    # Only the append of a delayed value has this: the time for which it was proposed. Since release 16.
    due: Slot = 0

    @property
    def count(self) -> int:
        """Return the `count` field for the first entry: the number of values, or 0 for a single, unbatched value."""
        return len(self.values) if self.is_batch or len(self.values) > 1 else 0

    @property
    def is_conditional(self) -> bool:
        """Return whether a replica may reject the append."""
        if self.if_last_revision is not None or self.after:
            return True
        return any(part.if_version is not None for part in self.parts)

    @property
    def is_restored(self) -> bool:
        """Return whether the append sets the time or the versions of its entries, as only a restore may."""
        return self.time is not None or any(part.version for part in self.parts)


LogCommand = Command | Append
"""An action that adds entries to the log."""


class OpenSession(Struct, frozen=True, array_like=True, tag=2, gc=False):
    """Opens a client session, which expires after `expiry_milliseconds` without a message to the leader.

    The response carries `nonce`, so that the client can match it to its request.
    """

    client: NodeName
    nonce: Slot
    expiry_milliseconds: Slot


class Operations(Struct, frozen=True, array_like=True, tag=3, gc=False):
    """Consecutive operations of a session on one state machine, numbered starting at `number`.

    Each operation is executed once.

    The client has the results of all operations below `first_unanswered`. An empty `machine` only keeps the session
    alive. If no node has the machine, the result is empty.
    """

    session: Slot
    number: Slot
    first_unanswered: Slot
    machine: NodeName
    bodies: Annotated[tuple[bytes, ...], Meta(max_length=MAX_OPERATION_COUNT)]

    @property
    def end_number(self) -> int:
        """Return the number after the last operation."""
        return self.number + len(self.bodies)

    def part(self, begin: int, end: int) -> Operations:
        """Return the operations from index `begin` up to, not including, `end`."""
        return Operations(
            self.session, self.number + begin, self.first_unanswered, self.machine, self.bodies[begin:end]
        )


class CloseSession(Struct, frozen=True, array_like=True, tag=4, gc=False):
    """Closes a session at its client's request."""

    session: Slot


class DigestRequest(Struct, frozen=True, array_like=True, tag=5, gc=False):
    """Asks each replica to send the leader a digest of its state after this slot."""


class MajorityDigest(Struct, frozen=True, array_like=True, tag=6, gc=False):
    """The digest that most replicas had after `slot`. A replica that had a different digest stops."""

    slot: Slot
    digest: Slot


class ExpireSession(Struct, frozen=True, array_like=True, tag=7, gc=False):
    """Expires a session from which the leader has received nothing for too long.

    `ends_at` is the session's expiry time as known to the leader. Nothing happens if an operation of the session has
    been executed in the meantime, or if the action comes from a deposed leader and follows a batch of a newer leader.
    """

    session: Slot
    ends_at: Slot


class Upgrade(Struct, frozen=True, array_like=True, tag=8, gc=False):
    """Finalizes the upgrade to this release, unless the cluster already runs that release or a later one.

    All later actions behave as in that release.
    """

    release: Slot
    # The default quota in a log's first `Upgrade`; otherwise 0. Since release 5.
    quota_bytes: Slot = 0


class Trim(Struct, frozen=True, array_like=True, tag=9, gc=False):
    """Trims the log: after this slot, entries below `first_revision` have no values.

    The ids of entries below `first_id_revision` may be used again.

    The action does nothing if the log has not reached `first_revision`. With `is_beginning`, it takes effect only if
    the log has never had an entry.
    """

    first_revision: Revision
    first_id_revision: Revision
    is_beginning: bool = False
    # Only in a purged slot: the CRC-32 of the value that was chosen.
    chosen_checksum: Slot | None = None


class Tick(Struct, frozen=True, array_like=True, tag=10, gc=False):
    """Starts the TTLs of writes up to this revision of the key-value store, and deletes expired keys.

    Nothing happens if the action comes from a deposed leader and follows a batch of a newer leader.
    """

    revision: Revision


class ClassChange(Struct, frozen=True, array_like=True, tag=11, gc=False):
    """The state changes and the result of one call of a replicated class (redpaxos/classes/changes.py).

    `call` is the client's operation. If the change converts the class's old state, `call` has no session and no body.
    """

    call: Operations
    content: bytes
    # The leader had executed every slot below when it made the change. An old call from here on makes the change stale.
    seen_end: Slot = 0


class Compact(Struct, frozen=True, array_like=True, tag=12, gc=False):
    """Releases the storage that deleted state still occupies, without changing any key (execution/compaction.py).

    The key-value store forgets its changes below `first_revision`. `peak_bytes` becomes the peak size against which the
    next compaction is measured. As with a Tick, nothing happens if the action comes from a deposed leader and follows a
    batch of a newer leader.
    """

    first_revision: Revision
    peak_bytes: Slot


class Erase(Struct, frozen=True, array_like=True, tag=14, gc=False):
    """Erases the values of these earlier entries (replica/execution/erasures.py). Since release 10."""

    revisions: tuple[Revision, ...]
    # Whether this completes the erasure of a whole stream, whose delayed values may be in earlier backups.
    ends_stream: bool = False


def describe_revisions(revisions: tuple[int, ...]) -> str:
    """Return a short text for the revisions of an erasure."""
    if len(revisions) > _LISTED_COUNT:
        return f"{len(revisions)} revisions between {min(revisions)} and {max(revisions)}"
    noun = "revision" if len(revisions) == 1 else "revisions"
    return f"{noun} {', '.join(map(str, revisions))}" if revisions else "nothing"


Action = (
    Command
    | Append
    | OpenSession
    | Operations
    | CloseSession
    | DigestRequest
    | MajorityDigest
    | ExpireSession
    | Upgrade
    | Trim
    | Tick
    | ClassChange
    | Compact
    | Erase
)
"""One item of a batch."""


class Batch(Struct, frozen=True, array_like=True, gc=False):
    """The value of a slot: actions, and the ballot that first proposed them. A batch without actions is a NOOP.

    `timestamp` is the log's clock in milliseconds. The leader adds the time that elapses while it leads. Replicas use
    the highest timestamp so far. They ignore the timestamp of a deposed leader's batch that follows a batch of a newer
    leader.

    `time` is in Unix milliseconds (majority_clock.py), or 0 before release 8 and in a batch without commands. The
    batch's entries get this time, or the time of the previous entry if that is later. Nothing else depends on it.
    """

    ballot: Ballot
    actions: tuple[Action, ...]
    timestamp: Slot = 0
    time: Slot = 0


class Entry(Struct, frozen=True, array_like=True, gc=False):
    """One executed command. `revision` 1, 2, 3 … is its position in the log. An entry is the same on every node."""

    revision: Revision
    slot: Slot
    ballot: Ballot
    id: str
    value: bytes
    # On the first entry of a list of values, how many entries the list has; otherwise 0.
    count: Slot = 0
    # The time in Unix milliseconds, and the entry's stream with its position 1, 2, 3 … in it.
    time: Slot = 0
    stream: str = ""
    version: Slot = 0
    # As in Append. The entry's key is derived from it.
    due: Slot = 0


if TYPE_CHECKING:  # mypy fails on a NewType of a struct.

    class VisibleEntry(Entry, frozen=True):
        """An entry that a client may get: a result of `Erasures.hide()`, or a decree's, which cannot be erased."""
else:
    VisibleEntry = Entry


def key_of(time: int, revision: int, command_id: str, due: int) -> str:
    """Return the idempotency key of the entry with these fields. Users store keys, so their forms must never change.

    A restored cluster may append a delayed value again, at another time and revision. So the key of such an entry rests
    only on what the backup has. Its due time distinguishes it from a later use of the same id.
    """
    if due:
        return f"{due}-d{sha256(command_id.encode()).hexdigest()[:16]}"
    return f"{time}-{revision}"


def unpacked_size(value: bytes) -> int:
    """Return about how large a slot's value is without compression. Every limit on sizes must count this.

    Code on the fast path tests for PACKED_LABELS first, which spares this call.
    """
    # The four bytes after the label state that size.
    return max(len(value), int.from_bytes(value[2:6])) if value.startswith(PACKED_LABELS) else len(value)


def value_digest(value: bytes) -> int:
    """Return a digest that distinguishes this value from others in the slot.

    It is below 2**62, the limit of numbers in messages. It is never 0, which stands for no digest.
    """
    return (int.from_bytes(blake2b(value, digest_size=8).digest(), "big") >> 2) | 1


_HEADER_BYTES = 24
_BODY_BYTES = 4


def merge_operations[Other: Action](actions: Sequence[Operations | Other]) -> tuple[Operations | Other, ...]:
    """Return the same actions, with consecutive operations of a session merged."""
    return tuple(_merged(actions) if len(actions) > 1 else actions)


def _merged[Other: Action](actions: Iterable[Operations | Other]) -> Iterator[Operations | Other]:
    """Yield the actions in order, with each run of consecutive operations as one action."""
    row: list[Operations] = []
    # The number after the run's last operation, and the number of operations in the run.
    end_number = 0
    count = 0
    for action in actions:
        if not isinstance(action, Operations):
            yield from _merge(row)
            row = []
            yield action
            continue
        count += len(action.bodies)
        is_consecutive = row and action.number == end_number
        continues_row = is_consecutive and action.session == row[0].session and action.machine == row[0].machine
        if not continues_row or count > MAX_OPERATION_COUNT:
            yield from _merge(row)
            row = []
            count = len(action.bodies)
        row.append(action)
        end_number = action.number + len(action.bodies)
    yield from _merge(row)


def _merge(row: list[Operations]) -> Iterable[Operations]:
    """Merge consecutive operations into one. The last of them has the latest `first_unanswered`."""
    if len(row) < 2:
        return row
    first = row[0]
    last = row[-1]
    bodies = tuple(chain.from_iterable(map(attrgetter("bodies"), row)))
    return (Operations(first.session, first.number, last.first_unanswered, first.machine, bodies),)


def operations_size(operations: Operations) -> int:
    """Return roughly how many bytes the operations take in a batch."""
    return _HEADER_BYTES + _BODY_BYTES * len(operations.bodies) + sum(map(len, operations.bodies))


def split_operations(operations: Operations, limit_bytes: int) -> Sequence[Operations]:
    """Split the operations into pieces of at most `limit_bytes`. A larger operation gets its own piece."""
    if operations_size(operations) <= limit_bytes:
        return (operations,)
    pieces: list[Operations] = []
    begin = 0
    size = _HEADER_BYTES
    for index, body in enumerate(operations.bodies):
        size += _BODY_BYTES + len(body)
        if size > limit_bytes and index > begin:
            pieces.append(operations.part(begin, index))
            begin = index
            size = _HEADER_BYTES + _BODY_BYTES + len(body)
    return [*pieces, operations.part(begin, len(operations.bodies))]
