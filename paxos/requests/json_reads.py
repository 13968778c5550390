"""Serves published reads of the log, `{"read": REVISION, "reply": NAME}`, with a page or a rejection.

Revision 0 means the oldest untrimmed entry. A page includes the cluster id, because a revision is meaningless in the
log of another cluster with the same name.

Only the leader sends pages. After a read arrives, the leader asks a quorum to confirm that it still leads (queries.py).
The read then waits until the store has every slot that the confirmation covers. A page's end is therefore above every
entry that was chosen before the read, even if another node has taken over unnoticed.

Writes have priority: reads are served one at a time, and each page is followed by a pause proportional to its cost. A
timer drives all of this, so the role observes no slots and adds nothing to the write path.
"""

from collections import OrderedDict, deque
from collections.abc import Iterator
from math import inf
from typing import assert_never, get_args

import msgspec
from msgspec import Raw, Struct

from redpaxos.paxos.batch import entries_of
from redpaxos.paxos.context import NodeContext
from redpaxos.paxos.effects import NOTHING, Announcement, Effects, StartTimer, merge_effects, sending_local
from redpaxos.paxos.groups import LOG
from redpaxos.paxos.messages.local import Deposed, Elected, Expired, JsonRead
from redpaxos.paxos.messages.wire import OVERLOADED
from redpaxos.paxos.published.channels import chosen_texts, reply_channel
from redpaxos.paxos.requests.queries import ConfirmEnd, EndConfirmed
from redpaxos.paxos.storage.reader import StoreReader
from redpaxos.paxos.storage.records import Learned
from redpaxos.paxos.values import Entry

JsonReadMessage = JsonRead | EndConfirmed | Elected | Deposed | Expired

NEXT_READ = "next published read"

# The size of a page without a `limit`. With one, a page may hold more bytes.
_PAGE_ENTRY_COUNT = 1000
_PAGE_BYTES = 64 * 1024
_LIMITED_PAGE_BYTES = 1024 * 1024
# The store is read in steps of this size.
_SCAN_BYTES = 32 * 1024
_WAITING_COUNT = 1000
# This prevents one consumer from filling the queue.
_WAITING_COUNT_PER_NAME = 64
# The components of a page's estimated cost to the leader.
_READ_SECONDS = 500e-6
_SLOT_SECONDS = 12e-6
_ENTRY_SECONDS = 1e-6
_BYTE_SECONDS = 8e-9
# A page ends with the slot that reaches this cost, which bounds how long a write waits behind it. Each read also waits
# for the writes in flight, so with much smaller pages a consumer could not catch up with a busy publisher.
_PAGE_SECONDS = 0.02
# The pause after a page equals its cost. It is longer while the log grows, and longer still while many reads are
# pending.
_WRITE_PAUSE_FACTOR = 3
_FLOOD_COUNT = 32
_FLOOD_PAUSE_FACTOR = 4
# How often a confirmed read checks whether the store has its slots.
_POLL_SECONDS = 0.001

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


class _Refusal(Struct, omit_defaults=True, kw_only=True):
    read: int
    reason: str
    cluster_id: str = ""
    first_revision: int = 0
    id: str = ""


class _WaitingRead(Struct):
    read: JsonRead
    number: int
    deadline_milliseconds: float


def _reply(read: JsonRead, answer: _Page | _Refusal) -> Effects:
    return Effects(announce=(Announcement(reply_channel(read.reply), msgspec.json.encode(answer)),))


def _refuse(read: JsonRead, reason: str) -> Effects:
    return _reply(read, _Refusal(read=read.first_revision, reason=reason, id=read.id))


class JsonReadHandler:
    """Handles the published reads of the log on a node that may lead."""

    handles = get_args(JsonReadMessage)

    def __init__(self, context: NodeContext, store_reader: StoreReader) -> None:
        self._settings = context.settings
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
            return _refuse(read, _NO_LEADER)
        if self._waiting_count >= _WAITING_COUNT or len(self._waiting.get(read.reply, ())) >= _WAITING_COUNT_PER_NAME:
            return _refuse(read, _NO_ROOM)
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
                refusals.append(_refuse(self._take(name), reason))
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
        end_slot, end_revision = self._store_reader.learned_end(LOG)
        if end_slot < self._confirmed.end_slot or self._cluster_id.is_awaited:
            return self._wait(_POLL_SECONDS)
        self._waiting.move_to_end(name)
        answer, pause_seconds = self._answer(self._take(name), end_revision)
        if end_slot > self._last_end_slot:
            pause_seconds *= _WRITE_PAUSE_FACTOR
        if self._waiting_count >= _FLOOD_COUNT:
            pause_seconds *= _FLOOD_PAUSE_FACTOR
        self._last_end_slot = end_slot
        return answer + self._wait(pause_seconds)

    def _wait(self, seconds: float) -> Effects:
        self._is_timer_running = True
        return Effects(timers=(StartTimer(NEXT_READ, seconds),))

    def _answer(self, read: JsonRead, end_revision: int) -> tuple[Effects, float]:
        """Return the response and its cost in seconds. A read of a trimmed revision is told where the log starts."""
        first_revision = self._store_reader.horizon(LOG).first_revision
        start = read.first_revision or first_revision
        cluster_id = self._cluster_id.known
        if start < first_revision:
            reason = f"revision {start} is trimmed: the log begins at revision {first_revision}"
            refusal = _Refusal(
                read=start, reason=reason, cluster_id=cluster_id, first_revision=first_revision, id=read.id
            )
            return _reply(read, refusal), _READ_SECONDS
        end_revision = max(end_revision, first_revision)
        entries, cost_seconds = self._read_entries(start, end_revision, read.limit)
        texts = list(map(Raw, chosen_texts(LOG, entries)))
        page = _Page(
            read=read.first_revision,
            entries=texts,
            cluster_id=cluster_id,
            first_revision=first_revision,
            next_revision=start + len(texts),
            end_revision=end_revision,
            id=read.id,
        )
        return _reply(read, page), cost_seconds

    def _read_entries(self, start: int, end_revision: int, limit: int) -> tuple[list[Entry], float]:
        """Return a page of entries starting at `start`, and its cost in seconds."""
        entries: list[Entry] = []
        cost_seconds = _READ_SECONDS
        first = self._store_reader.learned_at_revision(LOG, start) if start < end_revision else None
        if first is None:
            return entries, cost_seconds
        size = 0
        limit_count = limit or _PAGE_ENTRY_COUNT
        limit_bytes = _LIMITED_PAGE_BYTES if limit else min(_PAGE_BYTES, self._settings.page_bytes)
        for slot in self._slots_from(first.slot):
            size += len(slot.value)
            cost_seconds += _SLOT_SECONDS + slot.command_count * _ENTRY_SECONDS + len(slot.value) * _BYTE_SECONDS
            if slot.command_count:
                entries += [entry for entry in entries_of(slot, self._store_reader) if entry.revision >= start]
            if cost_seconds >= _PAGE_SECONDS or size >= limit_bytes or len(entries) >= limit_count:
                break
        return entries[:limit_count], cost_seconds

    def _slots_from(self, first_slot: int) -> Iterator[Learned]:
        """Yield the stored slots, starting at `first_slot`."""
        while slots := self._store_reader.learned(LOG, first_slot, _SCAN_BYTES):
            yield from slots
            first_slot = slots[-1].slot + 1
