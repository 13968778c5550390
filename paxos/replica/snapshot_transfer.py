"""Copies the state of another replica to one that can no longer restore its own.

A replica is without state if the others have truncated slots that it missed, if it lost its snapshot, or if its
version of a class does not fit the slots before that class's conversion (paxos/machines/classes/stored.py). It learns,
votes and serves the log, but it neither executes nor leads. It asks the other replicas for a snapshot, stores that part
by part as its own, and then the node restarts with it. Ongaro, "Consensus: Bridging Theory and Practice", section 5.

A page carries a piece of one part, and only the last part has a digest. A snapshot is named by its slot. The first
request names slot 0, and goes to all replicas: it asks for the first page of any snapshot that reaches `from_slot`.
Each part that has arrived is checked, and rewritten as this store's own.
"""

from collections import OrderedDict
from collections.abc import Iterator
from typing import assert_never, get_args

from msgspec import Struct

from redpaxos.paxos.context import CycleTime, NodeContext
from redpaxos.paxos.effects import LEARNERS, NOTHING, Effects, Send, StartTimer, sending, sending_local
from redpaxos.paxos.messages.local import Begin, Executed, Expired, MissingState, Restored, SlotsSkipped
from redpaxos.paxos.messages.reads import Answer, Read
from redpaxos.paxos.messages.replicas import AskSnapshot, SnapshotPage
from redpaxos.paxos.messages.wire import Heartbeat
from redpaxos.paxos.replica.replica import Replica
from redpaxos.paxos.storage.reader import StoreReader
from redpaxos.paxos.storage.snapshot import SnapshotCopier, SnapshotPart

ASK = "ask for a snapshot"
_PIECE_BYTES = 256 * 1024
_ANSWER_BYTES = 1024 * 1024
_MAX_OPEN_SNAPSHOTS = 32
# A replica that has not asked for so long is gone, and the file that it read is closed.
_IDLE_MILLISECONDS = 60_000
_MAX_UNANSWERED = 4
_MAX_RETRY_FACTOR = 4

SnapshotTransferMessage = Begin | Expired | SlotsSkipped | Executed | SnapshotPage | Read


class _OpenSnapshot(Struct):
    """How far another replica has read the snapshot."""

    part: SnapshotPart
    rest: Iterator[SnapshotPart]
    # When the replica last asked for more, by this node's clock.
    asked_at: int


class SnapshotSource:
    """Sends this node's snapshot to replicas without state."""

    handles = (AskSnapshot, Heartbeat)

    def __init__(self, store_reader: StoreReader, replica: Replica, time: CycleTime) -> None:
        self._store_reader = store_reader
        self._replica = replica
        # By the replica that reads it, the latest last; a replica that has to make room starts again from the first
        # part.
        self._open_snapshots: OrderedDict[str, _OpenSnapshot] = OrderedDict()
        self._time = time
        # Whether the file ended before the last part.
        self._is_damaged = False

    def handle(self, source: str, message: AskSnapshot | Heartbeat) -> Effects:
        """Answer with pages of the snapshot, or save one if there is none that is recent enough.

        A heartbeat is the time to tidy up.
        """
        if isinstance(message, Heartbeat):
            self._close_idle()
            return NOTHING
        # The saved snapshot is too old. A new one helps if this replica has got far enough; the asker asks again.
        if self._replica.snapshots.durable_slot < message.from_slot:
            return self._replica.begin_saving() if self._replica.next_slot >= message.from_slot else NOTHING
        pages = tuple(Send(source, page) for page in self._pages(source, message))
        if pages:
            return Effects(send=pages)
        # There was no such part. If the file is damaged, a new snapshot replaces it, since the state is still in
        # memory.
        is_damaged = self._is_damaged
        self._is_damaged = False
        return self._replica.begin_saving() if is_damaged else NOTHING

    def _close_idle(self) -> None:
        """Close snapshots that are no longer read."""
        for source, snapshot in list(self._open_snapshots.items()):
            if self._time.milliseconds - snapshot.asked_at > _IDLE_MILLISECONDS:
                del self._open_snapshots[source]

    def _pages(self, source: str, message: AskSnapshot) -> Iterator[SnapshotPage]:
        """Yield the requested page and, unless all replicas were asked, the pages after it, which saves round trips."""
        part = self._part(source, message)
        size = 0
        # If a newer snapshot has replaced the requested one, the answer begins at that snapshot's first byte.
        is_requested_part = part is not None and (part.slot, part.number) == (message.slot, message.number)
        begin = message.begin if is_requested_part else 0
        while part is not None:
            piece = part.content[begin : begin + _PIECE_BYTES]
            yield SnapshotPage(part.slot, part.number, begin, piece, len(part.content), part.digest)
            begin = begin + len(piece)
            size = size + len(piece)
            is_complete = begin == len(part.content) and part.digest
            # A request for slot 0 went to all replicas, and the next request may go to another one.
            if is_complete or message.slot == 0:
                del self._open_snapshots[source]
                return
            if size >= _ANSWER_BYTES:
                return
            if begin == len(part.content):
                part = self._part(source, AskSnapshot(message.from_slot, part.slot, part.number + 1))
                begin = 0

    def _part(self, source: str, message: AskSnapshot) -> SnapshotPart | None:
        """Return the requested part, or the first part of a newer snapshot; None if there is no such part."""
        snapshot = self._open_snapshots.get(source)
        # The file is read forwards only, so another snapshot or an earlier part needs a new start.
        can_go_on = (
            snapshot is not None and snapshot.part.slot == message.slot and snapshot.part.number <= message.number
        )
        if not can_go_on:
            snapshot = self._open(source)
        if snapshot is None:
            return None
        # Read on to the requested part. Of another snapshot than the requested one, the first part is returned.
        while snapshot.part.slot == message.slot and snapshot.part.number < message.number:
            part = next(snapshot.rest, None)
            if part is None:
                # The file has ended, which is right only behind the part with the digest.
                self._is_damaged = not snapshot.part.digest
                return None
            snapshot.part = part
            snapshot.asked_at = self._time.milliseconds
        return snapshot.part

    def _open(self, source: str) -> _OpenSnapshot | None:
        """Start to read the current snapshot."""
        self._open_snapshots.pop(source, None)
        parts = iter(self._store_reader.snapshot_file.saved())
        first = next(parts, None)
        if first is None:
            return None
        if len(self._open_snapshots) >= _MAX_OPEN_SNAPSHOTS:
            self._open_snapshots.popitem(last=False)
        snapshot = _OpenSnapshot(first, parts, self._time.milliseconds)
        self._open_snapshots[source] = snapshot
        return snapshot


class SnapshotTransfer:
    """Asks for a snapshot while the replica is without state, and sends queries to other nodes."""

    handles = get_args(SnapshotTransferMessage)

    def __init__(self, context: NodeContext, store_reader: StoreReader, replica: Replica) -> None:
        self._settings = context.settings
        self._store_id = store_reader.identity.store_id
        self._replica = replica
        # The replica can execute every slot from here on, so an older snapshot is of no use.
        self._from_slot = max(store_reader.truncated(replica.group), replica.needed_snapshot_slot)
        # The replica whose snapshot is copied.
        self._source = ""
        self._copier: SnapshotCopier | None = None
        # The bytes of the next part so far.
        self._content = b""
        # The last part, which makes the snapshot complete; it is kept back until the log has reached the snapshot's
        # slot.
        self._last: SnapshotPart | None = None
        # How many bytes of the current answer have arrived. An answer comes in several pages.
        self._received_bytes = 0
        # Whether the last request was answered in full.
        self._is_answered = True
        # The factor on the usual delay before asking again; it doubles when an answer comes twice, since the source is
        # only slow.
        self._retry_factor = 1
        # Whether the last request was sent before the one before it was answered in full.
        self._asked_twice = False
        # The requests since the last answer.
        self._unanswered_count = 0
        # Sources that fell silent or have a damaged snapshot. They are asked again if all others fail.
        self._bad_sources: set[str] = set()

    def handle(self, source: str, message: SnapshotTransferMessage) -> Effects:
        """Ask for the next pages, or store those that arrived."""
        match message:
            case Begin():
                return sending_local(MissingState(self._from_slot, self._replica.problem)) + self._ask()
            case Expired():
                # Once the last part has come, there is nothing more to ask for.
                return self._ask() if message.timer == ASK and self._last is None else NOTHING
            case SlotsSkipped():
                # The log now begins later. It has also got further, so the last part may be due.
                self._from_slot = message.end_slot
                if self._copier is None or self._copier.slot >= self._from_slot:
                    return self._complete()
                # The snapshot that is being copied no longer reaches the log.
                was_complete = self._last is not None
                self._give_up()
                # While pages were missing, the timer asks again. After the last part it does not, so ask now.
                return self._ask() if was_complete else NOTHING
            case Executed():
                return self._complete()
            case SnapshotPage():
                return self._take(source, message)
            case Read():
                # This replica has no state, so the client has to ask another node.
                return sending(source, Answer(message.number, known=False, body=b""))
            case _:
                assert_never(message)

    def _ask(self) -> Effects:
        """Ask for the next pages; after several requests without an answer, ask all replicas."""
        self._unanswered_count += 1
        # This request repeats the last one if that was not answered in full.
        self._asked_twice = not self._is_answered
        self._received_bytes = 0
        self._is_answered = False
        if self._unanswered_count > _MAX_UNANSWERED:
            # A silent source is avoided. If no source has answered at all, the avoided ones get another chance.
            self._bad_sources = {*self._bad_sources, self._source} if self._source else set()
            self._give_up()
        copier = self._copier
        request = AskSnapshot(self._from_slot)
        if copier is not None:
            request = AskSnapshot(self._from_slot, copier.slot, copier.next_number, len(self._content))
        return sending(self._source or LEARNERS, request) + self._ask_later()

    def _ask_later(self) -> Effects:
        """Ask again soon if the last request was answered in full; otherwise later, so that no page is sent twice."""
        if self._is_answered:
            seconds = self._settings.snapshot_pause_seconds
        else:
            seconds = self._settings.retry_seconds * self._retry_factor
        return Effects(timers=(StartTimer(ASK, seconds),))

    def _give_up(self) -> None:
        """Drop the snapshot that is being copied, so that the next request goes to all replicas."""
        self._source = ""
        self._copier = None
        self._content = b""
        self._last = None
        self._unanswered_count = 0

    def _may_take(self, source: str, page: SnapshotPage) -> bool:
        """Return whether pages are still missing, and this one is of a recent snapshot from the right replica."""
        if self._last is not None or page.slot < self._from_slot:
            return False
        return self._source in ("", source) and source not in self._bad_sources

    def _is_next(self, page: SnapshotPage, copier: SnapshotCopier) -> bool:
        return (page.slot, page.number, page.begin) == (copier.slot, copier.next_number, len(self._content))

    def _take(self, source: str, page: SnapshotPage) -> Effects:
        """Add the next page to the part that is being copied, and store the part once it is whole."""
        if not self._may_take(source, page):
            return NOTHING
        is_first_page = (page.number, page.begin) == (0, 0)
        is_other_snapshot = self._copier is None or page.slot != self._copier.slot
        if is_first_page and is_other_snapshot:
            # The first replica that answers is the source; it may also have a newer snapshot by now.
            self._source = source
            self._copier = SnapshotCopier(page.slot, self._store_id)
            self._content = b""
        copier = self._copier
        if copier is None or not self._is_next(page, copier):
            # A page that is not the next one is dropped. After a repeated request it is probably a second answer, so
            # the source was only slow, and gets more time.
            if self._asked_twice:
                self._asked_twice = False
                self._retry_factor = min(2 * self._retry_factor, _MAX_RETRY_FACTOR)
            return NOTHING
        self._unanswered_count = 0
        self._content += page.content
        self._received_bytes += len(page.content)
        # The answer to the first request is one page, and any other answer ends after _ANSWER_BYTES.
        self._is_answered = is_first_page or self._received_bytes >= _ANSWER_BYTES
        if len(self._content) < page.size:
            return self._ask_later()
        part = copier.take(SnapshotPart(page.slot, page.number, self._content, page.digest))
        self._content = b""
        if part is None:
            # The copier has found the snapshot damaged.
            self._bad_sources.add(source)
            self._give_up()
            # No answer is under way any more, so the next request follows after the short pause.
            self._is_answered = True
            return self._ask_later()
        if not part.digest:
            return Effects(save=(part,)) + self._ask_later()
        self._last = part
        return self._complete()

    def _complete(self) -> Effects:
        """Store the last part once the log on disk has reached the snapshot's slot.

        That part makes the snapshot usable, and a restart takes no snapshot that is ahead of its log. The log also has
        to reach the slot at which ids last expired, which the replica's horizon names (purge.py).
        """
        part = self._last
        if part is None or self._replica.next_slot < max(part.slot, self._replica.horizon.end_slot):
            return NOTHING
        self._last = None
        return Effects(save=(part,), send_local=(Restored(part.slot, self._source),))
