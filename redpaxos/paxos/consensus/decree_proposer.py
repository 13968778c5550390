"""A decree's proposer: gets the one slot of a decree chosen, or finds out what was chosen.

A decree has no leader. So its proposer campaigns whenever a client asks, and waits for a random time when it is
rejected, until one of the duelling proposers wins. Lamport, "Paxos Made Simple", section 2.4; see
docs/internals/protocol.md#decrees.

The acceptors of a forgotten decree promise the ballot FORGOTTEN, and so reject every proposer.
"""

from typing import get_args

from redpaxos.paxos.consensus.first_ballots import FirstBallots
from redpaxos.paxos.consensus.proposal_queue import DecreeProposals
from redpaxos.paxos.consensus.proposer import RETRY, PhaseMessage, Proposer
from redpaxos.paxos.consensus.proposer_phases import Idle, Leading, Preparing
from redpaxos.paxos.consensus.stale_stores import ignore_conflicting_minority
from redpaxos.paxos.context import NodeContext
from redpaxos.protocol.ballot import FORGOTTEN, ZERO, Ballot
from redpaxos.protocol.effects import NOTHING, CancelTimer, Effects, StartTimer, sending_local
from redpaxos.protocol.groups import decides_members
from redpaxos.protocol.messages.local import (
    Chosen,
    Elected,
    Expired,
    FindDecision,
    Forget,
    Propose,
    Undecided,
    Withdraw,
    Withdrawn,
)
from redpaxos.protocol.messages.wire import Promise
from redpaxos.protocol.retry import backoff
from redpaxos.protocol.settings import Settings, batch_limit
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.protocol.store.records import RoundUsed

DecreeProposerMessage = PhaseMessage | Propose | FindDecision | Withdraw | Chosen | Forget | Expired

BACK_OFF = "back-off"
"""The timer for a proposer's backoff after a rejection."""

_LONGEST_TIMEOUT_FACTOR = 8


def retry_seconds(settings: Settings, resend_count: int) -> float:
    """Return how long a decree's proposer waits for replies after `resend_count` resends."""
    seconds = settings.retry_seconds
    return backoff(seconds, _LONGEST_TIMEOUT_FACTOR * seconds, resend_count) if resend_count else seconds


class DecreeProposer(Proposer):
    """One decree's proposer on one node."""

    handles = get_args(DecreeProposerMessage)

    def __init__(
        self, group: str, context: NodeContext, store_reader: StoreReader, first_ballots: FirstBallots | None = None
    ) -> None:
        super().__init__(group, context, store_reader, DecreeProposals(batch_limit(context.settings)), first_ballots)
        # A client has queried the decision. Only a campaign that begins after the query can answer it.
        self._is_finding_decision = False
        # Whether the proposer is backing off after a rejection.
        self._is_backing_off = False
        # Consecutive rejections. Each doubles the maximum backoff.
        self._refusal_count = 0
        # How often the retry timer was started in this campaign.
        self._resend_count = 0

    def handle(self, source: str, message: DecreeProposerMessage) -> Effects:
        """Handle client requests, the decision, and the messages of both phases."""
        match message:
            case Propose():
                # Once this node leads, flush() proposes the first command of the queue.
                self.queue.add(message.commands)
                return self._campaign_if_idle()
            case FindDecision():
                return self._find_decision()
            case Withdraw():
                return self._withdraw(message)
            case Chosen():
                self._note_chosen(message)
                return self._end()
            case Forget():
                return self._end()
            case Expired() if message.timer == RETRY:
                return self._resend()
            case Expired():
                return self._end_back_off() if message.timer == BACK_OFF else NOTHING
            case _:
                return self._handle_phases(source, message)

    # ---- phase 1 -----------------------------------------------------------------------------------------------------

    def _find_decision(self) -> Effects:
        """Start a new campaign to find out what was decided. Earlier promises may predate a decision."""
        self._is_finding_decision = True
        return self._campaign() if isinstance(self.phase, Preparing) else self._campaign_if_idle()

    def _campaign_if_idle(self) -> Effects:
        """Lead at the first ballot or campaign, unless a phase is in progress or the proposer is backing off."""
        if not isinstance(self.phase, Idle) or self._is_backing_off:
            return NOTHING
        first_ballot = self._first_ballots.of(self.group)
        # This node has used no ballot for the decree, has seen none, and has not learned the decree's value.
        is_untouched = self.round_used == 0 and self.refused_by == ZERO and self.next_slot == 0
        # The first ballot is used only once, and only phase 1 can find out what was decided.
        if first_ballot is None or not is_untouched or self._is_finding_decision:
            return self._campaign()
        return self._lead_without_phase_1(first_ballot)

    def _lead_without_phase_1(self, first_ballot: Ballot) -> Effects:
        """Lead at the first ballot. No ballot is lower, so no value can have been chosen before."""
        # The first ballot has round 0, which a store also reports if no round was used. So round 1 is stored, to show
        # that the ballot was used.
        self.round_used = first_ballot.round + 1
        self.phase = Leading(first_ballot, self.next_slot, in_flight={}, in_flight_bytes=0)
        used = RoundUsed(self.group, self.round_used)
        return Effects(persist=(used,), send_local=(Elected(first_ballot, self.next_slot),))

    def _campaign(self) -> Effects:
        self._resend_count = 0
        return super()._campaign()

    def _keep_promise(self, phase: Preparing, acceptor: str, promise: Promise) -> None:
        super()._keep_promise(phase, acceptor, promise)
        # A decree has one slot, so one promise has all votes of its acceptor.
        phase.votes_by_acceptor[acceptor] = promise.votes

    def _promised_in_conflict(self, phase: Preparing, acceptor: str, promise: Promise) -> Effects:
        """Keep a promise that contradicts another, and count only the acceptors whose value has the most votes."""
        self._keep_promise(phase, acceptor, promise)
        ignore_conflicting_minority(phase)
        return self._lead_if_prepared(phase, promise)

    # ---- phase 2 -----------------------------------------------------------------------------------------------------

    def _elected(self, won: Preparing) -> Effects:
        """Become leader. If no acceptor in the quorum has voted and the queue is empty, the decree is undecided."""
        effects = super()._elected(won)
        # `won.leading` is now the proposer's phase. Had an acceptor reported a vote, the call above would have proposed
        # its value again in slot 0.
        has_no_vote = won.leading.next_slot == 0
        if not (self._is_finding_decision and has_no_vote and not self.queue):
            return effects
        self._is_finding_decision = False
        # The proposer gives up the ballot, because the next query needs its own campaign, and a leading proposer does
        # not start one. The retry timer may keep running: an idle proposer ignores its expiry.
        self.phase = Idle()
        return effects + sending_local(Undecided())

    def _has_free_slot(self, phase: Leading) -> bool:
        """Return whether nothing was proposed in the decree's only slot at this ballot."""
        return phase.next_slot == 0

    def _next_value(self, ballot: Ballot) -> bytes:
        return encode_batch(ballot, self.queue.next_batch())

    def _withdraw(self, request: Withdraw) -> Effects:
        """Withdraw the commands that were never proposed. Become idle if no work remains.

        The decree's handler requests this when its requests time out. The handler has already ended the pending
        queries, so the search for a decision stops too.
        """
        self._is_finding_decision = False
        withdrawn = sending_local(Withdrawn(self.queue.withdraw(set(request.commands))))
        phase = self.phase
        awaits_votes = isinstance(phase, Leading) and bool(phase.in_flight)
        if self.queue or awaits_votes or isinstance(phase, Idle):
            return withdrawn
        return withdrawn + self._become_idle()

    def _end(self) -> Effects:
        """Drop all work, because the decree is decided or forgotten."""
        self.queue.clear()
        self._is_finding_decision = False
        self._is_backing_off = False
        return self._become_idle() + Effects(timers=(CancelTimer(BACK_OFF),))

    # ---- rejections and timers ---------------------------------------------------------------------------------------

    def _is_beaten_by(self, promised: Ballot) -> bool:
        """Return whether a rejection preempts the current ballot.

        An acceptor also rejects the ballot that it has promised, if it has voted for another value at that ballot. In
        that case the first ballot was used twice, and the decree needs phase 1 after all.
        """
        if promised == self.phase.ballot:
            # Only a proposal is rejected for that reason, and proposals are sent only in phase 2.
            return isinstance(self.phase, Leading)
        return super()._is_beaten_by(promised)

    def _lost_to(self, ballot: Ballot) -> Effects:
        """Step down, and back off for a random time whose maximum doubles with each rejection."""
        # No ballot can beat this one, so all roles of the decree must give up.
        if ballot == FORGOTTEN:
            return sending_local(Forget())
        effects = super()._lost_to(ballot)
        self._is_backing_off = True
        self._refusal_count += 1
        settings = self._settings
        limit_seconds = backoff(settings.backoff_base_seconds, settings.backoff_cap_seconds, self._refusal_count)
        return effects + Effects(timers=(StartTimer(BACK_OFF, 0.0, jitter_seconds=limit_seconds),))

    def _end_back_off(self) -> Effects:
        """End the backoff, and campaign again if a client is still waiting."""
        self._is_backing_off = False
        if self.queue or self._is_finding_decision:
            return self._campaign()
        self._refusal_count = 0
        return NOTHING

    def _retry_timer(self) -> StartTimer:
        """Return a timer that grows with each retry, because thousands of decrees may be waiting for slow acceptors."""
        # The timer does not grow for decrees on the cluster id or the membership: only one such decree is open at a
        # time, and all other work may wait for it.
        resend_count = 0 if decides_members(self.group) else self._resend_count
        self._resend_count += 1
        seconds = retry_seconds(self._settings, resend_count)
        return StartTimer(RETRY, seconds, jitter_seconds=seconds)
