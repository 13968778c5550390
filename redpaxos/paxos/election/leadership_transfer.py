"""Leadership transfer, the leader's side: hands leadership to another node.

A client can request a transfer, and a leader starts one before it shuts down.
1. The leader asks whether the transferee is ready, and keeps proposing meanwhile. The transferee is ready once it has
   learned what is chosen and can reach a quorum. It may lack copies of the proposals without an id that were published
   earlier. Those are not retried, so the leader first commits them, in up to half of the remaining time. At
   least half an election timeout remains.
2. The leader pauses proposing until everything in flight is chosen. Then it instructs the transferee to campaign.
3. If the transferee does not appear as leader within an election timeout, the old leader resumes.
   A leader that is about to stop then commits its proposals without an id, in half an election timeout, and resigns.

So nothing is in flight when the leader changes, and the new leader gets all waiting commands. The safety of phases 1
and 2 is not affected. Ongaro, "Consensus: Bridging Theory and Practice", section 3.10; see
docs/internals/protocol.md#leadership-transfer.

A leader that cannot run a replicated class keeps looking for a node that can. Each such transfer shrinks the leader's
set of broken classes, so leadership does not flap. A leader that is short of disk space looks for a node that is not.

A hung leader keeps looking for any node that can lead. It receives no votes, and would wait forever in step 2. So it
resigns in favour of the first node that is ready, whose phase 1 recovers the proposals in flight.

A *tick* is one expiry of the transfer's timer, which fires twice per heartbeat. Each tick resends the last message.
"""

from collections import OrderedDict
from typing import Protocol, assert_never, get_args

from msgspec import Struct

from redpaxos.paxos.consensus.log_proposer import LogProposer
from redpaxos.paxos.context import NodeContext
from redpaxos.paxos.election.class_support import ClassSupport
from redpaxos.protocol.ballot import ZERO, Ballot
from redpaxos.protocol.effects import (
    EVERYONE,
    NOTHING,
    PROPOSERS,
    CancelTimer,
    Effects,
    Send,
    StartTimer,
    sending,
    sending_local,
)
from redpaxos.protocol.messages.leadership import AskReady, Leftovers, Ready, Resigned, TakeOver
from redpaxos.protocol.messages.local import (
    HEARTBEAT,
    Deposed,
    Elected,
    Expired,
    Following,
    HangChanged,
    NothingInFlight,
    PauseProposing,
    PrepareToStop,
    ReadyToStop,
    ResumeProposing,
    SlotsAwaited,
    StepDown,
)
from redpaxos.protocol.messages.wire import OVERLOADED, LeadershipTransferred, OutcomeKind, TransferLeadership

LeadershipTransferMessage = (
    TransferLeadership | PrepareToStop | HangChanged | Ready | NothingInFlight | Elected | Deposed | Following | Expired
)

LEADERSHIP_TRANSFER = "hand over"
_TICKS_PER_HEARTBEAT = 2
# The maximum number of open requests, and of cached responses.
_ANSWER_COUNT = 100
# A leader that needs a successor looks for one on each of the first N heartbeats, and then on every Nth.
_SEARCH_HEARTBEATS = 20


class Copies(Protocol):
    """The leader's copies of proposals without an id (replica/requests/anonymous_copies.py)."""

    last_number: int
    last_checksum: int

    def is_waiting_through(self, number: int) -> bool:
        """Return whether a copy with this number or a lower one is still pending."""
        ...

    def begin_drain(self) -> int:
        """Have a bookmark published (replica/requests/bookmarks.py), and return the number of the newest copy."""
        ...

    def is_draining(self, number: int) -> bool:
        """Return whether the bookmark has yet to arrive, or a copy from before it or up to this number is pending."""
        ...

    def leftovers(self) -> Leftovers | None:
        """Return the report for a successor, if one is possible."""
        ...


class NotTransferring(Struct):
    """No transfer is in progress."""


class AwaitingReady(Struct):
    """Asking whether the transferee is ready. The leader still proposes."""

    # Empty if the first node that is ready should lead.
    transferee: str
    # Ticks of the timer until the leader gives up.
    ticks_left: int
    # From the first `Ready` on: the leader's newest copy then, and the `ticks_left` at which it stops waiting for it.
    awaited_number: int | None = None
    spare_ticks: int = 0


class ProposingPaused(Struct):
    """Proposing is paused. The transferee is instructed to take over once nothing is in flight."""

    transferee: str
    ticks_left: int
    # Whether `TakeOver` or `Resigned` was sent. From then on the transferee may lead, even if this node never knows.
    is_take_over_sent: bool = False
    # As in TakeOver.
    has_drained: bool = False


class Draining(Struct):
    """No node has taken over from this stopping leader. It commits its copies up to this number before it resigns."""

    awaited_number: int
    ticks_left: int


class LeadershipTransfer:
    """The leadership transfer of the log, on one node."""

    handles = get_args(LeadershipTransferMessage)

    def __init__(
        self, context: NodeContext, proposer: LogProposer, copies: Copies, classes: ClassSupport | None = None
    ) -> None:
        self._node = context.node
        self._members = context.quorum.members
        self._priority = context.priority
        # A client's request carries the incarnation that it is meant for.
        self._incarnation = context.incarnation
        self._proposer = proposer
        self._copies = copies
        self._classes = classes
        self._room = context.room
        self._is_hung = False
        # How many heartbeats in a row this leader has needed a successor.
        self._search_heartbeats = 0
        settings = context.settings
        tick_seconds = settings.heartbeat_seconds / _TICKS_PER_HEARTBEAT
        self._timer = StartTimer(LEADERSHIP_TRANSFER, tick_seconds)
        # How long a transferee may take to get ready.
        self._ready_ticks = max(1, round(settings.request_timeout_seconds / tick_seconds))
        # How long proposing may be paused.
        self._take_over_ticks = max(1, round(settings.election_timeout_seconds / tick_seconds))
        # The leader that this node knows, or empty.
        self._leader = ""
        # The ballot that this node leads with, or ZERO.
        self._ballot: Ballot = ZERO
        self.phase: NotTransferring | AwaitingReady | ProposingPaused | Draining = NotTransferring()
        # Whether this node is about to stop.
        self._is_stopping = False
        # The open requests by client and attempt, each with its transferee.
        self._open_requests: dict[tuple[str, int], str] = {}
        # The latest responses. A duplicate request gets the same response, and is not executed again.
        self._answered: OrderedDict[tuple[str, int], LeadershipTransferred] = OrderedDict()

    def handle(self, source: str, message: LeadershipTransferMessage) -> Effects:
        """Handle a request, or an event that the transfer waits for."""
        match message:
            case TransferLeadership() if message.incarnation != self._incarnation:
                # The request is for another incarnation of this node, which may have executed it already.
                return NOTHING
            case TransferLeadership():
                return self._transfer(source, message)
            case PrepareToStop():
                return self._prepare_to_stop()
            case HangChanged():
                self._is_hung = message.is_hung
                self._search_heartbeats = 0
                return NOTHING
            case Ready():
                return self._ready(source, message)
            case NothingInFlight():
                return self._nothing_in_flight()
            case Elected():
                self._ballot = message.ballot
                self._search_heartbeats = 0
                # A transfer that is still open began in this node's previous term, and has failed.
                return self._end(self._failure_kind(), "the former leader was elected again")
            # A transfer stays open, because only the next `Following` shows whether the transferee has won.
            case Deposed():
                self._ballot = ZERO
                return NOTHING
            case Following():
                return self._following(message.leader)
            case Expired() if message.timer == HEARTBEAT:
                return self._search_successor()
            case Expired():
                return self._tick() if message.timer == LEADERSHIP_TRANSFER else NOTHING
            case _:
                assert_never(message)

    # ---- requests ----------------------------------------------------------------------------------------------------

    def _transfer(self, source: str, message: TransferLeadership) -> Effects:
        """Begin the transfer that a client requests, or reply with the reason why it cannot begin."""
        request = (source, message.attempt)
        if request in self._answered:
            return sending(source, self._answered[request])
        # A duplicate request gets its response when the transfer ends.
        if request in self._open_requests:
            return NOTHING
        if message.transferee == self._leader:
            return self._answer(request, OutcomeKind.DONE, "")
        if self._ballot == ZERO:
            if self._leader:
                return self._answer(request, OutcomeKind.REDIRECT, "another node leads")
            return self._answer(request, OutcomeKind.NOT_DONE, "nobody leads")
        if isinstance(self.phase, Draining):
            return self._answer(request, OutcomeKind.NOT_DONE, "the leader is stopping")
        if isinstance(self.phase, AwaitingReady | ProposingPaused) and self.phase.transferee != message.transferee:
            reason = f"leadership is passing to {self.phase.transferee or 'another node'}"
            return self._answer(request, OutcomeKind.NOT_DONE, reason)
        if len(self._open_requests) >= _ANSWER_COUNT:
            return self._answer(request, OutcomeKind.NOT_DONE, OVERLOADED)
        self._open_requests[request] = message.transferee
        # If a transfer to the same node is already in progress, the request just waits for it to finish.
        if isinstance(self.phase, NotTransferring):
            return self._ask_ready(message.transferee, self._ready_ticks)
        return NOTHING

    def _prepare_to_stop(self) -> Effects:
        """Transfer leadership to the first node that is ready, because this node is about to stop.

        Give up after the time that the other nodes would need to detect this node's failure.
        """
        self._is_stopping = True
        if self._ballot == ZERO:
            return sending_local(ReadyToStop())
        # A transfer that has already paused proposing continues, and this node stops when it finishes.
        is_ending = isinstance(self.phase, ProposingPaused | Draining)
        return NOTHING if is_ending else self._ask_ready("", self._take_over_ticks)

    def _search_successor(self) -> Effects:
        """Look for a node with more replicated classes or disk space than this leader, or any if this one is hung.

        No transfer begins until such a node replies, so the search does not block other transfers.
        """
        broken = self._classes.known_broken() if self._classes and self._ballot != ZERO else frozenset()
        is_unfit = self._is_hung or self._room.is_short
        needs_successor = bool(broken) or (is_unfit and self._ballot != ZERO)
        self._search_heartbeats = self._search_heartbeats + 1 if needs_successor else 0
        is_due = self._search_heartbeats < _SEARCH_HEARTBEATS or self._search_heartbeats % _SEARCH_HEARTBEATS == 0
        if not (needs_successor and is_due and isinstance(self.phase, NotTransferring)):
            return NOTHING
        classes = () if is_unfit else tuple(sorted(broken))
        request = AskReady(self._ballot, self._proposer.next_slot, classes, needs_room=not self._is_hung)
        return sending(PROPOSERS, request) + sending_local(SlotsAwaited(self._proposer.next_slot))

    def _ask_ready(self, transferee: str, ticks: int) -> Effects:
        self.phase = AwaitingReady(transferee, ticks)
        return self._ask_again(self.phase)

    def _ask_again(self, phase: AwaitingReady) -> Effects:
        """Ask the transferee whether it is ready, or ask all proposers if there is no transferee yet.

        Also broadcast the decisions that those nodes need in order to catch up.
        """
        request = Send(phase.transferee or PROPOSERS, AskReady(self._ballot, self._proposer.next_slot))
        return Effects(send=(request,), timers=(self._timer,), send_local=(SlotsAwaited(self._proposer.next_slot),))

    # ---- the transferee ----------------------------------------------------------------------------------------------

    def _ready(self, source: str, message: Ready) -> Effects:
        """Pause proposing, because a suitable node is ready to take over.

        A node also volunteers if its priority is higher than the leader's. SlotsAwaited flushes the decisions that the
        leader has held back, so that the transferee knows all chosen slots.
        """
        # Ignore a reply to an earlier ballot.
        if message.ballot != self._ballot or not self._is_acceptable(source, message.priority):
            return NOTHING
        if message.priority == 0:
            return self._end(OutcomeKind.REJECTED, f"{source} has priority 0, so it never leads")
        was_idle = isinstance(self.phase, NotTransferring)
        if not self._is_hung and self._awaits_copies(source):
            # Each tick asks again, and so brings another `Ready`.
            return Effects(timers=(self._timer,)) if was_idle else NOTHING
        awaited_number = self.phase.awaited_number if isinstance(self.phase, AwaitingReady) else None
        has_drained = awaited_number is not None and not self._copies.is_waiting_through(awaited_number)
        self.phase = ProposingPaused(
            source, self._take_over_ticks, is_take_over_sent=self._is_hung, has_drained=has_drained
        )
        pause = Effects(
            timers=(self._timer,), send_local=(SlotsAwaited(self._proposer.next_slot), PauseProposing(source))
        )
        if not self._is_hung:
            return pause
        resigned = Resigned(self._ballot, source, self._copies.last_checksum)
        return pause + sending(EVERYONE, resigned) + sending_local(StepDown())

    def _awaits_copies(self, transferee: str) -> bool:
        """Keep the phase AwaitingReady while proposals that the transferee may lack are pending. Return whether so."""
        if not isinstance(self.phase, AwaitingReady):
            self.phase = AwaitingReady(transferee, self._ready_ticks)
        phase = self.phase
        if phase.awaited_number is None:
            phase.awaited_number = self._copies.begin_drain()
            # Even a `Ready` in the last tick must leave time for the bookmark. Without it, equal values can be lost.
            phase.ticks_left = max(phase.ticks_left, self._take_over_ticks // 2)
            phase.spare_ticks = max(1, phase.ticks_left // 2)
        return phase.ticks_left > phase.spare_ticks and self._copies.is_draining(phase.awaited_number)

    def _is_acceptable(self, source: str, priority: int) -> bool:
        """Return whether the leader should act on a `Ready` from `source` in the current phase.

        A volunteer needs a higher priority than the leader. If all proposers were asked, any node that may lead is
        accepted.
        """
        match self.phase:
            case NotTransferring() if self._search_heartbeats:
                return priority > 0
            case NotTransferring():
                return priority > self._priority
            case AwaitingReady(transferee=""):
                return priority > 0
            case AwaitingReady(transferee=transferee):
                return transferee == source
            case ProposingPaused() | Draining():
                return False
            case _:
                assert_never(self.phase)

    def _nothing_in_flight(self) -> Effects:
        """Send the first `TakeOver` to the transferee, now that all of the paused leader's proposals are chosen."""
        phase = self.phase
        if not isinstance(phase, ProposingPaused) or phase.is_take_over_sent:
            return NOTHING
        phase.is_take_over_sent = True
        phase.ticks_left = self._take_over_ticks
        return self._send_take_over(phase)

    def _send_take_over(self, phase: ProposingPaused) -> Effects:
        take_over = TakeOver(self._ballot, self._copies.last_checksum, phase.has_drained, self._copies.leftovers())
        return Effects(send=(Send(phase.transferee, take_over),), timers=(self._timer,))

    def _following(self, leader: str) -> Effects:
        """Record the leader. If another node leads, end the transfer: a success if that node is the transferee."""
        self._leader = leader
        if leader in ("", self._node) or isinstance(self.phase, NotTransferring):
            return NOTHING
        return self._end(self._failure_kind(), f"{leader} leads")

    # ---- time --------------------------------------------------------------------------------------------------------

    def _tick(self) -> Effects:
        """Resend the last message, which may have been lost, or give up after the last tick."""
        phase = self.phase
        if isinstance(phase, NotTransferring):
            return NOTHING
        phase.ticks_left -= 1
        if isinstance(phase, Draining):
            may_drain = phase.ticks_left > 0 and self._ballot != ZERO
            if may_drain and self._copies.is_draining(phase.awaited_number):
                return Effects(timers=(self._timer,))
            self.phase = NotTransferring()
            return self._resign()
        if phase.ticks_left <= 0:
            return self._end(self._failure_kind(), self._failure_reason(phase))
        awaits_votes = isinstance(phase, ProposingPaused) and not phase.is_take_over_sent
        # There is nothing to resend if this node no longer leads, or has not sent `TakeOver` yet.
        if self._ballot == ZERO or awaits_votes:
            return Effects(timers=(self._timer,))
        return self._ask_again(phase) if isinstance(phase, AwaitingReady) else self._send_take_over(phase)

    def _failure_reason(self, phase: AwaitingReady | ProposingPaused) -> str:
        """Return a message for clients that says in which step the transfer timed out."""
        match phase:
            case AwaitingReady():
                if not phase.transferee:
                    return "the leader is stopping, and no other node was ready in time"
                who = (
                    phase.transferee
                    if phase.transferee in self._members
                    else f"{phase.transferee} is not a member, and"
                )
                return f"{who} was not ready in time: it must run a proposer, keep up with the log and reach a quorum"
            case ProposingPaused(is_take_over_sent=False):
                return "the leader's in-flight proposals were not chosen in time"
            case ProposingPaused():
                return f"{phase.transferee} was told to take over, but did not announce its leadership in time"
            case _:
                assert_never(phase)

    def _failure_kind(self) -> OutcomeKind:
        """Return the outcome of a failed transfer.

        Once the transferee has been instructed to take over, the outcome is UNKNOWN, because that node might still
        become leader.
        """
        is_take_over_sent = isinstance(self.phase, ProposingPaused) and self.phase.is_take_over_sent
        return OutcomeKind.UNKNOWN if is_take_over_sent else OutcomeKind.NOT_DONE

    def _end(self, failure_kind: OutcomeKind, reason: str) -> Effects:
        """End the transfer: reply to all clients, and resume proposing if this node still leads.

        If this node is about to stop, drain or resign instead. Requests whose transferee now leads succeed. The others
        get `failure_kind` and `reason`.
        """
        phase = self.phase
        self.phase = NotTransferring()
        effects = NOTHING
        for request, transferee in list(self._open_requests.items()):
            if transferee == self._leader:
                effects += self._answer(request, OutcomeKind.DONE, "")
            else:
                effects += self._answer(request, failure_kind, reason)
        if not isinstance(phase, NotTransferring):
            effects += Effects(timers=(CancelTimer(LEADERSHIP_TRANSFER),))
        should_resume = isinstance(phase, ProposingPaused) and self._ballot != ZERO
        resume = sending_local(ResumeProposing()) if should_resume else NOTHING
        if not self._is_stopping:
            return effects + resume
        can_commit = self._ballot != ZERO and self._leader == self._node and not self._is_hung
        if not (can_commit and self._copies.last_number and isinstance(phase, AwaitingReady | ProposingPaused)):
            return effects + self._resign()
        self.phase = Draining(self._copies.begin_drain(), self._take_over_ticks // 2)
        return effects + resume + Effects(timers=(self._timer,))

    def _resign(self) -> Effects:
        """Let this node stop. If it still leads, notify all nodes first, so that they need not wait for a timeout."""
        if self._ballot == ZERO:
            return sending_local(ReadyToStop())
        resigned = Resigned(self._ballot, last_checksum=self._copies.last_checksum, leftovers=self._copies.leftovers())
        return Effects(send=(Send(EVERYONE, resigned),), send_local=(StepDown(), ReadyToStop()))

    def _answer(self, request: tuple[str, int], kind: OutcomeKind, reason: str) -> Effects:
        """Reply to a client's request, and cache the response in case the request is retried."""
        client, attempt = request
        answer = LeadershipTransferred(attempt, kind, reason, self._leader)
        self._open_requests.pop(request, None)
        self._answered[request] = answer
        if len(self._answered) > _ANSWER_COUNT:
            self._answered.popitem(last=False)
        return sending(client, answer)
