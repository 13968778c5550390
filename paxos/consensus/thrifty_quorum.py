"""The leader's partners: the acceptors that get a *lone* proposal, which is one while no other is in flight.

A quorum of votes is enough, so the other acceptors need not sync that proposal. They learn the value when it is chosen.
To Paxos this is a lost message.

Now and then a proposal goes to all acceptors, and the first quorum that votes for it becomes the partners. If a partner
is silent, the proposal goes to all after a moment, and so do the next 32.

The other members still vote at least once in every heartbeat interval that has writes. Rollback detection relies on
that: a copy of their store that is one interval old lacks a write.
"""

from itertools import repeat
from typing import assert_never, get_args

from redpaxos.paxos.consensus.upgrades import supports_thrifty_quorum
from redpaxos.paxos.context import NodeContext
from redpaxos.paxos.effects import (
    ACCEPTORS,
    NOTHING,
    THRIFTY_SUFFIX,
    CancelTimer,
    Effects,
    Send,
    StartTimer,
    Timer,
    sending,
)
from redpaxos.paxos.messages.local import Deposed, Expired, Suspected
from redpaxos.paxos.messages.wire import Accept, Accepted

ThriftyQuorumMessage = Accepted | Suspected | Expired | Deposed

THRIFTY_TIMEOUT = "silent partner"
"""The name of the timer that runs while a proposal waits for the partners."""

ALL_EVERY_SLOTS = 32
"""One slot in so many goes to all acceptors, and at least one in each `heartbeat_seconds`.

So an old copy of any member's store soon lacks a vote, and each member soon syncs what it has recorded of the others.
"""

_PATIENCE_SECONDS = 0.01
# A larger value may outlast the patience on its way, and would then be sent twice.
_VALUE_BYTES = 4096

_START_TIMER = (StartTimer(THRIFTY_TIMEOUT, _PATIENCE_SECONDS),)
_CANCEL_TIMER = (CancelTimer(THRIFTY_TIMEOUT),)


class ThriftyQuorum:
    """Chooses the acceptors for each lone proposal of the log's leader."""

    handles = get_args(ThriftyQuorumMessage)

    def __init__(self, context: NodeContext) -> None:
        self._context = context
        self._quorum = context.quorum
        self._time = context.time
        # The last lone proposal, until a quorum has voted for it.
        self._accept: Accept | None = None
        # The members that have voted for that proposal, in the order of their votes.
        self._voters: list[str] = []
        # The address of each partner. It is empty while the last lone proposal has gone to all, and has no quorum.
        self._targets: tuple[str, ...] = ()
        # When the partners have to be chosen again, in milliseconds.
        self._chosen_until = 0
        # How many more lone proposals go to all without choosing partners, because a partner was silent.
        self._to_all_count = 0

    def propose(self, accept: Accept) -> Effects:
        """Send a proposal that is alone in flight: to the partners, or to all acceptors to choose partners."""
        self._accept = accept
        self._voters = []
        has_partners = bool(self._targets) and self._time.milliseconds < self._chosen_until
        # Even with partners, one slot in ALL_EVERY_SLOTS and each large value go to all.
        if has_partners and accept.slot % ALL_EVERY_SLOTS and len(accept.value) <= _VALUE_BYTES:
            return Effects(send=tuple(map(Send, self._targets, repeat(accept))), timers=_START_TIMER)
        self._targets = ()
        self._chosen_until = self._time.milliseconds + round(1000 * self._context.settings.heartbeat_seconds)
        return sending(ACCEPTORS, accept)

    def handle(self, source: str, message: ThriftyQuorumMessage) -> Effects:
        """Count a vote for the lone proposal, take one back, or give up on a silent partner."""
        match message:
            case Accepted():
                return self._count(source, message)
            case Suspected():
                # The member's store may be an old copy, so the learner takes its vote back. Then the vote must not
                # cancel the timer either.
                self._voters = [voter for voter in self._voters if voter != message.member]
                return NOTHING
            case Expired():
                return self._ask_all() if message.timer == THRIFTY_TIMEOUT else NOTHING
            case Deposed():
                self._accept = None
                self._targets = ()
                return NOTHING
            case _:
                assert_never(message)

    def note_quorum(self, voters: list[str]) -> tuple[Timer, ...]:
        """Note that these first voters are a quorum for the lone proposal. Return the timer to cancel, if any."""
        self._accept = None
        # Only a proposal to the partners has a timer. The first voters for a proposal to all become the next partners.
        if self._targets:
            return _CANCEL_TIMER
        if self._to_all_count:
            self._to_all_count -= 1
        else:
            self._targets = self._targets_of(voters)
        return ()

    def _count(self, acceptor: str, vote: Accepted) -> Effects:
        """Count each member's vote for the lone proposal once, and note a quorum. Other votes concern the learner."""
        accept = self._accept
        if accept is None or vote.ballot != accept.ballot or not vote.first_slot <= accept.slot <= vote.last_slot:
            return NOTHING
        if acceptor not in self._quorum.members or acceptor in self._voters:
            return NOTHING
        self._voters.append(acceptor)
        timers = self.note_quorum(self._voters) if self._quorum.accepted(self._voters) else ()
        return Effects(timers=timers) if timers else NOTHING

    def _targets_of(self, voters: list[str]) -> tuple[str, ...]:
        """Return the targets of these voters and of the own acceptor, or none if proposals have to go to all."""
        context = self._context
        if not context.settings.quorum_first:
            return ()
        # Acceptors listen for proposals to partners only in a recent release, and only from members.
        if not supports_thrifty_quorum(context) or context.node not in self._quorum.members:
            return ()
        # The own acceptor gets every proposal: if the leader's machine is reverted to a snapshot, only the loss of that
        # synced vote shows it (paxos/rollback_detection/detector.py). It comes last, so that the others sync while it
        # does.
        partners = [*(voter for voter in voters if voter != context.node), context.node]
        # With every member a partner, no acceptor would be spared a sync.
        if len(partners) == len(self._quorum.members):
            return ()
        return tuple(partner + THRIFTY_SUFFIX for partner in partners)

    def _ask_all(self) -> Effects:
        """Send the proposal to all acceptors, because the partners have not all voted in time."""
        accept = self._accept
        # The timer is stale if the proposal has its quorum, or has gone to all already.
        if accept is None or not self._targets:
            return NOTHING
        self._accept = None
        self._targets = ()
        # The pause without partners lasts for a number of proposals, not for a time. So where every vote is slow, only
        # one proposal in so many is sent twice. And after a short stall of a disk, the partners are soon back.
        self._to_all_count = ALL_EVERY_SLOTS
        return sending(ACCEPTORS, accept)
