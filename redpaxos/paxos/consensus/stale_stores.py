"""How a proposer handles stale stores, which the Paxos paper assumes do not exist.

Paxos requires a proposer to use each ballot for only one value per slot, and an acceptor to keep its promises. A node
that runs on a stale store has forgotten both its ballots and its promises. paxos/rollback_detection/detector.py detects
most stale stores. The checks here cover what the proposer can observe itself:

- If the proposer sees a ballot of this node that the store has not recorded, the store is stale. The node stops.
- Votes for two values at another node's ballot show that the other store was stale. Only promises that agree count.
- If an acceptor's store may be stale, the proposer discards that acceptor's replies and asks it again.

A leader whose machine is reverted to a snapshot, including its memory, can reuse a slot. Two values then have votes at
one ballot, although only one of them is chosen. A node that copies both votes of a log slot during a membership change
cannot tell which to keep, and stops. Truncation removes such votes. For a decree, the new member abstains permanently,
and informs later members.
"""

from collections.abc import Iterable, Sequence

from redpaxos.paxos.consensus.first_ballots import FIRST_ROUND
from redpaxos.paxos.consensus.proposer_phases import Leading, Phase, Preparing
from redpaxos.paxos.context import NodeContext
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.effects import NOTHING, Effects, sending
from redpaxos.protocol.errors import InvariantViolation, StaleStoreError
from redpaxos.protocol.messages.local import Chosen
from redpaxos.protocol.messages.wire import Accept, Vote


class StaleStoreGuard:
    """Checks the ballots and votes that one group's proposer receives for signs of a stale store."""

    def __init__(self, group: str, context: NodeContext) -> None:
        self._group = group
        self._node = context.node
        # The rounds up to this one belong to a former member that had this node's name.
        self._former_round = context.membership.used_round(context.node)

    def check_remembered(self, ballot: Ballot, round_used: int) -> None:
        """Raise StaleStoreError if the ballot belongs to this node and is above the last round in its store."""
        if ballot.node == self._node and _stored_round(ballot) > round_used:
            raise StaleStoreError(f"{self._group}: this node used {ballot.shown} and does not remember it")

    def find_reused_ballot(self, phase: Preparing, votes: Sequence[Vote]) -> Ballot | None:
        """Return the ballot at which one of a promise's votes contradicts a vote that is known, or None.

        Raise StaleStoreError if the votes show that this node has used a ballot twice, or is about to.
        """
        for vote in votes:
            if _is_for_forgotten_proposal(phase, vote):
                reason = f"this node used {vote.ballot.shown} for slot {vote.slot} and does not remember it"
                raise StaleStoreError(f"{self._group}: {reason}")
        conflict = _first_conflict(phase, votes)
        if conflict is None:
            return None
        # This node is at fault only if the ballot is its own, and not that of a former member with its name.
        if conflict.ballot.node == self._node and _stored_round(conflict.ballot) > self._former_round:
            raise reused_ballot_error(self._group, conflict.slot, conflict.ballot)
        return conflict.ballot


def reused_ballot_error(group: str, slot: int, ballot: Ballot) -> StaleStoreError:
    """Return the fatal error for a node that proposed two values at one ballot."""
    return StaleStoreError(f"{group}: votes for two values in slot {slot} at {ballot.shown}")


def other_value_error(group: str, chosen: Chosen, own_ballot: Ballot) -> Exception:
    """Return the fatal error for a value that was chosen at or below the leader's ballot but is not its proposal."""
    found = f"{group}: slot {chosen.slot} chosen with another value than proposed at {own_ballot.shown}"
    if chosen.ballot == own_ballot:
        # Only this node proposes at its ballot, so its machine was reverted with its memory.
        return StaleStoreError(found)
    return InvariantViolation(found)


def ignore_conflicting_minority(phase: Preparing) -> None:
    """At each ballot of a decree, trust the acceptors whose value has the most votes, and ignore the others.

    An ignored promise is treated as lost. That is safe, because any quorum of promises whose votes agree still reports
    every chosen value.
    """
    trusted: set[str] = set()
    for voters_by_value in _voters_by_ballot(phase).values():
        trusted |= max(voters_by_value.values(), key=len)
    have_voted = {acceptor for acceptor, votes in phase.votes_by_acceptor.items() if votes}
    phase.ignored = frozenset(have_voted - trusted)
    # Recompute the highest vote from the trusted acceptors only.
    phase.votes = {}
    phase.vote_bytes = 0
    for acceptor in sorted(trusted):
        phase.keep(phase.votes_by_acceptor[acceptor])


def ask_again(phase: Phase, acceptor: str, next_slot: int) -> Effects:
    """Discard the replies of an acceptor whose store may be stale, and ask it again.

    `next_slot` is the first unlearned slot.
    """
    if isinstance(phase, Preparing) and acceptor in phase.votes_known_to:
        # The votes that came with the promise stay, because they were cast.
        del phase.votes_known_to[acceptor]
        # A paused acceptor would be asked for its next page later. This one is asked now, from the first page on.
        phase.paused.discard(acceptor)
        return Effects(send=phase.ask_for_votes([acceptor], next_slot))
    if isinstance(phase, Leading) and phase.in_flight:
        # The learner discards the votes. The oldest proposal is repeated now, and the retry timer covers the others.
        slot = min(phase.in_flight)
        return sending(acceptor, Accept(phase.ballot, slot, phase.in_flight[slot], next_slot))
    return NOTHING


def _stored_round(ballot: Ballot) -> int:
    """Return the round that the ballot's owner persisted before using the ballot. For a first ballot it is 1."""
    return max(ballot.round, FIRST_ROUND + 1)


def _is_for_forgotten_proposal(phase: Preparing, vote: Vote) -> bool:
    """Return whether a vote has this campaign's ballot, although this campaign has not proposed its value."""
    if vote.ballot != phase.ballot:
        return False
    # A campaign may propose before phase 1 is over. `leading` has those proposals, all below its next slot.
    if vote.slot >= phase.leading.next_slot:
        return True
    proposed_value = phase.leading.in_flight.get(vote.slot)
    return proposed_value is not None and proposed_value != vote.value


def _first_conflict(phase: Preparing, votes: Iterable[Vote]) -> Vote | None:
    """Return the first of these votes that has the slot and the ballot of a known vote, but another value."""
    # The known votes are the highest one of each slot and, only for a decree, those of every acceptor. In a slot
    # without a known vote, a vote is compared with itself.
    reported = [vote for acceptors_votes in phase.votes_by_acceptor.values() for vote in acceptors_votes]
    for vote in votes:
        for known in (*reported, phase.votes.get(vote.slot, vote)):
            if known.slot == vote.slot and known.ballot == vote.ballot and known.value != vote.value:
                return vote
    return None


def _voters_by_ballot(phase: Preparing) -> dict[Ballot, dict[bytes, set[str]]]:
    """Return which acceptors have voted for each value at each ballot of a decree."""
    voters: dict[Ballot, dict[bytes, set[str]]] = {}
    for acceptor, votes in phase.votes_by_acceptor.items():
        for vote in votes:
            voters_by_value = voters.setdefault(vote.ballot, {})
            voters_by_value.setdefault(vote.value, set()).add(acceptor)
    return voters
