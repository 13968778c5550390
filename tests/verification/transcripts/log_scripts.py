"""Scripted schedules for a log, with leader changes at the worst moments."""

from redpaxos.protocol.groups import LOG
from tests.simulation.scripted.scripted_cluster import ScriptedCluster


def elect(cluster: ScriptedCluster, leader: str, *acceptors: str, ballot: str) -> None:
    """Phase 1 of a leader, won with these acceptors."""
    voters = " ".join(acceptors)
    cluster.lead(leader)
    cluster.deliver(f"{leader} -> {voters}: Prepare {ballot}")
    cluster.deliver(f"{voters} -> {leader}: Promise {ballot}")


def send_decisions(cluster: ScriptedCluster, leader: str, ballot: str, *slots: int) -> None:
    """The leader sends the first slot's decision immediately, and the following ones shortly afterwards."""
    if len(slots) > 1:
        cluster.expire(leader, "tell")
    for slot in slots:
        cluster.deliver(f"{leader} -> l1: Decided {ballot} slot {slot}")


def a_leader_needs_one_phase_a_slot() -> ScriptedCluster:
    """The basic case: phase 1 once, then one Accept per slot."""
    cluster = ScriptedCluster(LOG, proposers=1)
    elect(cluster, "p1", "a1", "a2", ballot="1.p1")
    cluster.propose("p1", "red")
    cluster.deliver("p1 -> a1 a2: Accept 1.p1 slot 0 red")
    cluster.deliver("a1 a2 -> p1: Accepted 1.p1 slot 0")
    cluster.propose("p1", "green")
    cluster.deliver("p1 -> a1 a2: Accept 1.p1 slot 1 green")
    cluster.deliver("a1 a2 -> p1: Accepted 1.p1 slot 1")
    cluster.remark("who was just told something is told the rest a moment later")
    send_decisions(cluster, "p1", "1.p1", 0, 1)
    cluster.expect_learned("l1", "red", "green")
    cluster.expect_executed("l1", "red", "green")
    return cluster


def a_gap_is_filled() -> ScriptedCluster:
    """A leader's Accept for slot 0 is lost, the one for slot 1 is not; then another leads."""
    cluster = ScriptedCluster(LOG)
    elect(cluster, "p1", "a1", "a2", ballot="1.p1")
    cluster.propose("p1", "red")
    cluster.lose("p1 -> a1 a2 a3: Accept slot 0")
    cluster.propose("p1", "green")
    cluster.deliver("p1 -> a1 a2: Accept slot 1 green")
    cluster.deliver("a1 a2 -> p1: Accepted slot 1")
    cluster.expect_learned("p1")
    cluster.expect_not_sent("p1 -> l1: Decided 1.p1")
    elect(cluster, "p2", "a2", "a3", ballot="1.p2")
    cluster.deliver("p2 -> a2 a3: Accept 1.p2 slot 0 NOOP")
    cluster.deliver("p2 -> a2 a3: Accept 1.p2 slot 1 green")
    cluster.deliver("a2 a3 -> p2: Accepted 1.p2 slot 0")
    cluster.deliver("a2 a3 -> p2: Accepted 1.p2 slot 1")
    send_decisions(cluster, "p2", "1.p2", 0, 1)
    cluster.expect_learned("l1", "NOOP", "green")
    cluster.expect_executed("l1", "green")
    return cluster


def a_value_known_to_a_dead_leader_only() -> ScriptedCluster:
    """A leader learns that its value is chosen, and dies before it informs any other node."""
    cluster = ScriptedCluster(LOG)
    elect(cluster, "p1", "a1", "a2", ballot="1.p1")
    cluster.propose("p1", "red")
    cluster.deliver("p1 -> a1 a2: Accept 1.p1 slot 0 red")
    cluster.deliver("a1 a2 -> p1: Accepted 1.p1 slot 0")
    cluster.expect_learned("p1", "red")
    cluster.remark("p1 is never heard of again")
    elect(cluster, "p2", "a2", "a3", ballot="1.p2")
    cluster.propose("p2", "blue")
    cluster.deliver_if_sent("p2 -> a2 a3: Accept 1.p2 slot 0 blue")
    cluster.deliver("p2 -> a2 a3: Accept 1.p2 slot 0 red")
    cluster.deliver("p2 -> a2 a3: Accept 1.p2 slot 1 blue")
    cluster.deliver("a2 a3 -> p2: Accepted 1.p2 slot 0")
    cluster.deliver("a2 a3 -> p2: Accepted 1.p2 slot 1")
    send_decisions(cluster, "p2", "1.p2", 0, 1)
    cluster.expect_learned("l1", "red", "blue")
    return cluster


def two_leaders_at_once() -> ScriptedCluster:
    """A leader does not know yet that another was elected; both propose for slot 0."""
    cluster = ScriptedCluster(LOG)
    elect(cluster, "p1", "a1", "a2", ballot="1.p1")
    elect(cluster, "p2", "a2", "a3", ballot="1.p2")
    cluster.propose("p1", "red")
    cluster.propose("p2", "blue")
    cluster.deliver("p2 -> a2 a3: Accept 1.p2 slot 0 blue")
    cluster.expect_chosen("blue")
    cluster.deliver("p1 -> a1 a2: Accept 1.p1 slot 0 red")
    cluster.deliver("a2 -> p1: Nack 1.p1")
    cluster.deliver("a2 a3 -> p2: Accepted 1.p2 slot 0")
    send_decisions(cluster, "p2", "1.p2", 0)
    cluster.expect_learned("l1", "blue")
    return cluster


def a_leader_learns_what_another_decided() -> ScriptedCluster:
    """An unaware old leader learns the new leader's value for a slot in which it proposed a different one."""
    cluster = ScriptedCluster(LOG)
    elect(cluster, "p1", "a1", "a2", ballot="1.p1")
    elect(cluster, "p2", "a2", "a3", ballot="1.p2")
    cluster.propose("p1", "red")
    cluster.deliver("p1 -> a1: Accept 1.p1 slot 0 red")
    cluster.propose("p2", "blue")
    cluster.deliver("p2 -> a2 a3: Accept 1.p2 slot 0 blue")
    cluster.deliver("a2 a3 -> p2: Accepted 1.p2 slot 0")
    cluster.deliver("p2 -> p1: Decided 1.p2 slot 0")
    cluster.expect_learned("p1", "blue")
    cluster.deliver_if_sent("p1 -> l1: Decided 1.p1 slot 0")
    cluster.deliver("p2 -> l1: Decided 1.p2 slot 0")
    cluster.expect_learned("l1", "blue")
    return cluster


def a_command_through_two_leaders_executes_once() -> ScriptedCluster:
    """A client gets no reply from a leader that is deposed, and proposes the same command through the next."""
    cluster = ScriptedCluster(LOG)
    elect(cluster, "p1", "a1", "a2", ballot="1.p1")
    cluster.propose("p1", "pay", command_id="c1-id")
    cluster.deliver("p1 -> a1: Accept 1.p1 slot 0 pay")
    elect(cluster, "p2", "a1", "a2", ballot="1.p2")
    cluster.propose("p2", "pay", command_id="c1-id")
    cluster.deliver("p2 -> a1 a2: Accept 1.p2 slot 0 pay")
    cluster.deliver("p2 -> a1 a2: Accept 1.p2 slot 1 pay")
    cluster.deliver("a1 a2 -> p2: Accepted 1.p2 slot 0")
    cluster.deliver("a1 a2 -> p2: Accepted 1.p2 slot 1")
    send_decisions(cluster, "p2", "1.p2", 0, 1)
    cluster.expect_learned("l1", "pay", "pay")
    cluster.expect_executed("l1", "pay")
    return cluster


def a_leader_that_missed_a_value_finds_it() -> ScriptedCluster:
    """A leader restarts before it learned what it got chosen, leads again, and proposes something else."""
    cluster = ScriptedCluster(LOG, proposers=1)
    elect(cluster, "p1", "a1", "a2", ballot="1.p1")
    cluster.propose("p1", "red")
    cluster.deliver("p1 -> a1 a2: Accept 1.p1 slot 0 red")
    cluster.lose("a1 a2 -> p1: Accepted 1.p1")
    cluster.crash("p1")
    elect(cluster, "p1", "a2", "a3", ballot="2.p1")
    cluster.propose("p1", "blue")
    cluster.deliver_if_sent("p1 -> a2 a3: Accept 2.p1 slot 0 blue")
    cluster.deliver("p1 -> a2 a3: Accept 2.p1 slot 0 red")
    cluster.deliver("p1 -> a2 a3: Accept 2.p1 slot 1 blue")
    cluster.deliver("a2 a3 -> p1: Accepted 2.p1 slot 0")
    cluster.deliver("a2 a3 -> p1: Accepted 2.p1 slot 1")
    send_decisions(cluster, "p1", "2.p1", 0, 1)
    cluster.expect_learned("l1", "red", "blue")
    return cluster


def a_majority_that_has_a_value_has_not_chosen_it() -> ScriptedCluster:
    """Three of five acceptors hold one value at different ballots, and another value wins (Raft's figure 8)."""
    cluster = ScriptedCluster(LOG, acceptors=5)
    elect(cluster, "p1", "a1", "a2", "a3", ballot="1.p1")
    cluster.propose("p1", "red")
    cluster.deliver("p1 -> a1 a2: Accept 1.p1 slot 0 red")
    cluster.deliver("a1 a2 -> p1: Accepted 1.p1 slot 0")
    elect(cluster, "p2", "a3", "a4", "a5", ballot="1.p2")
    cluster.propose("p2", "blue")
    cluster.deliver("p2 -> a5: Accept 1.p2 slot 0 blue")
    cluster.deliver("p1 -> a3: Accept 1.p1 slot 0 red")
    cluster.deliver("a3 -> p1: Nack 1.p1")
    elect(cluster, "p1", "a1", "a2", "a3", ballot="2.p1")
    cluster.deliver("p1 -> a3: Accept 2.p1 slot 0 red")
    cluster.deliver("a3 -> p1: Accepted 2.p1 slot 0")
    cluster.remark("a1, a2 and a3 have red, and nobody may call it chosen")
    cluster.expect_nothing_chosen()
    cluster.expect_learned("p1")
    cluster.deliver("p2 -> a3: Accept 1.p2 slot 0 blue")
    cluster.deliver("a3 -> p2: Nack 1.p2")
    elect(cluster, "p2", "a2", "a4", "a5", ballot="3.p2")
    cluster.deliver("p2 -> a2 a4 a5: Accept 3.p2 slot 0 blue")
    cluster.deliver("a2 a4 a5 -> p2: Accepted 3.p2 slot 0")
    cluster.expect_chosen("blue")
    send_decisions(cluster, "p2", "3.p2", 0)
    cluster.expect_learned("l1", "blue")
    return cluster


def an_empty_disk_is_not_admitted() -> ScriptedCluster:
    """Two acceptors start, and one loses its disk. Then only the third, which has never seen it, is reachable."""
    cluster = ScriptedCluster(LOG, is_first_start=True)
    cluster.begin("a1", "a2")
    cluster.lose("a1 a2 -> a3: RegisterStore")
    cluster.deliver("a1 -> a2: RegisterStore a1-disk-1")
    cluster.deliver("a2 -> a1: StoreRegistered a1-disk-1")
    cluster.remark("a1 is known to one of two others, which is not enough")
    cluster.lead("p1")
    cluster.deliver("p1 -> a1 a2: Prepare 1.p1")
    cluster.deliver_if_sent("a1 a2 -> p1: Promise 1.p1")
    cluster.propose("p1", "red")
    cluster.deliver_if_sent("p1 -> a1 a2: Accept 1.p1 slot 0 red")
    cluster.remark("a2 is away; a3 is there, and hears a1 for the first time")
    cluster.wipe("a1")
    cluster.begin("a1", "a3")
    cluster.deliver("a1 -> a3: RegisterStore a1-disk-2")
    cluster.deliver("a3 -> a1: StoreRegistered a1-disk-2")
    cluster.deliver_again("a2 -> a1: StoreRegistered a1-disk-1")
    cluster.lead("p2")
    cluster.deliver("p2 -> a1 a3: Prepare 1.p2")
    cluster.deliver_if_sent("a1 a3 -> p2: Promise 1.p2")
    cluster.propose("p2", "blue")
    cluster.deliver_if_sent("p2 -> a1 a3: Accept 1.p2 slot 0 blue")
    cluster.remark("a2 is back, and remembers")
    cluster.deliver("a1 -> a2: RegisterStore a1-disk-2")
    cluster.expect_not_sent("a2 -> a1: StoreRegistered a1-disk-2")
    cluster.expect_nothing_chosen()
    return cluster


def an_admitted_store_takes_part_again_at_once() -> ScriptedCluster:
    """The basic case: each of three acceptors is admitted by the other two, and a restart needs no new admission."""
    cluster = ScriptedCluster(LOG, is_first_start=True, proposers=1)
    cluster.begin("a1", "a2", "a3")
    cluster.deliver("a1 -> a2 a3: RegisterStore a1-disk-1")
    cluster.deliver("a2 a3 -> a1: StoreRegistered a1-disk-1")
    cluster.deliver("a2 -> a1 a3: RegisterStore a2-disk-1")
    cluster.deliver("a1 a3 -> a2: StoreRegistered a2-disk-1")
    cluster.crash("a1")
    elect(cluster, "p1", "a1", "a2", ballot="1.p1")
    cluster.propose("p1", "red")
    cluster.deliver("p1 -> a1 a2: Accept 1.p1 slot 0 red")
    cluster.deliver("a1 a2 -> p1: Accepted 1.p1 slot 0")
    send_decisions(cluster, "p1", "1.p1", 0)
    cluster.expect_learned("l1", "red")
    return cluster
