"""Serves published reads of the log, `{"read": REVISION, "reply": NAME}`, with a page or a rejection.

Revision 0 means the oldest untrimmed entry. With a `"stream"`, the number is a version. selections.py reads the
entries. A page includes the cluster id, because a revision or version is meaningless in the log of another cluster with
the same name. `{"lookup": ID, "reply": NAME}` is served like a read, with the revision of that id (id_lookups.py).

Only the leader sends pages. After a read arrives, the leader asks a quorum to confirm that it still leads (queries.py).
The read then waits until the store has every slot that the confirmation covers. A page's end is therefore above every
entry that was chosen before the read, even if another node has taken over unnoticed.

Writes have priority: reads are served one at a time, and each page is followed by a pause proportional to its cost. A
timer drives all of this, so the role observes no slots and adds nothing to the write path.
"""

from bisect import bisect_right
from collections import OrderedDict, deque
from itertools import accumulate
from math import inf
from typing import assert_never, get_args

import msgspec
from msgspec import Raw, Struct
from msgspec.structs import replace

from redpaxos.paxos.context import NodeContext
from redpaxos.protocol.effects import NOTHING, Announcement, Effects, StartTimer, merge_effects, sending_local
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import Deposed, Elected, Expired, JsonRead, RestoreBegan
from redpaxos.protocol.messages.log import IdPosition, LookUpId, SelectedPage, WaitingId
from redpaxos.protocol.messages.reads import RESTORING
from redpaxos.protocol.messages.wire import OVERLOADED
from redpaxos.protocol.published.announcements import chosen_texts
from redpaxos.protocol.published.channels import reply_channel
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.protocol.values import ERASED
from redpaxos.replica.execution.erasure_barrier import ErasureBarrier
from redpaxos.replica.execution.erasures import Erasures
from redpaxos.replica.execution.replica import Replica
from redpaxos.replica.requests.id_lookups import position_of
from redpaxos.replica.requests.queries import ConfirmEnd, EndConfirmed
from redpaxos.replica.requests.selections import PageReader

JsonReadMessage = JsonRead | EndConfirmed | Elected | Deposed | RestoreBegan | Expired

NEXT_READ = "next published read"

# The size of a page without a `limit`. With one, a page may hold more bytes.
_PAGE_BYTES = 64 * 1024
_LIMITED_PAGE_BYTES = 1024 * 1024
# A shortened page may gain a `next_version`, or a longer position.
_NEXT_FIELD_BYTES = 40
_WAITING_COUNT = 1000
# This prevents one consumer from filling the queue.
_WAITING_COUNT_PER_NAME = 64
# The pause after a page equals its cost. It is longer while the log grows, and longer still while many reads are
# pending.
_WRITE_PAUSE_FACTOR = 3
_FLOOD_COUNT = 32
_FLOOD_PAUSE_FACTOR = 4
# How often a confirmed read checks whether the store has its slots.
_POLL_SECONDS = 0.001
# The cost of a lookup, which may read the index of ids from disk.
_LOOKUP_SECONDS = 0.0002

# As for proposals, "unknown:" tells the client to retry.
_NO_LEADER = "unknown: no leader is confirmed by a quorum, try later"
_NO_ROOM = f"unknown: {OVERLOADED}"


# Add new fields in the middle: a shell script may match the start or the end of a response.
class _Page(Struct, omit_defaults=True, kw_only=True):
    read: int
    entries: list[Raw]
    cluster_id: str = ""
    first_revision: int
    next_revision: int
    end_revision: int
    id: str = ""


class _StreamPage(Struct, omit_defaults=True, kw_only=True):
    read: int
    stream: str
    entries: list[Raw]
    cluster_id: str = ""
    first_version: int
    next_version: int = 0
    last_version: int
    id: str = ""


class _Refusal(Struct, omit_defaults=True, kw_only=True):
    read: int
    reason: str
    cluster_id: str = ""
    first_revision: int = 0
    stream: str = ""
    first_version: int = 0
    last_version: int = 0
    id: str = ""


class _Lookup(Struct, omit_defaults=True, kw_only=True):
    lookup: str
    # Only a refusal has a reason, and only a result has a status.
    reason: str = ""
    status: str = ""
    due: int = 0
    revision: int = 0
    trimmed: bool = False
    cluster_id: str = ""
    first_id_revision: int = 0
    id: str = ""


class _WaitingRead(Struct):
    read: JsonRead
    number: int
    deadline_milliseconds: float


def _reply(read: JsonRead, answer: _Page | _StreamPage | _Refusal | _Lookup) -> Effects:
    return Effects(announce=(Announcement(reply_channel(read.reply), msgspec.json.encode(answer)),))


def refuse_read(read: JsonRead, reason: str) -> Effects:
    """Reject a published read or lookup."""
    if read.lookup:
        return _reply(read, _Lookup(lookup=read.lookup, reason=reason, id=read.id))
    return _reply(read, _Refusal(read=read.selection.position, reason=reason, stream=read.selection.stream, id=read.id))


class JsonReadHandler:
    """Handles the published reads of the log on a node that may lead."""

    handles = get_args(JsonReadMessage)

    def __init__(
        self, context: NodeContext, store_reader: StoreReader, barrier: ErasureBarrier, replica: Replica | None = None
    ) -> None:
        self._replica = replica
        self._barrier = barrier
        self._settings = context.settings
        self._payload_limit = context.payload_limit
        self._time = context.time
        self._cluster_id = context.cluster_id
        self._store_reader = store_reader
        self._is_leader = False
        # Reply names are served round-robin, so that one consumer's flood does not starve the others.
        self._waiting: OrderedDict[str, deque[_WaitingRead]] = OrderedDict()
        self._waiting_count = 0
        # The end of the log at the last response, used to detect writes.
        self._last_end_slot = 0
        # Reads are numbered as they arrive. A confirmation covers all reads up to its number.
        self._last_number = 0
        self._requested_number = 0
        self._confirmed = EndConfirmed(number=0, end_slot=0)
        # The timer runs whenever a read waits, and during the pause after a page.
        self._is_timer_running = False

    def handle(self, source: str, message: JsonReadMessage) -> Effects:
        """Handle a read, or a message that pending reads are waiting for."""
        match message:
            case JsonRead():
                return self._add(message)
            case EndConfirmed():
                self._confirmed = message
                return self._serve_next()
            case Elected():
                self._is_leader = True
                return NOTHING
            case Deposed():
                self._is_leader = False
                return self._refuse_due(inf, _NO_LEADER)
            case RestoreBegan():
                return self._refuse_due(inf, f"unknown: {RESTORING}")
            case Expired():
                if message.timer != NEXT_READ:
                    return NOTHING
                self._is_timer_running = False
                reason = _NO_ROOM if self._confirmed.number == self._requested_number else _NO_LEADER
                return self._refuse_due(self._time.milliseconds, reason) + self._serve_next()
            case _:
                assert_never(message)

    def _add(self, read: JsonRead) -> Effects:
        if not self._is_leader:
            return refuse_read(read, _NO_LEADER)
        if self._waiting_count >= _WAITING_COUNT or len(self._waiting.get(read.reply, ())) >= _WAITING_COUNT_PER_NAME:
            return refuse_read(read, _NO_ROOM)
        self._last_number += 1
        deadline = self._time.milliseconds + 1000 * self._settings.request_timeout_seconds
        self._waiting.setdefault(read.reply, deque()).append(_WaitingRead(read, self._last_number, deadline))
        self._waiting_count += 1
        return NOTHING if self._is_timer_running else self._serve_next()

    def _take(self, name: str) -> JsonRead:
        """Remove the oldest read with this reply name."""
        read = self._waiting[name].popleft().read
        self._waiting_count -= 1
        if not self._waiting[name]:
            del self._waiting[name]
        return read

    def _refuse_due(self, milliseconds: float, reason: str) -> Effects:
        """Reject the reads whose deadline is at or before this time."""
        refusals = []
        for name, queue in list(self._waiting.items()):
            while queue and queue[0].deadline_milliseconds <= milliseconds:
                refusals.append(refuse_read(self._take(name), reason))
        return merge_effects(refusals)

    def _serve_next(self) -> Effects:
        """Serve the next read, or wait for its confirmation or its slots."""
        if not self._waiting:
            return NOTHING
        name = next(iter(self._waiting))
        number = self._waiting[name][0].number
        if number > self._requested_number:
            self._requested_number = self._last_number
            return sending_local(ConfirmEnd(self._last_number)) + self._wait(self._settings.retry_seconds)
        if number > self._confirmed.number:
            return self._wait(self._settings.retry_seconds)
        end_slot = self._store_reader.learned_end(LOG)[0]
        erasures = self._barrier.open()
        if erasures is None or end_slot < self._confirmed.end_slot or self._cluster_id.is_awaited:
            return self._wait(_POLL_SECONDS)
        self._waiting.move_to_end(name)
        answer, pause_seconds = self._answer(self._take(name), erasures)
        if end_slot > self._last_end_slot:
            pause_seconds *= _WRITE_PAUSE_FACTOR
        if self._waiting_count >= _FLOOD_COUNT:
            pause_seconds *= _FLOOD_PAUSE_FACTOR
        self._last_end_slot = end_slot
        return answer + self._wait(pause_seconds)

    def _wait(self, seconds: float) -> Effects:
        self._is_timer_running = True
        return Effects(timers=(StartTimer(NEXT_READ, seconds),))

    def _answer(self, read: JsonRead, erasures: Erasures) -> tuple[Effects, float]:
        """Return the response and its cost in seconds."""
        if read.lookup:
            position = position_of(LookUpId(0, read.lookup), self._store_reader, self._replica)
            return _reply(read, _lookup_answer(read, position, self._cluster_id.known)), _LOOKUP_SECONDS
        limit_bytes = _LIMITED_PAGE_BYTES if read.selection.limit else min(_PAGE_BYTES, self._settings.page_bytes)
        payload_bytes = self._payload_limit() if self._payload_limit else 0
        reader = PageReader(read.selection, min(limit_bytes, payload_bytes or limit_bytes), self._store_reader)
        page = reader.read(erasures)
        if not read.with_erased:
            if page.entries and page.entries[0].value == ERASED:
                first = page.entries[0]
                reason = f'revision {first.revision} is erased: read with "with_erased": true to get its entry'
                return refuse_read(read, reason), reader.cost_seconds
            page = _before_erased(page, is_stream=bool(read.selection.stream))
        return _fitting_reply(read, page, self._cluster_id.known, payload_bytes), reader.cost_seconds


def _fitting_reply(read: JsonRead, page: SelectedPage, cluster_id: str, payload_bytes: int) -> Effects:
    """Reply with as much of a page as fits in `payload_bytes`, or with all of it if that is 0."""
    describe = _stream_answer if read.selection.stream else _log_answer
    answer = describe(read, page, cluster_id)
    reply = _reply(read, answer)
    excess_bytes = len(reply.announce[0].payload) - payload_bytes
    if not payload_bytes or excess_bytes <= 0 or isinstance(answer, _Refusal) or not page.entries:
        return reply
    ends = list(accumulate([len(text) + len(",") for text in answer.entries]))
    count = bisect_right(ends, ends[-1] - excess_bytes - _NEXT_FIELD_BYTES)
    shorter = _ending_before(page, max(count, 1), is_stream=bool(read.selection.stream)) if len(ends) > 1 else page
    reply = _reply(read, describe(read, shorter, cluster_id))
    if len(reply.announce[0].payload) <= payload_bytes:
        return reply
    reason = f"revision {page.entries[0].revision} is too large for the transport's max_payload_bytes, {payload_bytes}"
    return refuse_read(read, f"{reason}: read it with a client of redpaxos")


def _ending_before(page: SelectedPage, index: int, *, is_stream: bool) -> SelectedPage:
    entry = page.entries[index]
    return replace(page, entries=page.entries[:index], next_position=entry.version if is_stream else entry.revision)


def _before_erased(page: SelectedPage, *, is_stream: bool) -> SelectedPage:
    """End a page before its first erased entry, because in many languages a missing value reads as null or 0."""
    for index, entry in enumerate(page.entries):
        if entry.value == ERASED:
            return _ending_before(page, index, is_stream=is_stream)
    return page


def _lookup_answer(read: JsonRead, position: IdPosition, cluster_id: str) -> _Lookup:
    return _Lookup(
        lookup=read.lookup,
        status=position.status,
        due=position.due if isinstance(position, WaitingId) else 0,
        revision=position.revision,
        trimmed=position.is_trimmed,
        cluster_id=cluster_id,
        first_id_revision=position.first_id_revision,
        id=read.id,
    )


def _log_answer(read: JsonRead, page: SelectedPage, cluster_id: str) -> _Page | _Refusal:
    """Return a page of the log. A read of a trimmed revision is told where the log starts."""
    start = read.selection.position
    first = page.first_revision
    if page.is_trimmed:
        reason = f"revision {start} is trimmed: the log begins at revision {first}"
        return _Refusal(read=start, reason=reason, cluster_id=cluster_id, first_revision=first, id=read.id)
    return _Page(
        read=start,
        entries=list(map(Raw, chosen_texts(LOG, page.entries))),
        cluster_id=cluster_id,
        first_revision=first,
        next_revision=page.next_position,
        end_revision=page.end_revision,
        id=read.id,
    )


def _stream_answer(read: JsonRead, page: SelectedPage, cluster_id: str) -> _StreamPage | _Refusal:
    """Return a page of a stream. A read of a trimmed version is told where the stream starts."""
    start = read.selection.position
    if page.is_trimmed:
        return _Refusal(
            read=start,
            reason=f"version {start} is trimmed: the stream begins at version {page.first_version}",
            cluster_id=cluster_id,
            stream=read.selection.stream,
            first_version=page.first_version,
            last_version=page.last_version,
            id=read.id,
        )
    return _StreamPage(
        read=start,
        stream=read.selection.stream,
        entries=list(map(Raw, chosen_texts(LOG, page.entries))),
        cluster_id=cluster_id,
        first_version=page.first_version,
        next_version=page.next_position,
        last_version=page.last_version,
        id=read.id,
    )
