"""A client's request: it finds a proposer, sends the command or query there, and repeats it until there is an answer.

- After the first redirect the client looks for the leader at once. After later ones it pauses first, longer each time: two nodes may each
  take the other for the leader.
- It remembers every attempt that has no definite answer. While one is open the command may yet be chosen, so the request does not end as
  not done.
- Each attempt has a number and is meant for one incarnation of one proposer. So an answer is never taken for that of another attempt.
"""

from collections.abc import Iterator
from typing import assert_never

from msgspec import Struct

from redpaxos.paxos.effects import NOTHING, PROPOSERS, CancelTimer, Effects, StartTimer, sending
from redpaxos.paxos.groups import is_decree
from redpaxos.paxos.messages.decrees import FORGOTTEN_REASON
from redpaxos.paxos.messages.local import Expired
from redpaxos.paxos.messages.wire import FindLeader, LeaderInfo, Outcome, OutcomeKind, Query, Submit
from redpaxos.paxos.values import Command

RequestMessage = LeaderInfo | Outcome | Expired

LOCATE = "locate"
ATTEMPT = "attempt"
PAUSE = "pause"
LOCATE_SECONDS = 0.25
_FIRST_PATIENCE_SECONDS = 0.25
_LAST_PATIENCE_SECONDS = 2.0
_FIRST_PAUSE_SECONDS = 0.02
_LAST_PAUSE_SECONDS = 0.25


class ProposerId(Struct, frozen=True):
    """One incarnation of a proposer."""

    node: str
    incarnation: int


class ClientRequest:
    """The state of one request. `outcome` is set when it has ended."""

    def __init__(self, group: str, request_id: str, command: Command | None, attempts: Iterator[int], only_node: str = "") -> None:
        self.group = group
        self.id = request_id
        self.outcome: Outcome | None = None
        # The proposer that is being asked. When the request ends, the client asks it first next time.
        self.proposer: ProposerId | None = None
        # The proposer that was asked last. It is asked again if there is no leader.
        self._last_asked: ProposerId | None = None
        # Attempts whose command may have been chosen, or may be later.
        self.open_attempts: set[int] = set()
        # None for a query.
        self.command = command
        self._attempts = attempts
        # The only node to ask, if the caller named one.
        self._only_node = only_node
        # The proposers that answered the present search, each with the node that it takes for the leader.
        self._reported_leaders: dict[ProposerId, str] = {}
        self._searching = False
        self._patience_seconds = _FIRST_PATIENCE_SECONDS
        # The longest time of the next pause; 0 before the first redirect.
        self._pause_seconds = 0.0

    def begin(self, proposer: ProposerId | None) -> Effects:
        """Ask this proposer, or look for one."""
        return self._ask(proposer) if proposer is not None else self._search()

    def handle(self, source: str, message: RequestMessage) -> Effects:
        """Take an answer, or a timeout."""
        if self.outcome is not None:
            return NOTHING
        match message:
            case LeaderInfo():
                return self._leader_info(source, message)
            case Outcome():
                return self._answered(message)
            case Expired(timer):
                return self._timed_out(timer)
            case _:
                assert_never(message)

    def repeat(self) -> Effects:
        """Ask the same proposer again, because it is busy and not away."""
        return self._ask(self.proposer) if self.proposer is not None and self.outcome is None else NOTHING

    def mark_unsent(self, attempt: int) -> None:
        """Note that this attempt was certainly not sent."""
        self.open_attempts.discard(attempt)

    def _search(self) -> Effects:
        self._reported_leaders, self._searching, self.proposer = {}, True, None
        timers = (CancelTimer(ATTEMPT), CancelTimer(PAUSE), StartTimer(LOCATE, LOCATE_SECONDS))
        return sending(self._only_node or PROPOSERS, FindLeader()) + Effects(timers=timers)

    def _search_again(self) -> Effects:
        """Look for the leader again, because the node that was asked does not lead. All but the first time, pause before."""
        if not self._pause_seconds:
            self._pause_seconds = _FIRST_PAUSE_SECONDS
            return self._search()
        least = self._pause_seconds / 2
        self._pause_seconds = min(2 * self._pause_seconds, _LAST_PAUSE_SECONDS)
        self._searching, self.proposer = False, None
        return Effects(timers=(CancelTimer(ATTEMPT), CancelTimer(LOCATE), StartTimer(PAUSE, least, least)))

    def _leader_info(self, source: str, message: LeaderInfo) -> Effects:
        if not self._searching:
            return NOTHING
        proposer = ProposerId(source, message.incarnation)
        self._reported_leaders[proposer] = message.leader
        if is_decree(self.group) and self._last_asked is not None:
            # It may only be busy. Two proposers of one decree hinder each other, so another is asked only if this one does not answer.
            return self._ask(proposer) if proposer == self._last_asked else NOTHING
        leader = next(
            (heard for heard in self._reported_leaders if heard.node in self._reported_leaders.values() or heard.node == self._only_node),
            None,
        )
        return self._ask(leader) if leader is not None else NOTHING

    def _ask(self, proposer: ProposerId) -> Effects:
        self._searching, self.proposer, self._last_asked = False, proposer, proposer
        attempt = next(self._attempts)
        self.open_attempts.add(attempt)
        patience = StartTimer(ATTEMPT, self._patience_seconds)
        self._patience_seconds = min(2 * self._patience_seconds, _LAST_PATIENCE_SECONDS)
        if self.command is None:
            message: Query | Submit = Query(self.id, attempt, proposer.incarnation)
        else:
            message = Submit((self.command,), attempt, proposer.incarnation)
        return sending(proposer.node, message) + Effects(timers=(CancelTimer(LOCATE), patience))

    def _timed_out(self, timer: str) -> Effects:
        if timer in (ATTEMPT, PAUSE):
            return self._search()
        # For the log, ask a node that knows no leader: it keeps the command until there is one. For a decree, any proposer will do.
        suitable = [proposer for proposer, leader in self._reported_leaders.items() if not leader or is_decree(self.group)]
        if not suitable:
            return self._search()
        return self._ask(self._last_asked if self._last_asked in suitable else suitable[0])

    def _answered(self, message: Outcome) -> Effects:
        match message.kind:
            case OutcomeKind.DONE:
                return self._end(message)
            case _ if self.open_attempts.isdisjoint(message.attempts):
                # It answers another request with the same id, or an attempt that has been answered.
                return NOTHING
            case OutcomeKind.UNDECIDED:
                return self._end(message)
            case OutcomeKind.UNKNOWN:
                return self._search_again()
            case OutcomeKind.REDIRECT:
                self.open_attempts -= set(message.attempts)
                return self._search_again()
            case OutcomeKind.NOT_DONE | OutcomeKind.REJECTED:
                # Another node may have accepted the command, since its settings may allow more.
                self.open_attempts -= set(message.attempts)
                return NOTHING if self.open_attempts and message.reason != FORGOTTEN_REASON else self._end(message)
            case _:
                assert_never(message.kind)

    def _end(self, outcome: Outcome) -> Effects:
        self.outcome = outcome
        return Effects(timers=(CancelTimer(ATTEMPT), CancelTimer(LOCATE), CancelTimer(PAUSE)))
