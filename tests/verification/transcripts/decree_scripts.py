"""Scripted schedules for one decree. Each reproduces a pitfall that has caught a real Paxos implementation.

The real roles pass, while the mutant listed next to each script in test_transcripts.py fails.
"""

from redpaxos.protocol.groups import decree_group
from tests.simulation.scripted.scripted_cluster import ScriptedCluster

COLOUR = decree_group("colour")


def one_value_is_chosen() -> ScriptedCluster:
    """The basic case: two phases, and every node learns the value."""
    cluster = ScriptedCluster(COLOUR, proposers=1)
    cluster.propose("p1", "red")
    cluster.deliver("p1 -> a1 a2 a3: Prepare 1.p1")
    cluster.deliver("a1 a2 -> p1: Promise 1.p1")
    cluster.deliver("p1 -> a1 a2 a3: Accept 1.p1 red")
    cluster.deliver("a1 a2 a3 -> p1: Accepted 1.p1")
    cluster.expect_chosen("red")
    cluster.expect_learned("p1", "red")
    cluster.deliver("p1 -> l1: Decided 1.p1")
    cluster.expect_learned("l1", "red")
    return cluster


def a_round_is_never_used_twice() -> ScriptedCluster:
    """A proposer restarts after its first Prepare, and is asked to propose a different value."""
    cluster = ScriptedCluster(COLOUR, proposers=1)
    cluster.propose("p1", "red")
    cluster.deliver("p1 -> a1 a2: Prepare 1.p1")
    cluster.deliver("a1 a2 -> p1: Promise 1.p1")
    cluster.deliver("p1 -> a1: Accept 1.p1 red")
    cluster.crash("p1")
    cluster.propose("p1", "blue")
    cluster.deliver_if_sent("p1 -> a2 a3: Prepare 1.p1")
    cluster.deliver_again("a1 a2 -> p1: Promise 1.p1")
    cluster.expect_not_sent("p1 -> a2: Accept 1.p1 blue")
    cluster.deliver("p1 -> a1 a2: Prepare 2.p1")
    cluster.deliver("a1 a2 -> p1: Promise 2.p1")
    cluster.deliver("p1 -> a1 a2: Accept 2.p1 red")
    cluster.expect_chosen("red")
    return cluster


def a_promise_outlives_a_crash() -> ScriptedCluster:
    """An acceptor restarts between its promise and the Accept of the proposer that was there first."""
    cluster = ScriptedCluster(COLOUR)
    cluster.propose("p1", "red")
    cluster.deliver("p1 -> a1 a2: Prepare 1.p1")
    cluster.deliver("a1 a2 -> p1: Promise 1.p1")
    cluster.propose("p2", "blue")
    cluster.deliver("p2 -> a2 a3: Prepare 1.p2")
    cluster.deliver("a2 a3 -> p2: Promise 1.p2")
    cluster.deliver("p2 -> a3: Accept 1.p2 blue")
    cluster.crash("a2")
    cluster.deliver("p1 -> a1 a2: Accept 1.p1 red")
    cluster.expect_nothing_chosen()
    cluster.deliver("p2 -> a2: Accept 1.p2 blue")
    cluster.expect_chosen("blue")
    return cluster


def a_vote_outlives_a_crash() -> ScriptedCluster:
    """An acceptor in the majority that chose a value restarts, and another proposer then asks it."""
    cluster = ScriptedCluster(COLOUR)
    cluster.propose("p1", "red")
    cluster.deliver("p1 -> a1 a2: Prepare 1.p1")
    cluster.deliver("a1 a2 -> p1: Promise 1.p1")
    cluster.deliver("p1 -> a1 a2: Accept 1.p1 red")
    cluster.expect_chosen("red")
    cluster.crash("a2")
    cluster.propose("p2", "blue")
    cluster.deliver("p2 -> a2 a3: Prepare 1.p2")
    cluster.deliver("a2 a3 -> p2: Promise 1.p2")
    cluster.deliver_if_sent("p2 -> a2 a3: Accept 1.p2 blue")
    cluster.deliver("p2 -> a2 a3: Accept 1.p2 red")
    cluster.expect_chosen("red")
    return cluster


def an_accept_above_the_promise_raises_it() -> ScriptedCluster:
    """An acceptor that missed a Prepare gets its Accept, and then an older Prepare."""
    cluster = ScriptedCluster(COLOUR)
    cluster.propose("p1", "red")
    cluster.propose("p2", "blue")
    cluster.deliver("p2 -> a1 a2: Prepare 1.p2")
    cluster.deliver("a1 a2 -> p2: Promise 1.p2")
    cluster.deliver("p2 -> a2 a3: Accept 1.p2 blue")
    cluster.expect_chosen("blue")
    cluster.deliver("p1 -> a3: Prepare 1.p1")
    cluster.deliver("a3 -> p1: Nack 1.p1")
    return cluster


def a_prepare_with_an_equal_round_is_refused() -> ScriptedCluster:
    """Two proposers begin with the same round; their names distinguish their ballots."""
    cluster = ScriptedCluster(COLOUR)
    cluster.propose("p1", "red")
    cluster.propose("p2", "blue")
    cluster.deliver("p2 -> a1 a2: Prepare 1.p2")
    cluster.deliver("a1 a2 -> p2: Promise 1.p2")
    cluster.deliver("p1 -> a1 a2: Prepare 1.p1")
    cluster.deliver("a1 -> p1: Nack 1.p1")
    cluster.deliver("p2 -> a1 a2: Accept 1.p2 blue")
    cluster.expect_chosen("blue")
    return cluster


def an_accept_at_the_promised_ballot_is_taken() -> ScriptedCluster:
    """The promise is for the ballot of the Accept that follows."""
    cluster = ScriptedCluster(COLOUR, proposers=1)
    cluster.propose("p1", "red")
    cluster.deliver("p1 -> a1 a2: Prepare 1.p1")
    cluster.deliver("a1 a2 -> p1: Promise 1.p1")
    cluster.deliver("p1 -> a1 a2: Accept 1.p1 red")
    cluster.expect_chosen("red")
    return cluster


def the_highest_vote_is_kept() -> ScriptedCluster:
    """Two acceptors report votes of different ballots; the lower one is obsolete and must not be revived."""
    cluster = ScriptedCluster(COLOUR)
    cluster.propose("p1", "red")
    cluster.deliver("p1 -> a1 a2: Prepare 1.p1")
    cluster.deliver("a1 a2 -> p1: Promise 1.p1")
    cluster.deliver("p1 -> a1: Accept 1.p1 red")
    cluster.propose("p2", "blue")
    cluster.deliver("p2 -> a2 a3: Prepare 1.p2")
    cluster.deliver("a2 a3 -> p2: Promise 1.p2")
    cluster.deliver("p2 -> a2 a3: Accept 1.p2 blue")
    cluster.expect_chosen("blue")
    cluster.deliver("p1 -> a2: Accept 1.p1 red")
    cluster.deliver("a2 -> p1: Nack 1.p1")
    cluster.expire("p1", "back-off")
    cluster.deliver("p1 -> a1 a2: Prepare 2.p1")
    cluster.deliver("a1 a2 -> p1: Promise 2.p1")
    cluster.deliver_if_sent("p1 -> a1 a2: Accept 2.p1 red")
    cluster.deliver("p1 -> a1 a2: Accept 2.p1 blue")
    cluster.expect_chosen("blue")
    return cluster


def a_vote_keeps_its_ballot() -> ScriptedCluster:
    """An acceptor with an old vote promises a higher ballot to a proposer that dies. The vote's ballot is unchanged."""
    cluster = ScriptedCluster(COLOUR)
    cluster.propose("p1", "red")
    cluster.deliver("p1 -> a1 a2: Prepare 1.p1")
    cluster.deliver("a1 a2 -> p1: Promise 1.p1")
    cluster.deliver("p1 -> a1: Accept 1.p1 red")
    cluster.propose("p2", "blue")
    cluster.deliver("p2 -> a2 a3: Prepare 1.p2")
    cluster.deliver("a2 a3 -> p2: Promise 1.p2")
    cluster.deliver("p2 -> a2 a3: Accept 1.p2 blue")
    cluster.expect_chosen("blue")
    cluster.deliver("p1 -> a2: Accept 1.p1 red")
    cluster.deliver("a2 -> p1: Nack 1.p1")
    cluster.expire("p1", "back-off")
    cluster.deliver("p1 -> a1: Prepare 2.p1")
    cluster.remark("p1 is never heard of again")
    cluster.crash("p2")
    cluster.propose("p2", "green")
    cluster.deliver("p2 -> a1 a2: Prepare 2.p2")
    cluster.deliver("a1 a2 -> p2: Promise 2.p2")
    cluster.deliver_if_sent("p2 -> a1 a2: Accept 2.p2 red")
    cluster.deliver("p2 -> a1 a2: Accept 2.p2 blue")
    cluster.expect_chosen("blue")
    return cluster


def a_duplicated_promise_counts_once() -> ScriptedCluster:
    """The network delivers one acceptor's promise twice."""
    cluster = ScriptedCluster(COLOUR)
    cluster.propose("p2", "blue")
    cluster.deliver("p2 -> a1: Prepare 1.p2")
    cluster.deliver("a1 -> p2: Promise 1.p2")
    cluster.deliver_again("a1 -> p2: Promise 1.p2")
    cluster.expect_not_sent("p2 -> a1: Accept 1.p2 blue")
    return cluster


def a_duplicated_vote_counts_once() -> ScriptedCluster:
    """The network delivers one acceptor's vote twice."""
    cluster = ScriptedCluster(COLOUR, proposers=1)
    cluster.propose("p1", "red")
    cluster.deliver("p1 -> a1 a2: Prepare 1.p1")
    cluster.deliver("a1 a2 -> p1: Promise 1.p1")
    cluster.deliver("p1 -> a1: Accept 1.p1 red")
    cluster.deliver("a1 -> p1: Accepted 1.p1")
    cluster.deliver_again("a1 -> p1: Accepted 1.p1")
    cluster.deliver_if_sent("p1 -> l1: Decided 1.p1")
    cluster.expect_learned("p1")
    cluster.expect_learned("l1")
    return cluster


def votes_of_different_ballots_never_add_up() -> ScriptedCluster:
    """One vote for red, one for blue, and a proposer that sees both."""
    cluster = ScriptedCluster(COLOUR)
    cluster.propose("p1", "red")
    cluster.deliver("p1 -> a1 a2: Prepare 1.p1")
    cluster.deliver("a1 a2 -> p1: Promise 1.p1")
    cluster.deliver("p1 -> a1: Accept 1.p1 red")
    cluster.deliver("a1 -> p1: Accepted 1.p1")
    cluster.propose("p2", "blue")
    cluster.deliver("p2 -> a2 a3: Prepare 1.p2")
    cluster.deliver("a2 a3 -> p2: Promise 1.p2")
    cluster.deliver("p2 -> a2: Accept 1.p2 blue")
    cluster.deliver("p1 -> a2: Accept 1.p1 red")
    cluster.deliver("a2 -> p1: Nack 1.p1")
    cluster.expire("p1", "back-off")
    cluster.deliver("p1 -> a2 a3: Prepare 2.p1")
    cluster.deliver("a2 a3 -> p1: Promise 2.p1")
    cluster.deliver("p1 -> a2: Accept 2.p1 blue")
    cluster.deliver("a2 -> p1: Accepted 2.p1")
    cluster.expect_nothing_chosen()
    cluster.expect_learned("p1")
    cluster.deliver("p1 -> a3: Accept 2.p1 blue")
    cluster.deliver("a3 -> p1: Accepted 2.p1")
    cluster.deliver("p1 -> l1: Decided 2.p1")
    cluster.expect_learned("p1", "blue")
    cluster.expect_learned("l1", "blue")
    return cluster


def one_vote_convinces_nobody() -> ScriptedCluster:
    """A proposer receives one vote, and then disappears."""
    cluster = ScriptedCluster(COLOUR)
    cluster.propose("p1", "red")
    cluster.deliver("p1 -> a1 a2: Prepare 1.p1")
    cluster.deliver("a1 a2 -> p1: Promise 1.p1")
    cluster.deliver("p1 -> a1: Accept 1.p1 red")
    cluster.deliver("a1 -> p1: Accepted 1.p1")
    cluster.deliver_if_sent("p1 -> l1: Decided 1.p1")
    cluster.expect_learned("p1")
    cluster.expect_learned("l1")
    cluster.crash("p1")
    cluster.propose("p2", "blue")
    cluster.deliver("p2 -> a2 a3: Prepare 1.p2")
    cluster.deliver("a2 a3 -> p2: Promise 1.p2")
    cluster.deliver("p2 -> a2 a3: Accept 1.p2 blue")
    cluster.deliver("a2 a3 -> p2: Accepted 1.p2")
    cluster.deliver("p2 -> l1: Decided 1.p2")
    cluster.expect_learned("l1", "blue")
    return cluster


def a_late_promise_changes_nothing() -> ScriptedCluster:
    """A third promise, with a vote for another value, arrives after the proposal has gone out."""
    cluster = ScriptedCluster(COLOUR)
    cluster.propose("p1", "red")
    cluster.deliver("p1 -> a1 a2: Prepare 1.p1")
    cluster.deliver("a1 a2 -> p1: Promise 1.p1")
    cluster.deliver("p1 -> a1: Accept 1.p1 red")
    cluster.propose("p2", "blue")
    cluster.deliver("p2 -> a1 a2 a3: Prepare 1.p2")
    cluster.deliver("a2 a3 -> p2: Promise 1.p2")
    cluster.deliver("p2 -> a3: Accept 1.p2 blue")
    cluster.deliver("a1 -> p2: Promise 1.p2")
    cluster.expect_not_sent("p2 -> a2: Accept 1.p2 red")
    cluster.deliver("p2 -> a2: Accept 1.p2 blue")
    cluster.expect_chosen("blue")
    return cluster


def null_is_a_value() -> ScriptedCluster:
    """JSON's null is chosen in slot 0, and another proposer comes along."""
    return _a_value_that_looks_like_none("null", "null")


def an_empty_value_is_a_value() -> ScriptedCluster:
    """An empty value is chosen in slot 0, and another proposer comes along."""
    return _a_value_that_looks_like_none("", "''")


def _a_value_that_looks_like_none(value: str, shown: str) -> ScriptedCluster:
    cluster = ScriptedCluster(COLOUR)
    cluster.propose("p1", value)
    cluster.deliver("p1 -> a1 a2: Prepare 1.p1")
    cluster.deliver("a1 a2 -> p1: Promise 1.p1")
    cluster.deliver(f"p1 -> a1 a2: Accept 1.p1 slot 0 {shown}")
    cluster.expect_chosen(shown)
    cluster.propose("p2", "blue")
    cluster.deliver("p2 -> a2 a3: Prepare 1.p2")
    cluster.deliver("a2 a3 -> p2: Promise 1.p2")
    cluster.deliver_if_sent("p2 -> a2 a3: Accept 1.p2 blue")
    cluster.deliver(f"p2 -> a2 a3: Accept 1.p2 slot 0 {shown}")
    cluster.expect_chosen(shown)
    return cluster


def duelling_proposers_end() -> ScriptedCluster:
    """Each Prepare preempts the other proposer's Accept, until one proposer backs off and the other wins."""
    cluster = ScriptedCluster(COLOUR)
    cluster.propose("p1", "red")
    cluster.propose("p2", "blue")
    cluster.deliver("p1 -> a1 a2: Prepare 1.p1")
    cluster.deliver("a1 a2 -> p1: Promise 1.p1")
    cluster.deliver("p2 -> a1 a2: Prepare 1.p2")
    cluster.deliver("p1 -> a1 a2: Accept 1.p1 red")
    cluster.deliver("a1 -> p1: Nack 1.p1")
    cluster.expire("p1", "back-off")
    cluster.deliver("a1 a2 -> p2: Promise 1.p2")
    cluster.deliver("p1 -> a1 a2: Prepare 2.p1")
    cluster.deliver("p2 -> a1 a2: Accept 1.p2 blue")
    cluster.deliver("a1 -> p2: Nack 1.p2")
    cluster.remark("p2 waits at random, and p1 gets through")
    cluster.deliver("a1 a2 -> p1: Promise 2.p1")
    cluster.deliver("p1 -> a1 a2: Accept 2.p1 red")
    cluster.deliver("a1 a2 -> p1: Accepted 2.p1")
    cluster.expect_chosen("red")
    cluster.expect_learned("p1", "red")
    return cluster


def a_refused_proposer_goes_straight_above() -> ScriptedCluster:
    """A rejection carries the promised ballot. Counting up to it one round at a time would take forever."""
    cluster = ScriptedCluster(COLOUR)
    cluster.propose("p2", "blue")
    for _ in range(3):
        cluster.crash("p2")
        cluster.propose("p2", "blue")
    cluster.deliver("p2 -> a1 a2: Prepare 4.p2")
    cluster.propose("p1", "red")
    cluster.deliver("p1 -> a1: Prepare 1.p1")
    cluster.deliver("a1 -> p1: Nack 1.p1 4.p2")
    cluster.expire("p1", "back-off")
    cluster.expect_in_flight("p1 -> a1 a2 a3: Prepare 5.p1")
    return cluster


def an_old_refusal_is_ignored() -> ScriptedCluster:
    """A rejection of the first ballot arrives when the second is about to succeed."""
    cluster = ScriptedCluster(COLOUR)
    cluster.propose("p2", "blue")
    cluster.deliver("p2 -> a1 a2: Prepare 1.p2")
    cluster.propose("p1", "red")
    cluster.deliver("p1 -> a1 a2: Prepare 1.p1")
    cluster.deliver("a1 -> p1: Nack 1.p1")
    cluster.expire("p1", "back-off")
    cluster.deliver("p1 -> a1 a2: Prepare 2.p1")
    cluster.deliver("a2 -> p1: Nack 1.p1")
    cluster.deliver("a1 a2 -> p1: Promise 2.p1")
    cluster.deliver("p1 -> a1 a2: Accept 2.p1 red")
    cluster.expect_chosen("red")
    return cluster


def a_promise_for_an_old_ballot_does_not_count() -> ScriptedCluster:
    """A promise for the first ballot arrives when the second is being prepared."""
    cluster = ScriptedCluster(COLOUR)
    cluster.propose("p1", "red")
    cluster.deliver("p1 -> a1 a2: Prepare 1.p1")
    cluster.propose("p2", "blue")
    cluster.deliver("p2 -> a2 a3: Prepare 1.p2")
    cluster.deliver("a2 a3 -> p2: Promise 1.p2")
    cluster.deliver("p2 -> a2 a3: Accept 1.p2 blue")
    cluster.expect_chosen("blue")
    cluster.deliver("p1 -> a3: Prepare 1.p1")
    cluster.deliver("a3 -> p1: Nack 1.p1")
    cluster.expire("p1", "back-off")
    cluster.deliver("p1 -> a1: Prepare 2.p1")
    cluster.deliver("a1 -> p1: Promise 2.p1")
    cluster.deliver("a2 -> p1: Promise 1.p1")
    cluster.expect_not_sent("p1 -> a1: Accept 2.p1 red")
    return cluster


def a_proposer_that_missed_the_choice_repeats_it() -> ScriptedCluster:
    """Every acknowledgement of a chosen value is lost; another proposer knows nothing of it."""
    cluster = ScriptedCluster(COLOUR)
    cluster.propose("p1", "red")
    cluster.deliver("p1 -> a1 a2: Prepare 1.p1")
    cluster.deliver("a1 a2 -> p1: Promise 1.p1")
    cluster.deliver("p1 -> a1 a2: Accept 1.p1 red")
    cluster.lose("a1 a2 -> p1: Accepted 1.p1")
    cluster.expect_chosen("red")
    cluster.propose("p2", "blue")
    cluster.deliver("p2 -> a2 a3: Prepare 1.p2")
    cluster.deliver("a2 a3 -> p2: Promise 1.p2")
    cluster.deliver_if_sent("p2 -> a2 a3: Accept 1.p2 blue")
    cluster.deliver("p2 -> a2 a3: Accept 1.p2 red")
    cluster.deliver("a2 a3 -> p2: Accepted 1.p2")
    cluster.expect_learned("p2", "red")
    return cluster


def a_stale_accept_is_refused() -> ScriptedCluster:
    """An Accept arrives after its acceptor promised a higher ballot."""
    cluster = ScriptedCluster(COLOUR)
    cluster.propose("p1", "red")
    cluster.deliver("p1 -> a1 a2: Prepare 1.p1")
    cluster.deliver("a1 a2 -> p1: Promise 1.p1")
    cluster.propose("p2", "blue")
    cluster.deliver("p2 -> a1 a2: Prepare 1.p2")
    cluster.deliver("a1 a2 -> p2: Promise 1.p2")
    cluster.deliver("p2 -> a1 a2: Accept 1.p2 blue")
    cluster.expect_chosen("blue")
    cluster.deliver("p1 -> a1 a2: Accept 1.p1 red")
    cluster.deliver("a1 -> p1: Nack 1.p1")
    cluster.expect_chosen("blue")
    return cluster


def a_ghost_is_never_called_not_done() -> ScriptedCluster:
    """A proposal gets one vote and no more; its client gives up, and then another proposer finds the vote."""
    cluster = ScriptedCluster(COLOUR)
    cluster.submit("c1", "p1", '"red"')
    cluster.deliver("p1 -> a1 a2: Prepare 1.p1")
    cluster.deliver("a1 a2 -> p1: Promise 1.p1")
    cluster.deliver("p1 -> a1: Accept 1.p1")
    cluster.lose("p1 -> a2 a3: Accept 1.p1")
    cluster.expire("p1", "patience")
    cluster.expect_answers("c1")
    cluster.propose("p2", '"blue"')
    cluster.deliver("p2 -> a1 a2: Prepare 1.p2")
    cluster.deliver("a1 a2 -> p2: Promise 1.p2")
    cluster.deliver("p2 -> a1 a2: Accept 1.p2")
    cluster.expect_chosen('"red"')
    return cluster
