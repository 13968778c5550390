"""The proposer's phases: which acceptors count after a ballot was used twice, and what a leader sends again."""

from redpaxos.paxos.consensus.proposer_phases import Leading, Preparing
from redpaxos.paxos.consensus.stale_stores import ignore_conflicting_minority
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.messages.wire import Vote

TWICE, OTHER = Ballot(0, "n1"), Ballot(1, "n2")


def ignoring(votes_by_acceptor: dict[str, tuple[Vote, ...]]) -> Preparing:
    """Return a campaign that got these votes, and ignores those that conflict."""
    ballot = Ballot(2, "n3")
    phase = Preparing(ballot, 0, Leading(ballot, 0, {}, 0), votes_by_acceptor=votes_by_acceptor)
    ignore_conflicting_minority(phase)
    return phase


def test_of_two_values_at_one_ballot_the_one_with_more_votes_is_trusted() -> None:
    red, blue = Vote(0, TWICE, b"red"), Vote(0, TWICE, b"blue")
    phase = ignoring({"a1": (red,), "a2": (blue,), "a3": (blue,), "a4": ()})
    assert phase.ignored == {"a1"}
    assert phase.votes == {0: blue}


def test_votes_at_another_ballot_do_not_conflict() -> None:
    red, blue, green = Vote(0, TWICE, b"red"), Vote(0, TWICE, b"blue"), Vote(0, OTHER, b"green")
    phase = ignoring({"a1": (red,), "a2": (blue,), "a3": (blue,), "a4": (green,)})
    assert phase.ignored == {"a1"}
    assert phase.votes == {0: green}, "the highest ballot counts"


def test_only_a_few_large_values_are_sent_again_at_a_time() -> None:
    leading = Leading(Ballot(1, "p1"), 0, {}, 0)
    for _ in range(5):
        leading.propose_next(b"x" * 100_000)
    leading.resend_below = 5
    assert leading.begin_resend(0) == [0, 1]
    for slot in (0, 1):
        leading.take_learned(slot)
    assert leading.continue_resend(2) == [2, 3]
    # The acceptors are only slow, so the rest waits for the next retry.
    assert leading.begin_resend(5) == [2, 3]
    assert leading.continue_resend(4) == []
