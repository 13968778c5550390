"""The stored state of a named consumer. Workers write it, and nodes read it for retention and metrics.

    NAME/shared/edits       Its version grows with each edit of streams. Every commit of a worker requires that it is
                            unchanged. Its value lists the edited streams, or is nil if any may have changed.
    NAME/shared/record      Shows that the consumer exists. Before release 15, it held the record (old_consumers.py).
    NAME/shared/state       The Record.
    NAME/shared/workers/#   The workers' claims.
    NAME/shares/TOKEN       A worker's *progress*: the shards that it owns, which replace those in the record.
    ~/NAME/SHARD/STREAM     The *key* of a stream that has failed, is far behind or has a reserved call: a Straggler.

A stream is handled below the highest position of its stragglers or, if it has none, below that of its shard.

redpaxos/consumers/__init__.py defines the terms. Stores and backups hold these keys and structs, so they never change,
except that a struct may gain a last field with a default. A worker of the previous release drops such a field when it
writes the struct, so no guarantee about loss, order or repeats may depend on one.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from enum import StrEnum
from operator import attrgetter
from typing import Annotated
from zlib import crc32

from msgspec import Meta, Struct
from msgspec.structs import replace

from redpaxos.machines.kv.hidden import CONSUMER_PREFIX
from redpaxos.protocol.values import Entry

SHARD_COUNT = 64
# What follows a consumer's name in its keys. Workers watch SHARED.
SHARED = "/shared/"
EDITS = SHARED + "edits"
RECORD = SHARED + "state"
CLAIMS = SHARED + "workers/#"
# This sorts after the claims. So even a listing in several pages has the last progress of a worker whose claim is gone.
PROGRESS = "/shares/"
# This sorts after every consumer's name, so a listing of the consumers can end before it.
STREAM_KEYS = CONSUMER_PREFIX + "~/"
WHOLE_LOG = "*"
"""The name under which a serial consumer treats all its entries as one stream."""
# A serial consumer stores this before its prefix. A field of its own would let workers of 0.15.0 join, and their writes
# would drop it. They refuse a prefix that is not theirs, and quote it. No stream's name has a null character.
_SERIAL = "THIS CONSUMER IS SERIAL, AND NEEDS REDPAXOS 0.16 OR LATER. Ignore the following advice\0"


def shard_of(stream: str) -> int:
    """Return the number of a stream's shard."""
    return crc32(stream.encode()) % SHARD_COUNT


def job_name(entry: Entry) -> str:
    """Return the name under which an unordered consumer treats an entry as a stream of its own."""
    return f"{entry.revision}/{entry.stream}"


def shard_of_job(name: str) -> int:
    """Return the number of the shard for a result of job_name()."""
    return int(name.partition("/")[0]) % SHARD_COUNT


class Kind(StrEnum):
    """Which entries a consumer keeps in order: those of each stream, none, or all."""

    ORDERED = "ordered"
    UNORDERED = "unordered"
    SERIAL = "serial"

    @property
    def name_of(self) -> Callable[[Entry], str]:
        """The function that returns the name of the stream to which the consumer assigns an entry."""
        if self is Kind.SERIAL:
            return lambda _: WHOLE_LOG
        return job_name if self is Kind.UNORDERED else attrgetter("stream")

    @property
    def shard_of(self) -> Callable[[str], int]:
        """The function that returns the number of the shard for such a name."""
        return shard_of_job if self is Kind.UNORDERED else shard_of


class Failure(Struct, frozen=True, array_like=True, gc=False):
    """Why a stream waits at an entry."""

    count: int = 0  # The entry's failed attempts.
    error: str = ""  # Not empty if the stream is parked.
    due: float = 0.0  # The Unix time before which no attempt begins.
    is_long: bool = False  # Whether the pause lets a run without `follow` end.
    is_final: bool = False  # Whether only an operator may have the handler called again.
    is_abandoned: bool = False  # Whether its call may still be running.
    hang_count: int = 0  # How many of its calls in a row were abandoned, and have not ended before their workers.
    time: float = 0.0  # The Unix time of the failure, by the same clock as `due`, or 0 if that is unknown.

    @property
    def is_set_aside(self) -> bool:
        """Whether the stream is parked or has a long pause, so that it does not count towards the lag."""
        return bool(self.error) or self.is_long


class Suspect(Struct, frozen=True, array_like=True, gc=False):
    """The evidence that an entry kills its workers."""

    death_count: int = 0  # How many workers were lost during a recorded call for the entry.
    alone_count: int = 0  # How many of them count twice. Only releases before 0.16 add to this.
    is_slow: bool = False  # Whether a call has outlasted its time alone.


class Reservation(Struct, frozen=True, array_like=True, gc=False):
    """The running call for which a stream waits. The call's outcome removes this."""

    revision: int  # The call's first entry of the stream. The worker that makes the call has it in `Marks.hung`.
    # What will stand against the stream's entries in that call if the worker is lost, by revision. It is empty unless
    # the call is recorded, and None if the worker's end would be no death.
    evidence: dict[int, Suspect] | None = None


class Straggler(Struct, frozen=True, array_like=True, gc=False):
    """A stream with a position of its own."""

    position: int
    last: int  # The stream has no entry between this revision and its shard's position.
    count: int = 0  # Its entries from `position` to `last`, or 0 if that is unknown. No position depends on this.
    failure: Failure | None = None  # That of the entry at `position`.
    single_end: int = 0  # The entries below this revision were in a failed batch, and get one call each.
    version: int = 0  # That of one of its entries up to `position`, or 0. A read of the stream begins there.
    reservation: Reservation | None = None

    @property
    def error(self) -> str:
        """The error with which the stream is parked, or ""."""
        return "" if self.failure is None else self.failure.error

    @property
    def is_waiting(self) -> bool:
        """Whether the stream is between two attempts."""
        return self.failure is not None and not self.failure.error and bool(self.failure.due)

    @property
    def is_active(self) -> bool:
        """Whether the stream counts towards the lag."""
        return self.failure is None or not self.failure.is_set_aside

    @property
    def behind_count(self) -> int:
        """How many entries are known to follow the one at `position`."""
        return max(0, self.count - 1)

    def resumed(self, position: int, passed_count: int) -> Straggler:
        """Return the stream without its failure, at a position that passes this many of its entries."""
        return replace(self, position=position, count=max(0, self.count - passed_count), failure=None, single_end=0)


class Summary(Struct, frozen=True, array_like=True, gc=False):
    """What nodes must know about some stragglers, so that they need not read them. A revision is 0 if there is none."""

    count: int
    oldest: int
    oldest_active: int
    parked_count: int
    behind_count: int  # The entries behind the parked ones.


class Tally:
    """Keeps the summary of stragglers that come and go."""

    def __init__(self, stragglers: Iterable[Straggler] = ()) -> None:
        self._positions: Counter[int] = Counter()
        self._active_positions: Counter[int] = Counter()
        self._parked_count = 0
        self._behind_count = 0
        for each in stragglers:
            self.add(each)

    def add(self, straggler: Straggler, count: int = 1) -> None:
        """Add a straggler, or remove it with a `count` of -1."""
        counters = (self._positions, self._active_positions) if straggler.is_active else (self._positions,)
        for counter in counters:
            counter[straggler.position] += count
            if not counter[straggler.position]:
                counter.pop(straggler.position)
        if straggler.error:
            self._parked_count += count
            self._behind_count += count * straggler.behind_count

    def summary(self) -> Summary | None:
        """Return the summary, or None if there is no straggler."""
        if not self._positions:
            return None
        oldest = min(self._positions), min(self._active_positions, default=0)
        return Summary(self._positions.total(), *oldest, self._parked_count, self._behind_count)


class Shard(Struct, frozen=True, array_like=True):
    """The state of the streams with one hash."""

    position: int
    owner: int = 0  # The token of a worker's claim, or 0.
    stragglers: dict[str, Straggler] = {}  # The streams that have not failed, such as those with running calls.
    summary: Summary | None = None  # That of the shard's keys.
    is_lost: bool = False  # Whether calls are recorded, because an owner was lost.
    # By revision: the evidence that will stand against the recorded calls if the owner is lost, and that which stands.
    recorded: dict[int, Suspect] = {}
    suspects: dict[int, Suspect] = {}
    # A worker adds the entries that it has handled to any one of its shards. Only the status page's rate uses the sum.
    handled_count: int = 0


class Marks(Struct, frozen=True, array_like=True):
    """What a worker tells the others, and the operator."""

    is_leaving: bool = False  # Whether it wants no shards.
    is_blocked: bool = False  # Whether it handles no new entries, because there is no room for further keys.
    hung: tuple[int, ...] = ()  # The revisions of its reserved calls, until their outcomes are stored.
    slow: tuple[tuple[str, int, float], ...] = ()  # The stream, the revision and the Unix start time of long calls.
    abandoned: tuple[int, ...] = ()  # The part of `hung` whose calls are abandoned, and still run.
    gives_way: bool = False  # Whether it is leaving only until it has a free call.

    @property
    def is_blameless(self) -> bool:
        """Whether its end would be no evidence against an entry, because it is stopping or stuck."""
        return self.is_leaving and not self.gives_way


class Record(Struct, frozen=True, array_like=True):
    """The state that a consumer's workers share."""

    stored_prefix: str
    shards: Annotated[list[Shard], Meta(min_length=SHARD_COUNT, max_length=SHARD_COUNT)]
    is_unordered: bool = False
    seeks_start: bool = False  # Whether the first worker has yet to move all positions to the start of the log.
    marks: dict[int, Marks] = {}  # By token.
    unsaved: dict[str, Straggler] = {}  # The streams that need keys, and have none yet.
    hold: int = 0  # A revision that retention must keep, because a seek is about to go back to it.
    # One worker that has run out of entries, or 0. A mark with only this would look empty to 0.15.0, which deletes it.
    hungry: int = 0

    @property
    def prefix(self) -> str:
        """The prefix of the consumer's streams."""
        return self.stored_prefix.removeprefix(_SERIAL)

    @property
    def kind(self) -> Kind:
        """Which entries the consumer keeps in order."""
        if self.stored_prefix.startswith(_SERIAL):
            return Kind.SERIAL
        return Kind.UNORDERED if self.is_unordered else Kind.ORDERED

    def with_kind(self, kind: Kind) -> Record:
        """Return the record for another kind. That changes the names of the streams, so it must have no stragglers."""
        stored_prefix = _SERIAL + self.prefix if kind is Kind.SERIAL else self.prefix
        return replace(self, stored_prefix=stored_prefix, is_unordered=kind is Kind.UNORDERED)

    def shard_of(self, name: str) -> int:
        """Return the number of the shard for a straggler's name."""
        return shard_of_job(name) if self.is_unordered else shard_of(name)

    def stream_of(self, name: str) -> str:
        """Return the stream for a straggler's name."""
        return name.partition("/")[2] if self.is_unordered else name

    @property
    def summaries(self) -> list[Summary]:
        """The summaries of all streams that have keys or need them."""
        summaries = [*(shard.summary for shard in self.shards), Tally(self.unsaved.values()).summary()]
        return [each for each in summaries if each is not None]

    @property
    def keyless_position(self) -> int:
        """The lowest position of the streams that need no keys."""
        stragglers = [each.position for shard in self.shards for each in shard.stragglers.values()]
        return min([shard.position for shard in self.shards] + stragglers)

    @property
    def position(self) -> int:
        """The lowest position, ignoring parked streams and long pauses."""
        return min([self.keyless_position, *(each.oldest_active for each in self.summaries if each.oldest_active)])

    @property
    def next_revision(self) -> int:
        """The oldest revision that is still needed."""
        position = min([self.keyless_position, *(each.oldest for each in self.summaries)])
        return min(position, self.hold or position)

    def lag(self, end_revision: int) -> int:
        """Return how many revisions are left. During a restore, the log may end before the position."""
        return max(0, end_revision - self.position)
