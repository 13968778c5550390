"""Read the log page by page, from any node that has everything that this client was told of.

A *slot* is one place in the log as Paxos fills it, and may hold several actions. An *entry* is one value that a user
has proposed, and *revisions* number the entries. `told_revision` is the highest revision that this client has seen.
"""

import secrets
from collections.abc import Iterator

from msgspec import Struct

from redpaxos.errors import NotDoneError, RejectedError, TrimmedError
from redpaxos.paxos.ballot import END_SLOT
from redpaxos.paxos.batch import decode_batch
from redpaxos.paxos.groups import LOG
from redpaxos.paxos.messages.log import ChosenSlot, ReadSlots, SlotsPage
from redpaxos.paxos.messages.wire import LogPage, ReadLog
from redpaxos.paxos.storage.truncated_slots import assign_slots
from redpaxos.paxos.values import (
    CloseSession,
    Command,
    DigestRequest,
    Entry,
    ExpireSession,
    MajorityDigest,
    OpenSession,
    Operations,
)
from redpaxos.rpc.arguments import check_type
from redpaxos.rpc.futures import TimeBudget
from redpaxos.rpc.reads import PAGE_SECONDS
from redpaxos.rpc.thread import ClientThread

_FOLLOW_SECONDS = 0.2
"""How often a reader that follows the slots asks for new ones."""

LoggedAction = OpenSession | Operations | CloseSession | ExpireSession | DigestRequest | MajorityDigest
"""An action that gives no entry: a step in the life of a session, or a comparison of the replicas' states."""


class LoggedCommand(Struct, frozen=True):
    """A proposed value. Its `revision` is 0 if the log had its id before, because then it gave no entry."""

    revision: int
    id: str
    json: bytes  # The JSON text as the client wrote it.


class LoggedSlot(Struct, frozen=True):
    """What was chosen for a slot, and the ballot (round, node) at which it was. A slot without actions is a NOOP."""

    slot: int
    ballot: tuple[int, str]
    actions: tuple[LoggedCommand | LoggedAction, ...]


def logged_slot(slot: int, chosen: ChosenSlot) -> LoggedSlot:
    """Return the contents of a slot in the form that callers get."""
    # The slot has one revision for each of its commands, in their order. Other actions have none.
    revisions = iter(chosen.revisions)
    actions = tuple(
        LoggedCommand(next(revisions), action.id, action.value) if isinstance(action, Command) else action
        for action in decode_batch(chosen.value).actions
        if isinstance(action, Command | LoggedAction)
    )
    return LoggedSlot(slot, (chosen.ballot.round, chosen.ballot.node), actions)


class LogReader:
    """Reads the log for callers, which may share it."""

    def __init__(self, thread: ClientThread) -> None:
        self._thread = thread
        self._reads = thread.engine.reads
        self.trimmed_end = 1  # This client has trimmed the log up to here. Some nodes may not know it yet.

    def entries(self, from_revision: int, *, follow: bool, node: str, timeout: float) -> Iterator[Entry]:
        """Yield the entries from a revision on, as Client.entries() does."""
        check_type("from_revision", from_revision, int)
        if not 1 <= from_revision < END_SLOT:
            raise RejectedError(f"revisions go from 1 to {END_SLOT - 1}, found {from_revision}")
        if from_revision < self.trimmed_end:
            raise TrimmedError(self.first_revision(node=node, timeout=timeout))
        revision = from_revision
        # One number for all questions that wait, so that a node that is asked again answers once.
        waiting = secrets.randbits(60)
        budget = TimeBudget(timeout)
        seconds = timeout
        while True:
            source, page = self._entries(LOG, revision, node, seconds)
            for entry in page.entries:
                yield entry
                revision = entry.revision + 1
            # A node is behind if it lacks a revision that this client was told of. A node that the caller has named
            # never counts as behind, because the caller wants that node's view.
            is_behind = not node and page.end_revision <= self._reads.told_revision
            # The time limit runs only while the nodes are behind and give nothing.
            if page.entries or not is_behind:
                budget.renew()
            if revision >= page.end_revision:  # All that this node has is read.
                if not is_behind and not follow:
                    return
                question = ReadLog(waiting, max(revision, page.end_revision), waits=True)
                self._await_entries(source, question, budget if is_behind else None)
            # After a node that is behind, the next read gets the rest of the budget, but at least the time for a page.
            seconds = max(budget.left, min(timeout, PAGE_SECONDS)) if is_behind else timeout

    def _await_entries(self, source: str, question: ReadLog, budget: TimeBudget | None) -> None:
        """Wait a moment for the node to get further entries.

        A `budget` means that the node is behind. If such a node gets no entry, the client reads elsewhere next, and
        raises NotDoneError once the budget is used up.
        """
        left = PAGE_SECONDS if budget is None else budget.left
        page = self._thread.run(self._reads.await_page, source, LOG, question, min(left, PAGE_SECONDS))
        if page is not None or budget is None:
            return
        self._thread.post(self._reads.leave, source)  # So the next read looks for another node.
        if not left:
            problem = f"node {source} has not learned revision {self._reads.told_revision} within {budget.timeout} s"
            raise NotDoneError(f"{problem}, though another node has; try again")

    def slots(self, from_slot: int, *, follow: bool, node: str, timeout: float) -> Iterator[LoggedSlot]:
        """Yield the contents of the slots from this one on, as Client.slots() does."""
        check_type("from_slot", from_slot, int)
        if not 0 <= from_slot < END_SLOT:
            raise RejectedError(f"slots go from 0 to {END_SLOT - 1}, found {from_slot}")
        slot = from_slot
        while True:
            page = self._slots(slot, node, timeout)
            # This numbers the page's slots, skips the truncated ones, and returns where the next page begins.
            found, slot = assign_slots(slot, page.slots, page.truncated_slots)
            yield from (logged_slot(number, chosen) for number, chosen in found)
            if slot >= page.end_slot:
                if not follow:
                    return
                self._thread.pause(_FOLLOW_SECONDS)

    def end_slot(self, *, node: str, timeout: float) -> int:
        """Return the first slot that the node has not executed."""
        # No slot is that high, so the page is empty and tells only the end.
        return self._slots(END_SLOT, node, timeout).end_slot

    def learned(self, group: str, timeout: float) -> Entry | None:
        """Return the decision of a decree's group as one node knows it, or None if none comes in `timeout` seconds."""
        budget = TimeBudget(timeout)
        # One number for all questions that wait, so that a node that is asked again answers once.
        waiting = ReadLog(secrets.randbits(60), first_revision=1, waits=True)
        while True:
            # A decision is the only entry of its group. Even without time left, there is time to ask two nodes.
            source, page = self._entries(group, revision=1, node="", timeout=max(budget.left, 2 * PAGE_SECONDS))
            if page.entries:
                return page.entries[0]
            left = budget.left
            if not left:
                return None
            self._thread.run(self._reads.await_page, source, group, waiting, min(left, PAGE_SECONDS))

    def first_revision(self, *, node: str, timeout: float) -> int:
        """Return the first revision that is not trimmed."""
        try:
            # Only the error matters: a trimmed log refuses revision 1, and says where it begins.
            self._entries(LOG, revision=1, node=node, timeout=timeout)
        except TrimmedError as error:
            return max(error.first_revision, self.trimmed_end)
        return self.trimmed_end

    def end_revision(self, *, node: str, timeout: float) -> int:
        """Return the first revision that does not exist yet, as `node` knows it.

        Without `node`, any node answers, and the revisions that this client was told of count too.
        """
        # No revision is that high, so the page is empty and tells only the end.
        _, page = self._entries(LOG, END_SLOT, node, timeout)
        return page.end_revision if node else max(page.end_revision, self._reads.told_revision + 1)

    def _entries(self, group: str, revision: int, node: str, timeout: float) -> tuple[str, LogPage]:
        """Return the node that has answered, and its page of the group's entries from this revision on."""
        check_type("node", node or "", str)
        # The answer repeats the number, so a random one tells it from the answers to other questions.
        question = ReadLog(secrets.randbits(60), revision)
        return self._thread.run(self._reads.read_page, group, question, LogPage, node, timeout)

    def _slots(self, slot: int, node: str, timeout: float) -> SlotsPage:
        """Return a page of the log's slots from this one on."""
        check_type("node", node or "", str)
        question = ReadSlots(secrets.randbits(60), slot)
        _, page = self._thread.run(lambda: self._reads.read_page(LOG, question, SlotsPage, node, timeout))
        return page
