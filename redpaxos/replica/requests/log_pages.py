"""Serves pages of the log to clients: entries from a revision on, a selection of entries, or whole slots.

Each event loop iteration reads a limited number of pages, so that a leader can send heartbeats in between.
While the replica may lack an erasure, all requests are deferred (replica/execution/erasure_barrier.py).

The wait of a starting replica must not use up a client's timeout, which applies to each page. So that replica answers
with an *interim page*: an empty page, after which the client asks for the same position again.
"""

from collections import deque
from collections.abc import Sequence
from typing import assert_never, get_args

from msgspec import Struct
from msgspec.structs import replace

from redpaxos.protocol.effects import ACCEPTORS, NOTHING, Effects, Send, StartTimer, merge_effects, sending
from redpaxos.protocol.groups import LOG, is_decree
from redpaxos.protocol.hooks import Flushing, ObservingEntries
from redpaxos.protocol.messages.local import Executed, Expired, Forget, RestoreBegan, Trimmed
from redpaxos.protocol.messages.log import (
    LogStart,
    PollsRenewed,
    ReadSelection,
    ReadSlots,
    RenewPolls,
    SelectedPage,
    SlotsPage,
)
from redpaxos.protocol.messages.wire import AskVotes, LogPage, ReadLog
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.slots.packed_entries import skeletons_of
from redpaxos.protocol.slots.reading import chosen_slot, entries_from, learned_page
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.protocol.store.truncated_slots import find_truncated_slots
from redpaxos.protocol.values import VisibleEntry
from redpaxos.replica.execution.erasure_barrier import ErasureBarrier
from redpaxos.replica.execution.erasures import Erasures
from redpaxos.replica.requests.held_selections import HeldSelections
from redpaxos.replica.requests.queries import SelectionConfirmed
from redpaxos.replica.requests.selections import PageReader

CONTINUE = "go on reading"
_WAITING_COUNT = 1000
_PAGE_COUNT = 16
"""The page limit per cycle. A cycle's pages are all in memory together, and delay other messages."""
# A selected page counts once more against that limit for each such amount of its cost.
_PAGE_SECONDS = 0.002
# Requests wait for this many pauses at a closed barrier. By then, their clients have retried or left.
_PAUSE_COUNT = 250
_PAUSE_SECONDS = 0.02


class _Selecting(Struct, frozen=True, gc=False):
    """A request for a selection. It is answered once the store has every revision below `end_revision`."""

    request: ReadSelection
    end_revision: int
    # A linearizable read also waits until the store is trimmed up to here.
    first_revision: int = 0


_Deferred = ReadLog | ReadSlots | _Selecting
_Request = ReadLog | ReadSlots | ReadSelection | SelectionConfirmed | RenewPolls
LogPageMessage = _Request | Executed | Expired | Trimmed | Forget | RestoreBegan


class LogPageHandler(Flushing, ObservingEntries):
    """Handles the requests to read one group's log on one node."""

    handles = get_args(LogPageMessage)
    # This role does not need slots without entries, and never waits for one (paxos/role_group.py).
    observes = Executed
    is_idle = True

    def __init__(self, group: str, store_reader: StoreReader, settings: Settings, barrier: ErasureBarrier) -> None:
        self.group = group
        self._barrier = barrier
        self._pause_count = 0
        self._store_reader = store_reader
        self._settings = settings
        # All revisions below this one are trimmed. A forgotten decree has lost its only revision, 1.
        if is_decree(group):
            self._first_revision = 1 + store_reader.truncated(group)
        else:
            self._first_revision = store_reader.horizon(group).first_revision
        # All revisions below this one have been executed.
        self._end_revision = max(self._first_revision, store_reader.learned_end(group)[1])
        # Requests waiting for a decree or, from clients of 0.15, for the next revision, by client and number. If a
        # request is evicted, its client retries.
        self._waiting_reads: dict[tuple[str, int], ReadLog] = {}
        self._held = HeldSelections(_WAITING_COUNT)
        # The number of pages that this cycle has read.
        self._page_count = 0
        # Requests deferred to a later cycle. If the queue is full, a request is dropped and its client retries.
        self._deferred: deque[tuple[str, _Deferred]] = deque()
        # Whether the timer that resumes reading is running.
        self._is_timer_running = False

    def handle(self, source: str, message: LogPageMessage) -> Effects:
        """Read a page, or send new entries to the waiting clients."""
        match message:
            case Executed():
                return self._send_executed(message) if message.entries else NOTHING
            case ReadLog() if message.first_revision >= self._end_revision and self._open() is not None:
                return self._await_next(source, message)
            case ReadLog() | ReadSlots():
                return self._enqueue(source, message)
            case ReadSelection() if self.awaits_next(message) and self._open() is not None:
                position = message.selection.position
                page = SelectedPage(message.number, (), self._first_revision, self._end_revision, position)
                self._held.hold(source, message, page)
                return NOTHING
            case ReadSelection():
                # A linearizable request goes to the query handler first, and returns as a `SelectionConfirmed`.
                if message.is_linearizable or is_decree(self.group):
                    return NOTHING
                self._held.polls.pop((source, message.number), None)
                return self._enqueue(source, _Selecting(message, self._end_revision))
            case SelectionConfirmed(client, request):
                return self._enqueue(client, _Selecting(request, self._end_revision, self._first_revision))
            case RenewPolls():
                return self._renew(source, message)
            case Trimmed() | Forget():
                # A forgotten decree has lost its only revision, 1.
                first_revision = message.horizon.first_revision if isinstance(message, Trimmed) else 2
                self._first_revision = max(self._first_revision, first_revision)
                self._skip_to(self._first_revision)
                return NOTHING
            case RestoreBegan():
                # The clients retry, and then wait at the gate (restore_gate.py).
                self._waiting_reads.clear()
                self._held.clear()
                self._deferred.clear()
                return NOTHING
            case Expired():
                if message.timer != CONTINUE:
                    return NOTHING
                self._is_timer_running = False
                return self._send_interim_pages() + self._read_some()
            case _:
                assert_never(message)

    def awaits_next(self, request: ReadSelection) -> bool:
        """Return whether a request is a poll for future entries of the log. It is then held without the store."""
        is_poll = request.waits and not request.is_linearizable and not request.selection.stream
        return is_poll and self.group == LOG and request.selection.position >= self._end_revision

    def flush(self) -> Effects:
        """Reset the page count for the next event loop iteration."""
        self._page_count = 0
        return NOTHING

    def _skip_to(self, revision: int) -> None:
        """Advance the end of the log to this revision. If that skips entries, the clients of all polls must retry."""
        if revision > self._end_revision:
            self._end_revision = revision
            self._waiting_reads = {}
            self._held.clear()

    def _renew(self, client: str, message: RenewPolls) -> Effects:
        """Report which of a client's polls are not waiting here."""
        self._held.renew(client, set(message.polls))
        callers = ((client, number) for number in message.polls)
        missing = tuple(each[1] for each in callers if each not in self._held.polls and each not in self._waiting_reads)
        return sending(client, PollsRenewed(message.number, missing, self._end_revision))

    def _enqueue(self, source: str, message: _Deferred) -> Effects:
        """Serve a request through the queue, so that it does not overtake a deferred one."""
        is_retry = self._pause_count and (source, message) in self._deferred
        if len(self._deferred) < _WAITING_COUNT and not is_retry:
            self._deferred.append((source, message))
        return NOTHING if self._is_timer_running else self._read_some()

    def _read_some(self) -> Effects:
        """Serve the oldest requests, up to the limit for this event loop iteration."""
        if (erasures := self._open()) is None:
            return self._pause()
        self._pause_count = 0
        answers: list[Effects] = []
        while self._deferred and self._page_count < _PAGE_COUNT:
            if self._awaits_store(self._deferred[0][1]):
                break
            self._page_count += 1
            answers.append(self._answer(*self._deferred.popleft(), erasures))
        if self._deferred:
            self._is_timer_running = True
            answers.append(Effects(timers=(StartTimer(CONTINUE, 0.0),)))
        return merge_effects(answers)

    def _open(self) -> Erasures | None:
        """Return the set that hides erased values, or None if reads must wait. An empty log has nothing to hide."""
        return self._barrier.open() if self._end_revision > 1 else Erasures()

    def _pause(self) -> Effects:
        """Try the deferred requests again later, or drop them if the barrier stays closed."""
        self._pause_count = (self._pause_count + 1) % _PAUSE_COUNT
        if not self._pause_count:
            self._deferred.clear()
            return NOTHING
        self._is_timer_running = True
        return Effects(timers=(StartTimer(CONTINUE, _PAUSE_SECONDS),))

    def _send_interim_pages(self) -> Effects:
        """Answer the deferred requests of a starting replica. The clients of one that is behind try another node."""
        if self._barrier.is_behind or self._open() is not None:
            return NOTHING
        pages = []
        requests = self._deferred
        self._deferred = deque()
        for source, message in requests:
            if (page := self._interim_page(message)) is not None:
                pages.append(Send(source, page))
            else:
                self._deferred.append((source, message))
        return Effects(send=tuple(pages))

    def _interim_page(self, message: _Deferred) -> LogPage | LogStart | SlotsPage | SelectedPage | None:
        """Return a response that has no values, or None if the request has to wait."""
        if isinstance(message, ReadSlots):
            return SlotsPage(
                message.number, (), self._store_reader.learned_end(self.group)[0], (), self._barrier.erased_end
            )
        if isinstance(message, ReadLog):
            if max(message.first_revision, 1) < self._first_revision:
                return LogStart(message.number, self._first_revision, self._end_revision)
            return None if message.waits else LogPage(message.number, (), self._end_revision, self._barrier.erased_end)
        request = message.request
        lacks_versions = request.selection.stream and not self._has_last_versions()
        if request.waits or request.is_linearizable or lacks_versions or self._awaits_store(message):
            return None
        page = PageReader(request.selection, 0, self._store_reader).interim_page(request.number)
        return None if page is None else replace(page, erased_end=self._barrier.erased_end)

    def _awaits_store(self, message: _Deferred) -> bool:
        """Return whether the request needs an entry or a trim that is executed but not yet written to the store."""
        if isinstance(message, _Selecting):
            if message.first_revision > 1 and self._store_reader.horizon(LOG).first_revision < message.first_revision:
                return True
            return max(self._first_revision, self._store_reader.learned_end(self.group)[1]) < message.end_revision
        if not isinstance(message, ReadLog) or not message.waits:
            return False
        revision = max(message.first_revision, 1)
        is_executed = self._first_revision <= revision < self._end_revision
        return is_executed and revision >= self._store_reader.learned_end(self.group)[1]

    def _answer(self, source: str, message: _Deferred, erasures: Erasures) -> Effects:
        """Read the requested page of entries or slots.

        If the entries are trimmed, report where the log starts.
        """
        if isinstance(message, _Selecting):
            return self._select(source, message.request, erasures)
        if isinstance(message, ReadLog):
            first_revision = max(message.first_revision, 1)
            if first_revision < self._first_revision:
                return sending(source, LogStart(message.number, self._first_revision, self._end_revision))
            entries = entries_from(self.group, first_revision, self._settings.page_bytes, self._store_reader)
            page = LogPage(message.number, erasures.hide(entries), self._end_revision, self._barrier.erased_end)
            # An executed entry reaches the store only after its cycle, so the page may still be empty.
            return sending(source, page) if entries else self._await_next(source, message)
        found = learned_page(self.group, message.first_slot, self._settings.page_bytes, self._store_reader)
        slots = tuple(chosen_slot(learned, self._store_reader, erasures) for learned in found)
        # The page also lists the ranges of slots that are missing because they are truncated.
        truncated_slots = find_truncated_slots(found, self.group, message.first_slot, self._store_reader)
        end_slot = self._store_reader.learned_end(self.group)[0]
        return sending(source, SlotsPage(message.number, slots, end_slot, truncated_slots, self._barrier.erased_end))

    def _select(self, source: str, request: ReadSelection, erasures: Erasures) -> Effects:
        """Send a page of a selection. If the request waits and the selection has nothing more, hold the request."""
        selection = request.selection
        if selection.stream and not self._has_last_versions():
            # The request is dropped like a lost message, so its client asks another node.
            return NOTHING
        reader = PageReader(selection, self._settings.page_bytes, self._store_reader)
        page = replace(reader.read(erasures, request.number), erased_end=erasures.end_slot)
        self._page_count += int(reader.cost_seconds / _PAGE_SECONDS)
        if request.is_linearizable:
            return sending(source, replace(page, is_linearizable=True))
        if not request.waits or not _is_exhausted(request, page):
            return sending(source, page)
        if page.end_revision < self._end_revision:
            # The store lacks the latest entries, and no later slot would wake the request for them.
            self._deferred.append((source, _Selecting(request, self._end_revision)))
            return NOTHING
        self._held.hold(source, request, page)
        return NOTHING

    def _has_last_versions(self) -> bool:
        """Return whether the store has every stream's last version as of the end that a page would report.

        A replica that catches up takes its peer's horizon first. Until it reaches that horizon, it lacks trimmed
        entries, and those that have superseded the versions of removed slots (replica/execution/purge.py).
        """
        horizon = self._store_reader.horizon(self.group)
        end_slot, end_revision = self._store_reader.learned_end(self.group)
        return end_slot >= horizon.end_slot and max(end_revision, horizon.first_id_revision) >= horizon.first_revision

    def _wake_selections(self, entries: Sequence[VisibleEntry]) -> Effects:
        """Answer or queue the held polls that these new entries concern."""
        pages, requests = self._held.wake(entries)
        queued = [self._enqueue(name, _Selecting(each, self._end_revision)) for name, each in requests]
        return merge_effects([Effects(send=tuple(pages)), *queued]) if pages or queued else NOTHING

    def _await_next(self, source: str, message: ReadLog) -> Effects:
        """Queue the request until the next entry exists. If `waits` is false, send an empty page instead."""
        if not message.waits:
            return sending(source, LogPage(message.number, (), self._end_revision, self._barrier.erased_end))
        # Evict the oldest request. Its client retries.
        if len(self._waiting_reads) >= _WAITING_COUNT:
            del self._waiting_reads[next(iter(self._waiting_reads))]
        self._waiting_reads[source, message.number] = message
        # A missed decree decision is never resent, so the learner asks the acceptors.
        return sending(ACCEPTORS, AskVotes(first_slot=0, last_slot=0)) if is_decree(self.group) else NOTHING

    def _send_executed(self, message: Executed) -> Effects:
        """Send a slot's new entries to every client that is waiting for the next revision."""
        skeletons = skeletons_of(message.entries)
        if skeletons[0].revision > self._end_revision:
            self._held.clear()  # The replica has skipped entries, which might belong to any selection.
        self._end_revision = max(self._end_revision, skeletons[-1].revision + 1)
        if not self._waiting_reads and not self._held.polls:
            return NOTHING
        if (erasures := self._open()) is None:
            return self._defer_polls()
        # The replica may have executed later slots already.
        entries = erasures.hide_in_slot(message.entries)
        woken = self._wake_selections(entries) if self._held.polls else NOTHING
        if not self._waiting_reads:
            return woken
        reads = self._waiting_reads
        self._waiting_reads = {}
        pages = tuple(Send(name, self._page(read, entries)) for (name, _), read in reads.items())
        return Effects(send=pages) + woken

    def _defer_polls(self) -> Effects:
        """Queue all polls, so that they are read from the store once the barrier opens."""
        polls: list[tuple[str, _Deferred]] = [(name, read) for (name, _), read in self._waiting_reads.items()]
        polls += [(name, _Selecting(each, self._end_revision)) for (name, _), (each, _) in self._held.polls.items()]
        self._waiting_reads = {}
        self._held.clear()
        return merge_effects([self._enqueue(*poll) for poll in polls])

    def _page(self, read: ReadLog, entries: Sequence[VisibleEntry]) -> LogPage:
        """Return a page with the new entries for a waiting client.

        The page is empty unless the entries include the revision that the client asked for.
        """
        has_next = entries[0].revision <= read.first_revision
        wanted = tuple(entry for entry in entries if has_next and entry.revision >= read.first_revision)
        return LogPage(read.number, wanted, self._end_revision, self._barrier.erased_end)


def _is_exhausted(request: ReadSelection, page: SelectedPage) -> bool:
    """Return whether a page has no entries, and only later entries of the log can change that."""
    if page.entries or page.slots or page.is_trimmed:
        return False
    selection = request.selection
    if selection.stream:
        return True
    if request.is_renewed:
        return page.next_position >= page.end_revision
    # A filtered page that has scanned anything is sent, so that the client's position keeps ahead of retention.
    return page.next_position == (selection.position or page.first_revision)
