"""Decide which copies of proposals without an id a new leader still has to propose.

A trim drops the values of such proposals. A node that catches up therefore cannot tell whether a trimmed command is one
of its copies, and marks those copies as *doubtful*. After a failure, it drops them.

A planned handover must neither lose nor double a proposal, so it uses their order. All proposers receive proposals in
the same order, and the leader proposes them in that order. So the copies up to that of the leader's last decision are
decided, and the later ones are not. The leader sends that decision's checksum, in case its values are trimmed too.

A bookmark identifies a copy's place in that order (bookmarks.py). Without one, only its values do. If they repeat or
copies are missing, the successor relies on the leader, which first commits what was waiting when the successor became
ready (paxos/election/leadership_transfer.py). The successor then drops all doubtful copies. If the leader ran out of
time, the successor rather doubles than loses one.

A proposal that can conflict is never doubtful. Its copy is dropped, because it must not be committed after a refusal.
"""

from collections.abc import Callable

from redpaxos.paxos.context import NodeContext
from redpaxos.protocol.command_checks import is_plain
from redpaxos.protocol.messages.leadership import Leftovers
from redpaxos.protocol.values import LogCommand
from redpaxos.replica.requests.bookmarks import Bookmarks
from redpaxos.replica.requests.early_decisions import values_checksum
from redpaxos.replica.requests.waiting_commands import WaitingCommand, WaitingCommands


class AnonymousCopies:
    """Numbers one node's copies of proposals without an id, and tracks how far the log has got in them."""

    def __init__(self, context: NodeContext, waiting: WaitingCommands, next_slot: Callable[[], int]) -> None:
        self._waiting = waiting
        self._next_slot = next_slot
        self.bookmarks = Bookmarks(context, waiting)
        # The number of the newest such proposal. Its copy has that number in its key.
        self.last_number = 0
        # The checksum of the last plain command that was executed with its values, or 0.
        self.last_checksum = 0
        # Whether a later one was executed without its values.
        self.is_last_trimmed = False
        # The copies up to this number were decided.
        self._decided_number = 0
        # The `last_checksum` of a leader that is handing over, or has handed over to this node. None otherwise.
        self.leader_checksum: int | None = None
        # Whether that leader has committed what was waiting when this node became ready.
        self.has_leader_drained = False
        # Whether any copy may be doubtful.
        self.has_doubts = False
        # Whether a decision may have been matched to the wrong doubtful copy, or to none.
        self._is_order_unknown = False

    def note_arrival(self, command: LogCommand, reply: str) -> None:
        """Number a published proposal without an id."""
        self.last_number += 1
        self.bookmarks.note_arrival(command, reply, self.last_number)

    def note_bookmark(self, bookmark: bytes) -> None:
        """Record a bookmark, after all proposals that have arrived before it."""
        self.bookmarks.note_bookmark(bookmark, self.last_number)

    def begin_drain(self) -> int:
        """Return the number of the newest copy. Have a bookmark published, unless all proposals have had an id."""
        if self.last_number or self.last_checksum:
            self.bookmarks.request()
        else:
            self.bookmarks.forget()
        return self.last_number

    def is_draining(self, number: int) -> bool:
        """Return whether the bookmark has yet to arrive, or a copy from before it or up to this number is pending."""
        return bool(self.bookmarks.awaited) or self.is_waiting_through(max(number, self.bookmarks.number))

    def leftovers(self) -> Leftovers | None:
        """Return the report for a successor, if one is possible."""
        return self.bookmarks.report(self._next_slot())

    def drop_all(self) -> None:
        """Drop all copies, and the doubts about them."""
        for _, request in list(self._waiting.numbered()):
            self._waiting.drop(request.key)
        self.resolve()

    def is_waiting_through(self, number: int) -> bool:
        """Return whether a copy with this number or a lower one is still pending."""
        return any(own <= number for own, _ in self._waiting.numbered())

    def doubt(self, request: WaitingCommand) -> None:
        """Mark a copy that may have been decided without this node recognizing it."""
        request.is_doubtful = True
        self.has_doubts = True

    def note_overflow(self) -> None:
        """Record a copy for which there was no room."""
        self._is_order_unknown = True

    def note_executed(self, command: LogCommand, request: WaitingCommand | None) -> None:
        """Record a command without an id that was executed with its values, and its copy if that has arrived."""
        if not is_plain(command):
            return
        self.last_checksum = values_checksum(command)
        self.is_last_trimmed = False
        if request is not None and isinstance(request.key, tuple):
            (self._decided_number,) = request.key
            self._is_order_unknown |= request.is_doubtful and not request.is_unique

    def note_late(self, command: LogCommand) -> None:
        """Record a copy that has arrived after its decision."""
        if values_checksum(command) == self.last_checksum:
            self._decided_number = self.last_number

    def resolve(self) -> list[WaitingCommand]:
        """End all doubts, because this node is about to propose. Return the copies that it must drop."""
        doubtful = {number: request for number, request in self._waiting.numbered() if request.is_doubtful}
        decided_number = self._last_decided(doubtful)
        self.has_doubts = False
        self._is_order_unknown = False
        for request in doubtful.values():
            request.is_doubtful = False
        return [request for number, request in doubtful.items() if number <= decided_number]

    def _last_decided(self, doubtful: dict[int, WaitingCommand]) -> int:
        """Return the number up to which the doubtful copies count as decided."""
        has_repeats = not all(request.is_unique for request in doubtful.values())
        is_order_unknown = self._is_order_unknown or has_repeats
        if self.leader_checksum is None or (is_order_unknown and self.has_leader_drained):
            return self.last_number
        if not self.is_last_trimmed:
            return self._decided_number
        equal = (
            number for number, each in self._waiting.numbered() if values_checksum(each.command) == self.leader_checksum
        )
        return min(equal, default=self._decided_number)
