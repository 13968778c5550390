"""Scripted schedules of a decree whose first ballot needs no phase 1."""

from tests.simulation.scripted.scripted_cluster import ScriptedCluster
from tests.verification.transcripts.decree_scripts import COLOUR


def a_first_ballot_needs_no_phase_1() -> ScriptedCluster:
    """The basic case: no value can have been chosen below the lowest ballot."""
    cluster = ScriptedCluster(COLOUR, proposers=1, first_ballot_owner="p1")
    cluster.propose("p1", "red")
    cluster.deliver("p1 -> a1 a2: Accept 0.p1 red")
    cluster.deliver("a1 a2 -> p1: Accepted 0.p1")
    cluster.expect_chosen("red")
    cluster.deliver("p1 -> l1: Decided 0.p1 red")
    cluster.expect_learned("l1", "red")
    return cluster


def a_first_ballot_is_never_used_twice() -> ScriptedCluster:
    """The owner restarts after an Accept at its first ballot, and is asked to propose a different value."""
    cluster = ScriptedCluster(COLOUR, proposers=1, first_ballot_owner="p1")
    cluster.propose("p1", "red")
    cluster.deliver("p1 -> a1 a2: Accept 0.p1 red")
    cluster.expect_chosen("red")
    cluster.crash("p1")
    cluster.propose("p1", "blue")
    cluster.deliver_if_sent("p1 -> a3: Accept 0.p1 blue")
    cluster.deliver("p1 -> a2 a3: Prepare 2.p1")
    cluster.deliver("a2 a3 -> p1: Promise 2.p1")
    cluster.deliver("p1 -> a2 a3: Accept 2.p1 red")
    cluster.deliver("a2 a3 -> p1: Accepted 2.p1")
    cluster.expect_learned("p1", "red")
    return cluster


def a_first_ballot_gives_way_to_a_promise() -> ScriptedCluster:
    """Another proposer has sent a Prepare before the first ballot's owner proposes."""
    cluster = ScriptedCluster(COLOUR, first_ballot_owner="p1")
    cluster.propose("p2", "blue")
    cluster.deliver("p2 -> a2 a3: Prepare 1.p2")
    cluster.deliver("a2 a3 -> p2: Promise 1.p2")
    cluster.propose("p1", "red")
    cluster.deliver("p1 -> a1 a2: Accept 0.p1 red")
    cluster.deliver("a2 -> p1: Nack 0.p1")
    cluster.expect_nothing_chosen()
    cluster.deliver("p2 -> a2 a3: Accept 1.p2 blue")
    cluster.expect_chosen("blue")
    cluster.expire("p1", "back-off")
    cluster.deliver("p1 -> a1 a3: Prepare 2.p1")
    cluster.deliver("a1 a3 -> p1: Promise 2.p1")
    cluster.deliver_if_sent("p1 -> a1 a3: Accept 2.p1 red")
    cluster.deliver("p1 -> a1 a3: Accept 2.p1 blue")
    cluster.deliver("a1 a3 -> p1: Accepted 2.p1")
    cluster.expect_learned("p1", "blue")
    return cluster
