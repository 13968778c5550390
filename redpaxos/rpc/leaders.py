"""Find the leader for all calls of a client, and transfer leadership.

A client may have thousands of calls under way. If the leader is slow, all of them time out at once. So they search together: one asks the
proposers, and all that search at about that time share the answers.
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
"""A leader whose transfer fails reports that sooner."""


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
        # The owner of first ballots (paxos/consensus/first_ballots.py), once it is known and until it is doubted.
        self.owner: ProposerId | None = None
        self.on_leader: Callable[[ProposerId], object] = lambda leader: (
            None
        )  # Called whenever a proposer says that it leads.
        self.last_heard = -math.inf, ""  # When a proposer last answered, and its name.
        self._connection, self._loop = connection, connection.loop
        self._owner_name = ""
        self._asked_at = -math.inf
        self._question_count = 0
        # The last answer of each node, in the order of arrival: the number of the question before it, the proposer, and its leader.
        self._heard: dict[str, tuple[int, ProposerId, str]] = {}
        connection.listen(LEADERS, self._hear)

    async def search(self, wanted: Wanted, until: float, *otherwise: Wanted) -> ProposerId | None:
        """Ask the proposers, and return the first that is `wanted`. If none is by `until`, try `otherwise` in their order."""
        if is_asking := self._loop.now - self._asked_at >= _SHARE_SECONDS:
            self._asked_at, self._question_count = self._loop.now, self._question_count + 1
        question = self._question_count

        def find(test: Wanted) -> ProposerId | None:
            return next(
                (
                    proposer
                    for since, proposer, leader in self._heard.values()
                    if since >= question and test(proposer, leader)
                ),
                None,
            )

        if find(wanted) is None:
            await self._connection.ask(
                PROPOSERS if is_asking else "", FindLeader(), until, accept=lambda *_: find(wanted)
            )
        return next(filter(None, map(find, (wanted, *otherwise))), None)

    async def find(self, wanted: Wanted, deadline: float) -> ProposerId | None:
        """Search again and again, until a proposer is `wanted` or the deadline has come."""
        while self._loop.now < deadline:
            if (found := await self.search(wanted, min(deadline, self._loop.now + SEARCH_SECONDS))) is not None:
                return found
        return None

    def doubt(self, proposer: ProposerId | None) -> None:
        """Note that a proposer has failed a call, so that the next call does not begin with it."""
        self.leader = None if self.leader == proposer else self.leader
        self.owner = None if self.owner == proposer else self.owner

    async def require_release(self, release: int, what: str, timeout: float, leaving: tuple[str, ...] = ()) -> None:
        """Return once the cluster runs as this release, for `what`. It may turn without the members that are `leaving`.

        Raises RejectedError if the cluster stays older, and NotDoneError if no leader answers.
        """
        connection, deadline = self._connection, self._loop.now + timeout

        async def ask(until: float, is_enough: Callable[[str, WireMessage], bool]) -> bool:
            question = FindLeader(release, leaving)
            heard = await connection.ask(PROPOSERS, question, until, accept=is_enough, repeat_seconds=SEARCH_SECONDS)
            return heard is not None

        def has_turned(*_: object) -> bool:
            return connection.release >= release

        if not has_turned() and not await ask(
            deadline, lambda node, info: has_turned() or getattr(info, "leader", "") == node
        ):
            raise connection.silence(f"no leader answered within {timeout} s")
        if not has_turned() and not await ask(min(deadline, self._loop.now + _UPGRADE_SECONDS), has_turned):
            advice = "upgrade all its nodes and keep them running; redpaxos status shows which it waits for"
            raise RejectedError(
                f"{what} needs release {release}, and the cluster runs as release {connection.release}: {advice}"
            )

    async def transfer(self, transferee: str, timeout: float) -> None:
        """Make a node the leader, and return when it leads. Raises OutcomeUnknownError if it may still become the leader later."""
        connection, deadline = self._connection, self._loop.now + timeout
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
            raise OutcomeUnknownError(
                f"{error}; {transferee} may still take over, and redpaxos status shows who leads", ""
            ) from error

    async def _hand_over(self, leader: ProposerId, transferee: str, deadline: float, open_attempts: set[int]) -> bool:
        """Ask one leader, and return whether the transferee leads. The message is repeated, but the leader acts on it once."""
        request = TransferLeadership(transferee, next(self._connection.numbers), leader.incarnation)
        until = min(deadline, self._loop.now + _TRANSFER_SECONDS)
        match await self._connection.ask(
            leader.node,
            request,
            until,
            repeat_seconds=_TRANSFER_REPEAT_SECONDS,
            on_sent=lambda: open_attempts.add(request.attempt),
        ):
            case _, LeadershipTransferred() as answer:
                if answer.kind is OutcomeKind.REJECTED:
                    raise RejectedError(answer.reason)
                self.doubt(leader)
                if answer.kind is not OutcomeKind.UNKNOWN:
                    open_attempts.discard(request.attempt)
                if answer.kind in (OutcomeKind.NOT_DONE, OutcomeKind.UNKNOWN):
                    raise NotDoneError(answer.reason)
                return answer.kind is OutcomeKind.DONE
        return False

    def _hear(self, source: str, message: WireMessage) -> None:
        """Note an answer, or the word of a new leader, which tells its clients unasked."""
        if not isinstance(message, LeaderInfo):
            return
        proposer, former = ProposerId(source, message.incarnation), self.leader
        if former is not None and former.node == source and former.incarnation > message.incarnation:
            return
        self.last_heard = self._loop.now, source
        self._heard.pop(source, None)
        self._heard[source] = self._question_count, proposer, message.leader
        self._owner_name = first_ballot_owner(message.members) or self._owner_name
        if source == self._owner_name:
            self.owner = proposer
        if message.leader == source:
            self.leader = proposer
            self.on_leader(proposer)
        elif former is not None and former.node == source:
            self.leader = None
