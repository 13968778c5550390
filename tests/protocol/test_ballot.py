"""Ballots. Lamport, "Paxos Made Simple", section 2.2: proposals are numbered, and no two have the same number."""

from redpaxos.protocol.ballot import END_SLOT, ZERO, Ballot
from redpaxos.protocol.messages.local import (
    Admitted,
    Deposed,
    Elected,
    Following,
    PauseProposing,
    ReplicaStarted,
    ResumeProposing,
    TakeLeadership,
)


def test_a_ballot_of_a_higher_round_is_greater_whichever_node_owns_it() -> None:
    assert Ballot(2, "a") > Ballot(1, "z")


def test_ballots_of_one_round_are_ordered_by_their_owners() -> None:
    assert Ballot(1, "a") < Ballot(1, "b")


def test_two_nodes_never_own_the_same_ballot() -> None:
    assert Ballot(1, "a") != Ballot(1, "b")


def test_a_ballot_above_another_is_one_round_up_and_belongs_to_the_calling_node() -> None:
    assert Ballot(7, "z").above("a") == Ballot(8, "a")


def test_zero_is_below_every_ballot_that_a_proposer_uses() -> None:
    assert Ballot(0, "a") > ZERO
    assert ZERO.above("a") == Ballot(1, "a")


def test_the_end_slot_is_above_every_slot() -> None:
    assert END_SLOT == 2**62 - 1


def test_log_lines_about_leaders_are_plain_sentences() -> None:
    ballot = Ballot(3, "n1")
    said = [
        str(message)
        for message in (
            Elected(ballot, 7),
            Deposed(ballot),
            Following("n1"),
            Following(""),
            TakeLeadership(ballot),
            PauseProposing("n2"),
            ResumeProposing(),
        )
    ]
    assert said == [
        "leads with ballot 3.n1, and proposes new values from slot 7",
        "steps down at ballot 3.n1",
        "follows n1",
        "follows no leader",
        "takes over from the leader at ballot 3.n1, which asked for it",
        "transfers the leadership to n2",
        "remains the leader, since no other node took over",
    ]
    assert str(ReplicaStarted(5, "")) == "executes the log from slot 5 on: its snapshot has the state before that"
    assert str(ReplicaStarted(0, "it is damaged")) == "executes the log from slot 0 on: it is damaged"
    assert [str(Admitted(by)) for by in ((), ("n1", "n2"))] == [
        "is admitted by itself, the only member",
        "is admitted by n1, n2",
    ]
