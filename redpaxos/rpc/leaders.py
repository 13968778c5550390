"""Find the leader for all calls of a client, and transfer leadership.

A client may have thousands of calls under way. If the leader is slow, all those calls time out at once. So the calls
search together: one call asks the proposers, and all calls that search at about that time share the answers.
"""

import math
from collections.abc import Callable
from typing import NamedTuple, TypeAlias

from redpaxos.errors import NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.paxos.consensus.first_ballots import first_ballot_owner
from redpaxos.paxos.effects import PROPOSERS
from redpaxos.paxos.messages.wire import (
    FindLeader,
    LeaderInfo,
    LeadershipTransferred,
    OutcomeKind,
    TransferLeadership,
    WireMessage,
)
from redpaxos.rpc.connection import LEADERS, PAUSE_SECONDS, Connection


class ProposerId(NamedTuple):
    """One incarnation of a proposer."""

    node: str
    incarnation: int


class _LastAnswer(NamedTuple):
    """What a proposer has last said."""

    question: int  # The number of the client's last question before the answer came.
    proposer: ProposerId
    leader: str  # The node that the proposer takes for the leader; empty for none.


Wanted: TypeAlias = Callable[[ProposerId, str], bool]
"""Says whether a proposer will do, given the node that it takes for the leader."""

SEARCH_SECONDS = 0.1
"""How long a search waits for answers, unless the caller has a reason to wait longer."""
_SHARE_SECONDS = 0.05
"""Searches that begin within this time share one question."""
_UPGRADE_SECONDS = 5.0
"""A cluster whose nodes are all up and new has turned to their release this long after it has a leader."""
_TRANSFER_REPEAT_SECONDS = 0.3
_TRANSFER_SECONDS = 5.0
"""How long the client waits for one leader to hand over. A leader whose transfer fails reports that sooner."""


def leads(proposer: ProposerId, leader: str) -> bool:
    """Want the proposer that says that it leads."""
    return proposer.node == leader


def answers(proposer: ProposerId, leader: str) -> bool:
    """Want the proposer that answers first."""
    return True


class LeaderFinder:
    """What one client knows about the proposers."""

    def __init__(self, connection: Connection) -> None:
        self.leader: ProposerId | None = None  # The last proposer that said that it leads, until it is doubted.
        # The owner of first ballots, which is the one proposer that may skip phase 1 of a decree
        # (paxos/consensus/first_ballots.py). None until it is known, and once it is doubted.
        self.owner: ProposerId | None = None
        # Is called whenever a proposer says that it leads. ClientSessions replaces this placeholder.
        self.on_leader: Callable[[ProposerId], object] = lambda leader: None
        # The proposer that was the last to answer, and when.
        self.last_heard_node = ""
        self.last_heard_at = -math.inf
        self._connection = connection
        self._loop = connection.loop
        self._owner_name = ""  # The owner's node, which follows from the members.
        # When a search last asked the proposers who leads. Searches that begin soon after share that question.
        self._asked_at = -math.inf
        self._question_count = 0  # Numbers the questions, so that a search can skip older answers.
        self._heard: dict[str, _LastAnswer] = {}  # By node, in the order of arrival.
        connection.listen(LEADERS, self._hear)

    async def search(self, wanted: Wanted, until: float, *otherwise: Wanted) -> ProposerId | None:
        """Ask the proposers, and return the first one that is `wanted`.

        If none is by `until`, try the tests in `otherwise` on the answers, in their order.
        """
        is_asking = self._loop.now - self._asked_at >= _SHARE_SECONDS  # Otherwise share the last search's question.
        if is_asking:
            self._asked_at = self._loop.now
            self._question_count += 1
        question = self._question_count

        def first_that(test: Wanted) -> ProposerId | None:
            """Return the first proposer that passes the test, of those that have answered since the question."""
            for answer in self._heard.values():
                if answer.question >= question and test(answer.proposer, answer.leader):
                    return answer.proposer
            return None

        # _hear() listens before ask() does, so each answer is in `_heard` by the time that `accept` is called.
        if first_that(wanted) is None:
            target = PROPOSERS if is_asking else ""  # Without a target, ask() only listens.
            await self._connection.ask(target, FindLeader(), until, accept=lambda *_: first_that(wanted))
        for test in (wanted, *otherwise):
            if (found := first_that(test)) is not None:
                return found
        return None

    async def find(self, wanted: Wanted, deadline: float) -> ProposerId | None:
        """Search again and again, until a proposer is `wanted` or the deadline has come."""
        while self._loop.now < deadline:
            if (found := await self.search(wanted, min(deadline, self._loop.now + SEARCH_SECONDS))) is not None:
                return found
        return None

    def doubt(self, proposer: ProposerId | None) -> None:
        """Note that a proposer has failed a call, so that the next call does not begin with that proposer."""
        if self.leader == proposer:
            self.leader = None
        if self.owner == proposer:
            self.owner = None

    async def require_release(self, release: int, what: str, timeout: float, leaving: tuple[str, ...] = ()) -> None:
        """Return once the cluster runs as this release of redpaxos, which the feature named in `what` needs.

        The question asks the leader to turn the cluster to that release, without the members that are `leaving`.
        Raises RejectedError if the cluster stays older, and NotDoneError if no leader answers.
        """
        connection = self._connection
        deadline = self._loop.now + timeout

        async def ask(until: float, is_enough: Callable[[str, WireMessage], bool]) -> bool:
            question = FindLeader(release, leaving)
            heard = await connection.ask(PROPOSERS, question, until, accept=is_enough, repeat_seconds=SEARCH_SECONDS)
            return heard is not None

        def is_finalized(*_: object) -> bool:
            return connection.release >= release

        def is_finalized_or_leads(node: str, answer: WireMessage) -> bool:
            return is_finalized() or getattr(answer, "leader", "") == node

        if is_finalized():
            return
        if not await ask(deadline, is_finalized_or_leads):
            raise connection.silence(f"no leader answered within {timeout} s")
        if is_finalized():
            return
        # The cluster has a leader. So it turns soon, or else it has a node that is old or down.
        if not await ask(min(deadline, self._loop.now + _UPGRADE_SECONDS), is_finalized):
            problem = f"{what} requires redpaxos 0.{release}, but the cluster runs as 0.{connection.release}"
            advice = (
                "upgrade all nodes and keep them running to finalize the upgrade; redpaxos status shows which are "
                "pending"
            )
            raise RejectedError(f"{problem}: {advice}")

    async def transfer(self, transferee: str, timeout: float) -> None:
        """Make a node the leader, and return when it leads.

        Raises OutcomeUnknownError if it may still become the leader later.
        """
        connection = self._connection
        deadline = self._loop.now + timeout
        open_attempts: set[int] = set()  # A leader may still act on these.
        self._asked_at = -math.inf  # An answer from before this call may name a leader that has just handed over.
        try:
            while (leader := await self.find(leads, deadline)) is not None:
                if leader.node == transferee or await self._hand_over(leader, transferee, deadline, open_attempts):
                    return
                await self._loop.sleep(min(deadline, self._loop.now + PAUSE_SECONDS))
            raise connection.silence(f"no leader was found within {timeout} s")
        except NotDoneError as error:
            if not open_attempts:
                raise
            problem = f"{error}; {transferee} may still take over, and redpaxos status shows who leads"
            raise OutcomeUnknownError(f"{problem} ({connection.where})", request_id="") from error

    async def _hand_over(self, leader: ProposerId, transferee: str, deadline: float, open_attempts: set[int]) -> bool:
        """Ask one leader to hand over, and return whether the transferee leads.

        The message is repeated, but the leader acts on it once. The attempt is in `open_attempts` from its sending
        until the leader gives a definite answer, so that transfer() can tell not done from unknown.
        """
        request = TransferLeadership(transferee, next(self._connection.numbers), leader.incarnation)
        heard = await self._connection.ask(
            leader.node,
            request,
            min(deadline, self._loop.now + _TRANSFER_SECONDS),
            repeat_seconds=_TRANSFER_REPEAT_SECONDS,
            on_sent=lambda: open_attempts.add(request.attempt),
        )
        match heard:
            case _, LeadershipTransferred() as answer:
                if answer.kind is OutcomeKind.REJECTED:
                    raise RejectedError(answer.reason)
                self.doubt(leader)  # The leader may have changed, so the next call has to search.
                if answer.kind is not OutcomeKind.UNKNOWN:
                    open_attempts.discard(request.attempt)
                if answer.kind in (OutcomeKind.NOT_DONE, OutcomeKind.UNKNOWN):
                    # While an attempt is open, transfer() makes an OutcomeUnknownError of this.
                    raise NotDoneError(answer.reason)
                return answer.kind is OutcomeKind.DONE  # Otherwise the node leads no more, and transfer() searches.
        return False

    def _hear(self, source: str, message: WireMessage) -> None:
        """Note whom a proposer takes for the leader. A new leader tells its clients without a question."""
        if not isinstance(message, LeaderInfo):
            return
        known_leader = self.leader
        if known_leader is not None and known_leader.node == source:
            if message.incarnation < known_leader.incarnation:
                return  # The answer is from before the leader's restart.
            if message.leader != source:
                self.leader = None  # The known leader says that it leads no more.
        proposer = ProposerId(source, message.incarnation)
        self.last_heard_node = source
        self.last_heard_at = self._loop.now
        self._heard.pop(source, None)  # So that the new answer comes last.
        self._heard[source] = _LastAnswer(self._question_count, proposer, message.leader)
        # A new leader's announcement may list no members. The owner then stays the same.
        self._owner_name = first_ballot_owner(message.members) or self._owner_name
        is_cut_off = not message.leader and self.leader is not None
        if source == self._owner_name and not is_cut_off:
            self.owner = proposer
        if message.leader == source:
            self.leader = proposer
            self.on_leader(proposer)
