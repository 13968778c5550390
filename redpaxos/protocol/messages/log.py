"""Messages for reading the log slot by slot, selecting entries, listing streams, looking up an id, and trimming."""

from typing import Annotated, Literal

from msgspec import Meta, Struct

from redpaxos.protocol.ballot import Ballot, Revision, Slot
from redpaxos.protocol.values import MAX_ERASED_COUNT, MAX_VALUE_COUNT, VisibleEntry

FIRST_DUE = 10**11
END_DUE = 10**13
"""The range of due times, 1973 to 2286. It excludes times that were given in seconds or microseconds by mistake."""
MAX_DELAY_MILLISECONDS = 3653 * 24 * 60 * 60 * 1000
"""Ten years. A longer delay is probably a time."""

IdStatus = Literal["committed", "waiting", "absent", "absent_or_expired"]


class ReadSlots(Struct, frozen=True, array_like=True, tag=50, gc=False):
    """The client asks one learner for the slots starting at `first_slot`. The response has the same `number`."""

    number: Slot
    first_slot: Slot


class ChosenSlot(Struct, frozen=True, array_like=True, gc=False):
    """The value that was chosen for a slot, and its ballot.

    `revisions` holds the revisions of its commands, in order. A command with a duplicate id produces no entry and has
    revision 0.
    """

    ballot: Ballot
    value: bytes
    revisions: tuple[Revision, ...]
    # The versions and corrected times of its entries (protocol/notes.py).
    notes: bytes = b""


class SlotsPage(Struct, frozen=True, array_like=True, tag=51, gc=False):
    """The learner sends one page of the requested slots.

    `end_slot` is the first slot that the learner's node has not executed.

    `truncated_slots` lists the gaps in the page, each as the first missing slot and the next slot that is present.
    """

    number: Slot
    slots: tuple[ChosenSlot, ...]
    end_slot: Slot
    truncated_slots: tuple[tuple[Slot, Slot], ...] = ()
    # As in LogPage.
    erased_end: Slot = 0


class Numbering(Struct, frozen=True, array_like=True, gc=False):
    """The revisions that a slot assigned, for a replica that lacks the ids needed to compute them.

    `revisions` are as in ChosenSlot.

    If `is_trimmed` is true, the slot's value can have digests in place of entries, and so differ from the chosen value.
    """

    first_revision: Revision
    command_count: Slot
    revisions: tuple[Revision, ...]
    is_trimmed: bool
    # As in ChosenSlot.
    notes: bytes = b""


class Selection(Struct, frozen=True, array_like=True, gc=False):
    """Which entries a page has: those of one stream or, if `stream` is empty, those of the log."""

    # The first version or revision. 0 is the oldest entry that is not trimmed, or the newest one with `is_backwards`.
    position: Slot
    # The maximum number of entries; 0 for the default.
    limit: Slot = 0
    stream: str = ""
    # Only for a stream.
    is_backwards: bool = False
    # Only for the log: skip the entries whose streams lack this prefix, and those before this time.
    prefix: str = ""
    since: Slot = 0
    # Only for the log: the node may skip the streams of these shards (machines/kv/consumers.py).
    unwanted_shards: tuple[Slot, ...] = ()
    # An entry's shard follows from its revision, as for an unordered consumer.
    shards_by_revision: bool = False
    # Only for the log: the page may have packed slots. Since release 16.
    takes_slots: bool = False


class PackedSlot(Struct, frozen=True, array_like=True, gc=False):
    """A packed slot as it is stored (slots/packed_pages.py). Each of its values is that of a readable entry."""

    slot: Slot
    first_revision: Revision
    value: bytes
    notes: bytes
    # The revisions that are not selected.
    omitted: tuple[Revision, ...]


class ReadSelection(Struct, frozen=True, array_like=True, tag=150, gc=False):
    """The client asks one learner for a page of entries. The response has the same `number`.

    The page reflects every slot that the learner had executed when the request arrived. With `waits`, the learner holds
    back a page that has no entries and reaches the end, until a new entry may belong to the selection.
    """

    number: Slot
    selection: Selection
    waits: bool = False
    # The page reflects every slot that was chosen before the request was sent. If the learner cannot
    # ensure that, it responds with an `Answer` that is not known.
    is_linearizable: bool = False
    # The client sends `RenewPolls`, so it needs no empty page to advance its position.
    is_renewed: bool = False
    # Only for the log: the learner may continue the poll until it has sent this many bytes. Since release 16.
    ahead_bytes: Slot = 0


class SelectedPage(Struct, frozen=True, array_like=True, tag=151, gc=False):
    """The learner sends a page of selected entries. Its log has the revisions from `first_revision` to `end_revision`.

    In the log, `next_position` is the first revision that was not scanned. In a stream it is the next version in the
    direction of the read, or 0 if the page reaches the last or the oldest kept version.

    In an interim page (requests/log_pages.py), `first_revision` and `first_version` are 0.
    """

    number: Slot
    entries: tuple[VisibleEntry, ...]
    first_revision: Revision
    end_revision: Revision
    next_position: Slot = 0
    # For a stream: its oldest version that is not trimmed, which is above `last_version` if there is none.
    first_version: Slot = 0
    last_version: Slot = 0
    # Whether the requested position is trimmed. The page then has no entries.
    is_trimmed: bool = False
    # Repeats the field of the request.
    is_linearizable: bool = False
    # As in LogPage, but it may be lower in the response to a request that has waited.
    erased_end: Slot = 0
    headers: tuple[bytes, ...] = ()  # Always empty. It keeps the layout of the message.
    # These have further entries, which the reader unpacks.
    slots: tuple[PackedSlot, ...] = ()
    # The learner holds the same poll again, with the next number and from `next_position` on.
    is_continued: bool = False


class RenewPolls(Struct, frozen=True, array_like=True, tag=152, gc=False):
    """The client lists the numbers of all its requests for the log that wait at one learner."""

    number: Slot
    polls: tuple[Slot, ...]


class PollsRenewed(Struct, frozen=True, array_like=True, tag=153, gc=False):
    """The learner lists the polls that it does not hold. The others have no entry below `end_revision`."""

    number: Slot
    missing: tuple[Slot, ...]
    end_revision: Revision


class ListStreams(Struct, frozen=True, array_like=True, tag=172, gc=False):
    """The client asks one replica for a page of streams. The response has the same `number`.

    The two revisions come from the previous page, and are 0 for the first.
    """

    number: Slot
    prefix: str
    next_revision: Revision = 0
    stop_revision: Revision = 0
    # Unless this is None, the replica may send the names from this one on, instead of scanning.
    first_name: str | None = None


class StreamsPage(Struct, frozen=True, array_like=True, tag=173, gc=False):
    """The replica sends names and last versions. The listing is complete when it has reached `stop_revision`."""

    number: Slot
    streams: tuple[tuple[str, Slot], ...]
    next_revision: Revision
    stop_revision: Revision
    # The `first_name` of the next request. The revisions then say where a scan would begin.
    next_name: str | None = None


class LookUpId(Struct, frozen=True, array_like=True, tag=170, gc=False):
    """The client asks one replica for the revision of an id. The response has the same `number`."""

    number: Slot
    id: str


class IdPosition(Struct, frozen=True, array_like=True, tag=171, gc=False):
    """The replica sends the revision of the entry with the id, or 0 if the id is unused or has expired.

    The entries below `first_revision` are trimmed, and the ids of those below `first_id_revision` have expired.
    """

    number: Slot
    revision: Revision
    first_revision: Revision
    first_id_revision: Revision
    # No entry has the id, but a producer or an import does.
    is_producer: bool = False

    @property
    def is_trimmed(self) -> bool:
        """Return whether the id has an entry whose value is deleted."""
        return 0 < self.revision < self.first_revision

    @property
    def status(self) -> IdStatus:
        """Return the result as one word. Once any id has expired, an id that is not in use may have had an entry."""
        if self.revision:
            return "committed"
        return "absent_or_expired" if self.first_id_revision > 1 else "absent"


class WaitingId(IdPosition, frozen=True, array_like=True, tag=186, gc=False):
    """The replica reports that a delayed value waits under the id."""

    due: Slot = 0

    @property
    def status(self) -> IdStatus:
        """Return the result as one word."""
        return "waiting"


class TrimLog(Struct, frozen=True, array_like=True, tag=60, gc=False):
    """The client asks the leader to trim the entries below a revision.

    With `is_beginning`, the client asks the leader to let an empty log begin at that revision.
    """

    number: Slot
    before: Revision
    is_beginning: bool


class LogStart(Struct, frozen=True, array_like=True, tag=61, gc=False):
    """The node reports its range of entries to a client that trims the log or requests trimmed entries."""

    number: Slot
    first_revision: Revision
    end_revision: Revision


class EraseEntries(Struct, frozen=True, array_like=True, tag=180, gc=False):
    """The client asks the leader to erase the values of these entries."""

    number: Slot
    revisions: Annotated[tuple[Revision, ...], Meta(max_length=MAX_ERASED_COUNT)]
    # The key-value store first drops its changes below this revision.
    history_end: Revision = 0
    # As in Erase.
    ends_stream: bool = False


class EntriesErased(Struct, frozen=True, array_like=True, tag=181, gc=False):
    """The leader has executed the erasure."""

    number: Slot


class Delay(Struct, frozen=True, array_like=True, tag=184, gc=False):
    """The client asks the leader to append a value later or, without a value, to cancel that."""

    number: Slot
    id: Annotated[str, Meta(min_length=1, max_length=128)]
    value: bytes = b""
    stream: str = ""
    # The due time in Unix milliseconds, or else the delay.
    at: Slot = 0
    milliseconds: Slot = 0


class DelayStatus(Struct, frozen=True, array_like=True, tag=185, gc=False):
    """The leader reports the state of the id after the request, or why it has refused the request.

    A refusal has a reason. Its status is "waiting" or "cancelled" if that state of the id is the cause.
    """

    number: Slot
    status: Literal["waiting", "committed", "cancelled", "absent", "refused"]
    due: Slot = 0
    reason: str = ""
    # For "committed": whether the entry is known to have the request's value and stream.
    is_retry: bool = False


class DelayMany(Struct, frozen=True, array_like=True, tag=187, gc=False):
    """The client sends several requests, which the leader takes in order and answers separately. Since release 16."""

    # The number of the last request.
    number: Slot
    delays: Annotated[tuple[Delay, ...], Meta(max_length=MAX_VALUE_COUNT)]


class CheckDelays(Struct, frozen=True, array_like=True, tag=188, gc=False):
    """The client asks the leader for its time, and which of these requests it would accept. Since release 16."""

    number: Slot
    delays: Annotated[tuple[Delay, ...], Meta(max_length=MAX_VALUE_COUNT)] = ()


class DelaysChecked(Struct, frozen=True, array_like=True, tag=189, gc=False):
    """The leader would now accept the first `count` requests. It releases the values that are due by `time`."""

    number: Slot
    count: Slot
    time: Slot
