"""The phases of a proposer (proposer.py): idle, phase 1 and phase 2. Each holds its own state.

The *window* limits how much is in flight.
"""

from collections.abc import Iterable

from msgspec import Struct

from redpaxos.protocol.ballot import END_SLOT, ZERO, Ballot
from redpaxos.protocol.effects import ACCEPTORS, Effects, Send, Timer
from redpaxos.protocol.messages.local import Proposed
from redpaxos.protocol.messages.wire import Accept, Prepare, Promise, Vote
from redpaxos.protocol.quorum import Quorum
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.slots.batch import encode_batch, in_pages
from redpaxos.protocol.values import unpacked_size

# The limits for one resend. At least one slot is always resent.
_RESEND_SLOTS = 16
_RESEND_BYTES = 256 * 1024


class Idle(Struct):
    """Neither campaigning nor leading."""

    @property
    def ballot(self) -> Ballot:
        """Return ZERO, because no ballot is in use."""
        return ZERO


class Leading(Struct):
    """Phase 2: proposing values at this ballot, after phase 1 was won or was not needed."""

    ballot: Ballot
    # The slot of the next value. It is above every slot in flight.
    next_slot: int
    # Values proposed at this ballot and not learned yet. A slot's value never changes.
    in_flight: dict[int, bytes]
    # The size of those values.
    in_flight_bytes: int
    # Slots below this were proposed before the retry timer started, so they are overdue when it expires.
    resend_below: int = 0
    # The first slot that was not learned when the retry timer was started.
    next_slot_at_retry: int = 0
    # Slots to send again once every slot below `resent_end` is learned; in order, none twice.
    lost: list[int] = []
    # The slot after the last one that was sent again.
    resent_end: int = 0
    # True during a transfer of leadership: nothing more is proposed.
    is_paused: bool = False

    def has_room(self, settings: Settings) -> bool:
        """Return whether another slot fits the window."""
        return len(self.in_flight) < settings.window_slots and self.in_flight_bytes < settings.window_bytes

    def propose_next(self, value: bytes) -> Proposed:
        """Put the value in flight in the next slot."""
        slot = self.next_slot
        self.next_slot += 1
        self.in_flight[slot] = value
        self.in_flight_bytes += unpacked_size(value)
        return Proposed(slot, self.ballot, value)

    def take_learned(self, slot: int) -> bytes | None:
        """Remove a learned slot from the window, and return the value that was in flight there."""
        value = self.in_flight.pop(slot, None)
        if value is not None:
            self.in_flight_bytes -= unpacked_size(value)
        return value

    def accepts(self, slots: Iterable[int], learned_end: int) -> tuple[Send, ...]:
        """Return unchanged Accept messages to resend for these slots. Every slot below `learned_end` is learned."""
        return tuple(Send(ACCEPTORS, Accept(self.ballot, slot, self.in_flight[slot], learned_end)) for slot in slots)

    def note_retry_timer(self, learned_end: int) -> None:
        """Record the progress of proposing and learning at the moment when the retry timer starts."""
        self.resend_below = self.next_slot
        self.next_slot_at_retry = learned_end

    def begin_resend(self, learned_end: int) -> list[int]:
        """Return the first slots to resend, among those that were in flight when the retry timer started."""
        if not self.in_flight:
            return []
        # If slots were learned while the timer ran, beyond those that were sent again, the acceptors are only slow.
        # Then only the first slots are sent again, because more copies would not help.
        are_acceptors_slow = learned_end > max(self.next_slot_at_retry, self.resent_end)
        self.lost = sorted(slot for slot in self.in_flight if slot < self.resend_below)
        slots = self._take_lost_slots()
        if are_acceptors_slow:
            self.lost = []
        return slots

    def continue_resend(self, learned_end: int) -> list[int]:
        """Return the next slots to resend once the previous ones are learned, so a lost window needs only one retry."""
        if not self.lost or learned_end < self.resent_end:
            return []
        self.lost = [slot for slot in self.lost if slot in self.in_flight]
        return self._take_lost_slots()

    def _take_lost_slots(self) -> list[int]:
        """Remove and return the first lost slots, up to the limits for one resend."""
        pages = in_pages(self.lost[:_RESEND_SLOTS], lambda slot: len(self.in_flight[slot]), _RESEND_BYTES)
        slots = list(next(pages, ()))
        self.lost = self.lost[len(slots) :]
        self.resent_end = max(slots, default=0) + 1
        return slots


class Preparing(Struct):
    """Phase 1: collecting promises. An acceptor with many votes reports them in pages, each a separate promise."""

    ballot: Ballot
    # The first slot that was not learned when the campaign began. Promises must cover every slot from here on.
    first_slot: int
    # Values that have already been re-proposed, because a quorum has reported its votes for their slots.
    leading: Leading
    # For each acceptor that has promised, the slot up to which its votes are known; END_SLOT when all are.
    votes_known_to: dict[str, int] = {}
    # The vote with the highest ballot for each slot, among the acceptors that are not ignored.
    votes: dict[int, Vote] = {}
    # The size of the values in `votes`.
    vote_bytes: int = 0
    # Acceptors that have more votes, which are requested when the window has space.
    paused: set[str] = set()
    # Only for a decree (stale_stores.py): the votes of each acceptor.
    votes_by_acceptor: dict[str, tuple[Vote, ...]] = {}
    # Only for a decree: the acceptors whose promises do not count, because more of the others have voted for another
    # value at the same ballot.
    ignored: frozenset[str] = frozenset()

    @property
    def complete(self) -> list[str]:
        """Return the acceptors whose votes are all known, without the ignored ones."""
        known = [acceptor for acceptor, end_slot in self.votes_known_to.items() if end_slot == END_SLOT]
        return [acceptor for acceptor in known if acceptor not in self.ignored]

    def keep(self, votes: Iterable[Vote]) -> None:
        """Keep the vote with the highest ballot for each slot that is not proposed yet."""
        for vote in votes:
            if vote.slot < self.leading.next_slot:
                continue
            known = self.votes.get(vote.slot)
            if known is None or known.ballot < vote.ballot:
                # This takes the size of the replaced vote out of `vote_bytes`.
                self._take_value(vote.slot)
                self.votes[vote.slot] = vote
                self.vote_bytes += unpacked_size(vote.value)

    def repropose_next(self) -> Proposed:
        """Propose again what may have been chosen in the next slot, or a NOOP to fill the gap."""
        value = self._take_value(self.leading.next_slot)
        if value is None:
            value = encode_batch(self.ballot, ())
        return self.leading.propose_next(value)

    def repropose_rest(self) -> list[Proposed]:
        """Re-propose every value that may have been chosen, and fill the gaps. All later slots are free."""
        free_slot = max(self.votes, default=-1) + 1
        return [self.repropose_next() for _ in range(self.leading.next_slot, free_slot)]

    def learned(self, slot: int) -> None:
        """Drop a slot that has been learned. All earlier slots are learned too."""
        self._take_value(slot)
        self.leading.take_learned(slot)
        self.leading.next_slot = max(self.leading.next_slot, slot + 1)

    def _take_value(self, slot: int) -> bytes | None:
        """Remove and return the value that may have been chosen in a slot, or None if the slot has no vote."""
        vote = self.votes.pop(slot, None)
        if vote is None:
            return None
        self.vote_bytes -= unpacked_size(vote.value)
        return vote.value

    # ---- pages of votes. `learned_end` is the first slot that is not learned; no vote below it matters. --------------

    def would_leave_gap(self, acceptor: str, promise: Promise, learned_end: int) -> bool:
        """Return whether this page skips a slot whose vote the proposer still needs from this acceptor."""
        return promise.first_slot > self._first_unknown_slot(acceptor, learned_end)

    def note_votes_known_to(self, acceptor: str, end_slot: int) -> None:
        """Record how far an acceptor's votes are known.

        Ignore a duplicate page, which would trigger another request.
        """
        if end_slot > self.votes_known_to.get(acceptor, 0):
            self.votes_known_to[acceptor] = end_slot
            if end_slot < END_SLOT:
                self.paused.add(acceptor)

    def promised_end(self, quorum: Quorum) -> int:
        """Return the slot up to which a quorum has reported all its votes."""
        for end_slot in sorted(self.votes_known_to.values(), reverse=True):
            reporters = [acceptor for acceptor, known_to in self.votes_known_to.items() if known_to >= end_slot]
            if quorum.prepared(reporters):
                return end_slot
        return self.first_slot

    def unanswered(self, quorum: Quorum) -> list[str]:
        """Return the members that were asked for votes and have not replied."""
        asked = sorted(quorum.members - self.paused)
        return [acceptor for acceptor in asked if self.votes_known_to.get(acceptor, 0) < END_SLOT]

    def take_due_acceptors(self, settings: Settings) -> list[str]:
        """Unpause and return the acceptors whose next page should be requested now.

        While the stored votes fill the window, only acceptors whose votes are needed for the next slot are returned.
        """
        due = sorted(self.paused)
        if self.vote_bytes >= settings.window_bytes:
            due = [acceptor for acceptor in due if self.votes_known_to[acceptor] <= self.leading.next_slot]
        self.paused.difference_update(due)
        return due

    def ask_for_votes(self, acceptors: Iterable[str], learned_end: int) -> tuple[Send, ...]:
        """Return a request to each of these acceptors for its next page of votes."""
        return tuple(
            Send(acceptor, Prepare(self.ballot, self._first_unknown_slot(acceptor, learned_end)))
            for acceptor in acceptors
        )

    def _first_unknown_slot(self, acceptor: str, learned_end: int) -> int:
        return max(self.votes_known_to.get(acceptor, self.first_slot), learned_end)


Phase = Idle | Preparing | Leading


def proposing(proposed: list[Proposed], chosen_through: int, timers: tuple[Timer, ...]) -> Effects:
    """Send proposals to the acceptors and to the local learner. Other learners need only chosen values."""
    sends = [Send(ACCEPTORS, Accept(each.ballot, each.slot, each.value, chosen_through)) for each in proposed]
    return Effects(send=tuple(sends), timers=timers, send_local=tuple(proposed))
