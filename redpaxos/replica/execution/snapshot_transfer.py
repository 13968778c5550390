"""Copies a snapshot from another replica to a replica that cannot restore its own state.

A replica is without state if other nodes have truncated slots that it missed, if it lost its snapshot, or if its
version of a class is incompatible with the slots before that class's conversion (redpaxos/classes/stored.py). Its
node still votes, learns chosen values and serves reads of the log, but neither executes commands nor leads. The replica
requests a snapshot from the other replicas and stores it part by part. The node then restarts from that snapshot.
Ongaro, "Consensus: Bridging Theory and Practice", section 5.

A page carries a chunk of one part, and only the last part has a digest. A snapshot is identified by its slot. The first
request, for slot 0, is sent to all replicas and asks for the first page of any snapshot that reaches `from_slot`. Each
received part is verified and rewritten for the local store.
"""

from collections import OrderedDict
from collections.abc import Iterator
from typing import assert_never, get_args

from msgspec import Struct

from redpaxos.paxos.context import CycleTime, NodeContext
from redpaxos.paxos.incoming_link import IncomingLink
from redpaxos.protocol.effects import LEARNERS, NOTHING, Effects, Send, StartTimer, sending, sending_local
from redpaxos.protocol.errors import MissingMachineError
from redpaxos.protocol.messages.local import Begin, Executed, Expired, MissingState, Restored, SlotsSkipped
from redpaxos.protocol.messages.reads import Answer, Read
from redpaxos.protocol.messages.replicas import AskSnapshot, SnapshotPage
from redpaxos.protocol.messages.wire import Heartbeat
from redpaxos.protocol.retry import LARGE_PAGE_BYTES
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.protocol.store.snapshot import SnapshotCopier, SnapshotPart
from redpaxos.replica.execution.executor import skipped_machines
from redpaxos.replica.execution.replica import Replica

ASK = "ask for a snapshot"
_PIECE_BYTES = 256 * 1024
_ANSWER_BYTES = 1024 * 1024
_MAX_OPEN_SNAPSHOTS = 32
# A replica that sends no request for this long is considered gone, and the file it was reading is closed.
_IDLE_MILLISECONDS = 60_000
_MAX_UNANSWERED = 4
_MAX_RETRY_FACTOR = 4

SnapshotTransferMessage = Begin | Expired | SlotsSkipped | Executed | SnapshotPage | Read


class _OpenSnapshot(Struct):
    """Another replica's read position in the snapshot."""

    part: SnapshotPart
    rest: Iterator[SnapshotPart]
    # The time of the replica's last request, by this node's clock.
    asked_at: int


class SnapshotSource:
    """Sends this node's snapshot to replicas without state."""

    handles = (AskSnapshot, Heartbeat)

    def __init__(self, store_reader: StoreReader, replica: Replica, time: CycleTime) -> None:
        self._store_reader = store_reader
        self._replica = replica
        # Keyed by the requesting replica, newest last. An evicted replica starts again from the first part.
        self._open_snapshots: OrderedDict[str, _OpenSnapshot] = OrderedDict()
        self._time = time
        # Whether the file ended before the last part.
        self._is_damaged = False

    def handle(self, source: str, message: AskSnapshot | Heartbeat) -> Effects:
        """Reply with pages of the snapshot, or save a new snapshot if the current one is too old.

        On a heartbeat, close idle snapshots.
        """
        if isinstance(message, Heartbeat):
            self._close_idle()
            return NOTHING
        # The saved snapshot is too old. Save a new one if this replica has executed enough; the requester retries.
        if self._replica.snapshots.durable_slot < message.from_slot:
            return self._replica.begin_saving() if self._replica.next_slot >= message.from_slot else NOTHING
        pages = tuple(Send(source, page) for page in self._pages(source, message))
        if pages:
            return Effects(send=pages)
        # The part does not exist. If the file is corrupt, replace it with a new snapshot of the state in memory.
        is_damaged = self._is_damaged
        self._is_damaged = False
        return self._replica.begin_saving() if is_damaged else NOTHING

    def _close_idle(self) -> None:
        """Close snapshots that are no longer being read."""
        for source, snapshot in list(self._open_snapshots.items()):
            if self._time.milliseconds - snapshot.asked_at > _IDLE_MILLISECONDS:
                del self._open_snapshots[source]

    def _pages(self, source: str, message: AskSnapshot) -> Iterator[SnapshotPage]:
        """Yield the requested page. Unless the request was a broadcast, also yield later pages to save round trips."""
        part = self._part(source, message)
        size = 0
        # If a newer snapshot has replaced the requested one, the response begins at that snapshot's first byte.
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
        """Return the requested part, or None if there is no such part.

        If this node now has a newer snapshot, return the first part of that snapshot instead.
        """
        snapshot = self._open_snapshots.get(source)
        # The file can only be read forwards, so reopen it for a different snapshot or an earlier part.
        can_continue = (
            snapshot is not None and snapshot.part.slot == message.slot and snapshot.part.number <= message.number
        )
        if not can_continue:
            snapshot = self._open(source)
        if snapshot is None:
            return None
        # Skip ahead to the requested part. If this is not the requested snapshot, return its first part.
        while snapshot.part.slot == message.slot and snapshot.part.number < message.number:
            part = next(snapshot.rest, None)
            if part is None:
                # An intact file ends only after the part with the digest.
                self._is_damaged = not snapshot.part.digest
                return None
            snapshot.part = part
            snapshot.asked_at = self._time.milliseconds
        return snapshot.part

    def _open(self, source: str) -> _OpenSnapshot | None:
        """Open the current snapshot for reading."""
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
    """Requests a snapshot while the replica is without state, and redirects queries to other nodes."""

    handles = get_args(SnapshotTransferMessage)

    def __init__(self, context: NodeContext, store_reader: StoreReader, replica: Replica) -> None:
        self._settings = context.settings
        self._machines = {name for name, _ in context.machines}
        self._missing_machines = context.missing_machines
        self._store_id = store_reader.identity.store_id
        self._replica = replica
        # The replica can execute every slot from here on, so an older snapshot is of no use.
        self._from_slot = max(store_reader.truncated(replica.group), replica.needed_snapshot_slot)
        # The replica whose snapshot is copied.
        self._source = ""
        self._copier: SnapshotCopier | None = None
        # The bytes received so far for the next part.
        self._content = b""
        # The last part, which completes the snapshot. It is held back until the log has reached the snapshot's slot.
        self._last: SnapshotPart | None = None
        # The bytes received so far for the current response, which consists of several pages.
        self._received_bytes = 0
        # Whether the response to the last request is complete.
        self._is_answered = True
        self._time = context.time
        # The role group must include this as a role.
        self.link = IncomingLink(context, ASK, self._settings.retry_seconds)
        self._timeout = self.link.timeout
        # The number of requests since the last response.
        self._unanswered_count = 0
        # Sources that stopped responding or have a corrupt snapshot. They are retried if all others fail.
        self._bad_sources: set[str] = set()

    def handle(self, source: str, message: SnapshotTransferMessage) -> Effects:
        """Request the next pages, or store the received ones."""
        match message:
            case Begin() if self._missing_machines:
                # This node could not load any snapshot.
                return NOTHING
            case Begin():
                return sending_local(MissingState(self._from_slot, self._replica.problem)) + self._ask()
            case Expired():
                # After the last part, there is nothing more to request.
                return self._expired() if message.timer == ASK and self._last is None else NOTHING
            case SlotsSkipped():
                # The log now starts at a later slot. Its end has also advanced, so the last part may be ready to store.
                self._from_slot = max(self._from_slot, message.end_slot)
                if self._copier is None or self._copier.slot >= self._from_slot:
                    return self._complete()
                # The snapshot that is being copied no longer reaches the log.
                was_complete = self._last is not None
                self._give_up()
                # While pages are missing, the timer retries. After the last part it does not, so send a request now.
                return self._ask() if was_complete else NOTHING
            case Executed():
                return self._complete()
            case SnapshotPage():
                return self._accept_page(source, message)
            case Read():
                # This replica has no state, so the client has to ask another node.
                return sending(source, Answer(message.number, known=False, body=b""))
            case _:
                assert_never(message)

    def _expired(self) -> Effects:
        may_be_in_transit = not self._is_answered and self.link.may_be_busy()
        return self.link.probe(self._source or LEARNERS) if may_be_in_transit else self._ask()

    def _ask(self) -> Effects:
        """Request the next pages. After several requests without a response, broadcast to all replicas."""
        self._unanswered_count += 1
        self._timeout.sent(self._time.seconds)
        self._received_bytes = 0
        self._is_answered = False
        if self._unanswered_count > _MAX_UNANSWERED:
            # Avoid an unresponsive source. If no source has responded at all, try the avoided ones again.
            self._bad_sources = {*self._bad_sources, self._source} if self._source else set()
            self._give_up()
        copier = self._copier
        request = AskSnapshot(self._from_slot)
        if copier is not None:
            request = AskSnapshot(self._from_slot, copier.slot, copier.next_number, len(self._content))
        return sending(self._source or LEARNERS, request) + self._ask_later()

    def _ask_later(self) -> Effects:
        """Schedule the next request. If the last response is incomplete, wait longer, to avoid duplicate pages."""
        if self._is_answered:
            self._timeout.answered(self._time.seconds)
        seconds = self._settings.snapshot_pause_seconds if self._is_answered else self._timeout.seconds
        return Effects(timers=(StartTimer(ASK, seconds),))

    def _give_up(self) -> None:
        """Drop the snapshot that is being copied, so that the next request goes to all replicas."""
        self._source = ""
        self._copier = None
        self._content = b""
        self._last = None
        self._unanswered_count = 0

    def _may_accept(self, source: str, page: SnapshotPage) -> bool:
        """Return whether pages are still missing, and this page is from a recent snapshot and an acceptable source."""
        if self._last is not None or page.slot < self._from_slot:
            return False
        return self._source in ("", source) and source not in self._bad_sources

    def _is_next(self, page: SnapshotPage, copier: SnapshotCopier) -> bool:
        return (page.slot, page.number, page.begin) == (copier.slot, copier.next_number, len(self._content))

    def _is_incomplete(self, part: SnapshotPart) -> bool:
        """Return whether this part begins a snapshot whose replica has skipped calls to one of this node's machines."""
        return part.number == 0 and not self._machines.isdisjoint(skipped_machines(part.content))

    def _drop_page(self, page: SnapshotPage) -> Effects:
        """Ignore a page. The awaited one may be queued behind it, so its wait starts again."""
        return NOTHING if self._is_answered or len(page.content) < LARGE_PAGE_BYTES else self._ask_later()

    def _accept_page(self, source: str, page: SnapshotPage) -> Effects:
        """Append a page to the current part, and store the part once it is complete."""
        if not self._may_accept(source, page):
            return self._drop_page(page)
        is_first_page = (page.number, page.begin) == (0, 0)
        is_other_snapshot = self._copier is None or page.slot != self._copier.slot
        if is_first_page and is_other_snapshot:
            # The first replica to respond becomes the source. The source may also switch to a newer snapshot.
            self._source = source
            self._copier = SnapshotCopier(page.slot, self._store_id)
            self._content = b""
        copier = self._copier
        if copier is None or not self._is_next(page, copier):
            self._timeout.note_duplicate(_MAX_RETRY_FACTOR * self._settings.retry_seconds)
            return self._drop_page(page)
        self._unanswered_count = 0
        self._content += page.content
        self._received_bytes += len(page.content)
        # The first response has one page, and every other response ends after _ANSWER_BYTES.
        self._is_answered = is_first_page or self._received_bytes >= _ANSWER_BYTES
        if len(self._content) < page.size:
            return self._ask_later()
        part = copier.take(SnapshotPart(page.slot, page.number, self._content, page.digest))
        self._content = b""
        if part is None or self._is_incomplete(part):
            # The snapshot is corrupt, or this node could not start from it.
            self._bad_sources.add(source)
            self._give_up()
            # No response is in flight, so the next request needs only the short pause.
            self._is_answered = True
            return self._ask_later()
        if not part.digest:
            return Effects(save=(part,)) + self._ask_later()
        self._last = part
        self._is_answered = True
        return self._complete()

    def _complete(self) -> Effects:
        """Store the last part once the log on disk has reached the snapshot's slot.

        That part makes the snapshot usable, and a restart rejects a snapshot that is ahead of its log. The log also has
        to reach the slot at which ids last expired, as recorded in the replica's horizon (purge.py).
        """
        part = self._last
        if part is None or self._replica.next_slot < max(part.slot, self._replica.horizon.end_slot):
            return NOTHING
        self._last = None
        return Effects(save=(part,), send_local=(Restored(part.slot, self._source),))


class LeaderSnapshotTransfer(SnapshotTransfer):
    """Copies the leader's snapshot, if it shows that the cluster has abandoned the machines that this node lacks.

    Otherwise this raises MissingMachineError. Another follower's snapshot proves nothing, because that node may merely
    have the same wrong configuration (machine_use.py).
    """

    handles = (*SnapshotTransfer.handles, Heartbeat)

    def __init__(self, context: NodeContext, store_reader: StoreReader, replica: Replica) -> None:
        super().__init__(context, store_reader, replica)
        self._from_slot = max(self._from_slot, context.abandoned_end)
        self._leader = ""

    def handle(self, source: str, message: SnapshotTransferMessage | Heartbeat) -> Effects:
        """Begin the transfer at the first heartbeat."""
        if not isinstance(message, Heartbeat):
            return super().handle(source, message)
        has_begun = bool(self._leader)
        self._leader = source
        if has_begun:
            return NOTHING
        # The log may have further calls, which the snapshot must cover too.
        self._from_slot = max(self._from_slot, message.chosen_through)
        return self._ask()

    def _may_accept(self, source: str, page: SnapshotPage) -> bool:
        return source == self._leader and super()._may_accept(source, page)

    def _is_incomplete(self, part: SnapshotPart) -> bool:
        """Raise instead of returning True, because the leader is the only source."""
        is_needed = part.number == 0 and not set(self._missing_machines).issubset(skipped_machines(part.content))
        if is_needed or super()._is_incomplete(part):
            raise MissingMachineError(self._missing_machines)
        return False
