"""The interface through which roles read their store; they write through the records in their effects.

An event loop writes records at the end of each cycle, so a role cannot read back the records that it has
returned in the current iteration.
"""

from collections.abc import Sequence
from typing import Protocol

from msgspec import Struct

from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.notes import Run
from redpaxos.protocol.store.damage import CheckStep
from redpaxos.protocol.store.records import Horizon, Learned, Mark, Voted
from redpaxos.protocol.store.snapshot import SnapshotReader
from redpaxos.protocol.values import Entry

MEMORY_ID_SUFFIX = "-mem"
"""Since release 10, the id of a store in memory ends with this text. So does that of an ephemeral node."""


class AcceptorState(Struct, frozen=True):
    """The durable state of one group's acceptor."""

    promised: Ballot
    chosen_through: int
    # In slot order; only slots at or above `chosen_through`.
    votes: tuple[Voted, ...]


class DecodedSlot(Struct, frozen=True):
    """The fields of a learned slot's entries, with consecutive revisions from `first_revision` on."""

    slot: int
    # The ballot that first proposed the batch.
    ballot: Ballot
    first_revision: int
    ids: list[str]
    values: Sequence[bytes]
    counts: list[int]
    times: list[int]
    streams: list[str]
    versions: list[int]
    dues: list[int]


class NotesPage(Struct, frozen=True):
    """The encoded notes of those among some consecutive slots that have runs."""

    notes: list[bytes]
    # The revision after the last of the slots.
    end_revision: int
    # How many of the slots have entries but no runs.
    plain_count: int


class PrefixMatches(Struct, frozen=True):
    """Where the streams with a prefix have entries, from the start of a search up to `end_revision`."""

    # The last revision of each of their runs, in order. None if these revisions have to be scanned instead.
    revisions: list[int] | None
    end_revision: int


class SlotView(Protocol):
    """Reads parts of one slot of the log. A view is valid until the next write, and may raise DamagedValueError."""

    slot: int
    # About how much a store reads to get one entry.
    read_bytes: int

    def runs_around(self, revision: int) -> Sequence[Run]:
        """Return consecutive runs of the slot. If a run has this revision, it is among them."""
        ...

    def time_of(self, revision: int) -> int:
        """Return the time of the entry with this revision."""
        ...

    def entries(self, runs: Sequence[Run]) -> list[Entry]:
        """Return the entries of these runs or parts of runs, which are in order. The slot must not be compacted."""
        ...


class Identity(Protocol):
    """The identity of a store."""

    @property
    def node(self) -> str: ...

    @property
    def store_id(self) -> str: ...

    @property
    def boot_count(self) -> int: ...

    @property
    def incarnation(self) -> int: ...

    @property
    def nonce(self) -> int: ...


class StoreReader(Protocol):
    """Reads the records of all completed cycles. redpaxos/storage/base.py adds the write methods.

    A read that encounters a damaged copy of a chosen value raises DamagedValueError. A page of learned() ends before
    such a slot, so learned() raises only if the page's first slot is damaged.
    """

    @property
    def identity(self) -> Identity: ...

    @property
    def snapshot_file(self) -> SnapshotReader: ...

    def acceptor_state(self, group: str) -> AcceptorState:
        """Return the acceptor's promise, its `chosen_through`, and its votes from that slot on.

        For an unknown group, the promise and `chosen_through` are zero, and there are no votes.

        A vote is also a promise, even if no promise was written.
        """
        ...

    def next_group(self, group: str) -> str:
        """Return the next group by name that has a promise, a vote or a learned slot, or an empty string."""
        ...

    def votes(self, group: str, first_slot: int, last_slot: int, limit_bytes: int) -> list[Voted]:
        """Return the votes from `first_slot` to `last_slot`, in order, up to the limit.

        If the range has any votes, return at least one, even if it exceeds the limit.

        Each record counts as the size of its value and notes plus 64 bytes.
        """
        ...

    def round_used(self, group: str) -> int:
        """Return the highest round that the proposer has reserved for the group, or 0."""
        ...

    def learned(self, group: str, first_slot: int, limit_bytes: int) -> list[Learned]:
        """Return learned values in order from `first_slot`. Their `new_ids` are empty.

        `limit_bytes` works as in votes().
        """
        ...

    def learned_at_revision(self, group: str, revision: int) -> Learned | None:
        """Return the last learned slot with commands whose `first_revision` is at most `revision`, or None."""
        ...

    def decoded_at_revision(self, group: str, revision: int) -> DecodedSlot | None:
        """Like learned_at_revision(), but return the slot in decoded form."""
        ...

    def view_at_revision(self, revision: int) -> SlotView | None:
        """Like learned_at_revision() for the log, but read only what the view is asked for, if the store can."""
        ...

    def notes_from(self, revision: int, limit_bytes: int) -> NotesPage:
        """Return the log's notes from the slot at or before this revision on, without reading streams' values.

        The page ends at the latest with the slot that reaches the positive limit. A slot counts as its notes plus 64
        bytes.
        """
        ...

    def learned_end(self, group: str) -> tuple[int, int]:
        """Return the slot and the revision after the last learned slot; (0, 1) for an unknown group.

        Truncated slots count as learned, because this replica or another one has learned them.
        """
        ...

    def truncated(self, group: str) -> int:
        """Return the end of the truncated slots, or 0.

        Below that slot, the store keeps no votes, and keeps only the learned slots that produced entries.
        """
        ...

    def reduced_end(self, group: str) -> int:
        """Return the slot below which no slot is left to be reduced."""
        ...

    def horizon(self, group: str) -> Horizon:
        """Return how far the log is trimmed."""
        ...

    def revision_of(self, group: str, command_id: str) -> int | None:
        """Return the revision at which this command id was executed, or None."""
        ...

    def has_any_id(self, group: str, ids: list[str]) -> bool:
        """Return whether revision_of() finds any of these ids."""
        ...

    def last_version(self, stream: str) -> int:
        """Return the version of a stream's last entry, even if that entry is trimmed; 0 if it never had one."""
        ...

    def revision_of_version(self, stream: str, version: int) -> int:
        """Return the revision of an entry of a stream. It is 0 if there is none, and may be 0 if it is trimmed."""
        ...

    def has_streams(self) -> bool:
        """Return whether the log has ever had an entry in a stream."""
        ...

    def last_time(self) -> int:
        """Return the time of the log's last entry, or 0. Like the three methods above, this reads no learned slot."""
        ...

    def stream_names(self, prefix: str, first_name: str, count: int) -> list[str] | None:
        """Return up to `count` names of streams with this prefix, from `first_name` on, in code point order.

        Trimmed streams are included. Return None if the store has no complete index of names.
        """
        ...

    def find_prefix(self, prefix: str, revisions: range, wanted_count: int) -> PrefixMatches:
        """Search the first part of these revisions, which are not trimmed and reach to the log's end.

        The store leaves the part to a scan if it has no index for it, or if a scan finds `wanted_count` entries sooner.
        """
        ...

    def marks(self) -> dict[str, tuple[Mark, ...]]:
        """Return the write positions that were last recorded for each store."""
        ...

    def peer_stores(self) -> dict[str, str]:
        """Map the name of each peer's store to the first id that was recorded for that store."""
        ...

    def check_next(self, limit_bytes: int) -> CheckStep:
        """Check about `limit_bytes` of rows, continuing from the last call. After a complete pass, start again."""
        ...

    def size_bytes(self) -> int:
        """Return the size of the store, without its snapshot."""
        ...
