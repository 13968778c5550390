"""Reads the log page by page, from any node that has everything that this client was told of."""

import secrets
import threading
import time
from collections.abc import Iterator
from typing import overload

from redpaxos.errors import ForgottenError, NotDoneError, RejectedError, TrimmedError
from redpaxos.paxos.ballot import END_SLOT
from redpaxos.paxos.groups import LOG
from redpaxos.paxos.messages.decrees import FORGOTTEN_REASON
from redpaxos.paxos.messages.log import LogStart, ReadSlots, SlotsPage
from redpaxos.paxos.messages.wire import LogPage, ReadLog
from redpaxos.paxos.storage.truncated_slots import assign_slots
from redpaxos.paxos.values import Entry
from redpaxos.rpc.connection import PAUSE_SECONDS, Connection, page_key
from redpaxos.rpc.futures import checked_seconds
from redpaxos.rpc.log_entries import LoggedSlot, logged_slot
from redpaxos.rpc.queries import find_proposer
from redpaxos.transport.base import TransportError

_ATTEMPT_SECONDS = 1.0
_FOLLOW_SECONDS = 0.2


class LogReader:
    """Reads the log. Threads may share it."""

    def __init__(self, connection: Connection, node: str) -> None:
        self._connection = connection
        # The only node to read from, if the caller named one.
        self._node = node
        # The node to read from next; empty if one must be found first.
        self._source = node
        # The highest revision of the log that this client was told of. Some nodes may not have it yet.
        self._told_revision = 0
        # This client has trimmed the log up to here. Some nodes may not know it yet.
        self.trimmed_end = 1
        self._lock = threading.Lock()

    def note_told(self, revision: int) -> None:
        """Note that this client was told of a revision. It then only reads from nodes that have it, unless the caller names one."""
        with self._lock:
            self._told_revision = max(self._told_revision, revision)

    def entries(self, from_revision: int, *, follow: bool, node: str, timeout: float) -> Iterator[Entry]:
        """Yield the entries from a revision on, as Client.entries() does."""
        if not 1 <= from_revision < END_SLOT:
            raise RejectedError(f"revisions go from 1 to {END_SLOT - 1}, found {from_revision}")
        if from_revision < self.trimmed_end:
            raise TrimmedError(self.first_revision(node=node, timeout=timeout))
        revision = from_revision
        # One number for all questions that wait, so that a node that is asked again answers once.
        waiting = secrets.randbits(60)
        patient_until = time.monotonic() + checked_seconds("timeout", timeout)
        while True:
            source, page = self._read(LOG, ReadLog(secrets.randbits(60), revision), timeout, node)
            for entry in page.entries:
                yield entry
                revision = entry.revision + 1
                self.note_told(entry.revision)
            is_behind = not node and page.end_revision <= self._told_revision
            if page.entries or not is_behind:
                patient_until = time.monotonic() + timeout
            if revision < page.end_revision:
                continue
            if not is_behind and not follow:
                return
            if is_behind and time.monotonic() > patient_until:
                self._source = self._node
                raise NotDoneError(
                    f"node {source} has not learned revision {self._told_revision} within {timeout} s, though another node has; try again"
                )
            # Read again after any answer, or after a while without one. A node that is still behind then may be stuck, so try another.
            question = ReadLog(waiting, max(revision, page.end_revision), waits=True)
            if self._page(source, LOG, question, _ATTEMPT_SECONDS) is None and is_behind:
                self._source = self._node

    def slots(self, from_slot: int, *, follow: bool, node: str, timeout: float) -> Iterator[LoggedSlot]:
        """Yield the contents of the slots from this one on, as Client.slots() does."""
        if not 0 <= from_slot < END_SLOT:
            raise RejectedError(f"slots go from 0 to {END_SLOT - 1}, found {from_slot}")
        slot = from_slot
        while True:
            _, page = self._read(LOG, ReadSlots(secrets.randbits(60), slot), timeout, node)
            found, slot = assign_slots(slot, page.slots, page.truncated_slots)
            yield from (logged_slot(number, chosen) for number, chosen in found)
            if slot >= page.end_slot:
                if not follow:
                    return
                self._connection.pause(_FOLLOW_SECONDS)

    def end_slot(self, *, node: str, timeout: float) -> int:
        """Return the first slot that the node has not executed."""
        _, page = self._read(LOG, ReadSlots(secrets.randbits(60), END_SLOT), timeout, node)
        return page.end_slot

    def learned(self, group: str, timeout: float) -> Entry | None:
        """Return the decision of a decree's group as one node knows it. Wait for it, and return None if the time is over."""
        deadline = time.monotonic() + checked_seconds("timeout", timeout)
        waiting = secrets.randbits(60)
        while True:
            source, page = self._read(group, ReadLog(secrets.randbits(60), 1), max(timeout, 2 * _ATTEMPT_SECONDS))
            if page.entries:
                return page.entries[0]
            if (left := deadline - time.monotonic()) <= 0:
                return None
            self._page(source, group, ReadLog(waiting, 1, waits=True), min(left, _ATTEMPT_SECONDS))

    def first_revision(self, *, node: str, timeout: float) -> int:
        """Return the first revision that is not trimmed."""
        try:
            self._read(LOG, ReadLog(secrets.randbits(60), 1), timeout, node)
        except TrimmedError as error:
            return max(error.first_revision, self.trimmed_end)
        return self.trimmed_end

    def end_revision(self, *, node: str, timeout: float) -> int:
        """Return the first revision that does not exist yet, as `node` knows it, or as any node and this client know it."""
        _, page = self._read(LOG, ReadLog(secrets.randbits(60), END_SLOT), timeout, node)
        return page.end_revision if node else max(page.end_revision, self._told_revision + 1)

    @overload
    def _read(self, group: str, question: ReadLog, timeout: float, node: str = "") -> tuple[str, LogPage]: ...

    @overload
    def _read(self, group: str, question: ReadSlots, timeout: float, node: str = "") -> tuple[str, SlotsPage]: ...

    def _read(self, group: str, question: ReadLog | ReadSlots, timeout: float, node: str = "") -> tuple[str, LogPage | SlotsPage]:
        """Return one page of the log, and the node that sent it: the named one, or any that answers."""
        deadline = time.monotonic() + checked_seconds("timeout", timeout)
        while (left := deadline - time.monotonic()) > 0:
            if not (source := node or self._source or self._find(deadline)):
                continue
            page = self._page(source, group, question, min(left, _ATTEMPT_SECONDS))
            if page is not None:
                return source, page
            self._source = self._node
        asked, expected = (f"node {node}", "it") if node else ("any node with the log", "one")
        raise NotDoneError(f"no answer from {asked} within {timeout} s: {self._connection.why_silent(f'is {expected} running')}")

    def _find(self, deadline: float) -> str:
        """Find a node that has the log. Returns an empty string if none answers."""
        found = find_proposer(self._connection, deadline, leading=False)
        if found is None:
            return ""
        self._source = found.node
        return found.node

    def _page(self, node: str, group: str, question: ReadLog | ReadSlots, timeout: float) -> LogPage | SlotsPage | None:
        """Return the node's answer, or None if there is none within the time."""
        with self._connection.listening(page_key(group, question.number)) as answers:
            try:
                self._connection.send(node, group, question)
            except TransportError:
                self._connection.pause(PAUSE_SECONDS)
                return None
            heard = answers.next(time.monotonic() + timeout)
        if heard is not None and isinstance(heard[1], LogStart):
            raise TrimmedError(heard[1].first_revision) if group == LOG else ForgottenError(FORGOTTEN_REASON)
        return heard[1] if heard is not None and isinstance(heard[1], LogPage | SlotsPage) else None
