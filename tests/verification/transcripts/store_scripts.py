"""Scripted schedules for the key-value store: reads and writes through a deposed leader, or under a lost lock."""

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.keys import CompareAndSet, Condition, Delete, Put, Subject, Transaction
from tests.simulation.scripted.scripted_cluster import ScriptedCluster
from tests.verification.transcripts.log_scripts import elect


def _write(cluster: ScriptedCluster, client: str, leader: str, value: str) -> None:
    cluster.operate(client, leader, Put("colour", value.encode()), f"writes colour = {value}")


def _choose(cluster: ScriptedCluster, leader: str, ballot: str, slot: int, *acceptors: str) -> None:
    """Phase 2 of a slot, won with these acceptors."""
    voters = " ".join(acceptors)
    cluster.deliver(f"{leader} -> {voters}: Accept {ballot} slot {slot}")
    cluster.deliver(f"{voters} -> {leader}: Accepted {ballot} slot {slot}")


def _read(cluster: ScriptedCluster, client: str, leader: str, ballot: str, *acceptors: str) -> None:
    """A linearizable read, for which these acceptors confirm the leader."""
    voters = " ".join(acceptors)
    cluster.read(client, leader, "colour")
    cluster.deliver_if_sent(f"{leader} -> {voters}: ConfirmLeader {ballot}")
    cluster.deliver_if_sent(f"{voters} -> {leader}: LeaderConfirmed {ballot}")


def a_deposed_leader_answers_no_fresh_read() -> ScriptedCluster:
    """A leader receives a read without knowing that another leader was elected and has overwritten the value."""
    cluster = ScriptedCluster(LOG, learners=0)
    elect(cluster, "p1", "a1", "a2", ballot="1.p1")
    _write(cluster, "c1", "p1", "red")
    _choose(cluster, "p1", "1.p1", 0, "a1", "a2")
    _read(cluster, "c2", "p1", "1.p1", "a1", "a2")
    cluster.expect_read("c2", "red")
    elect(cluster, "p2", "a2", "a3", ballot="1.p2")
    _choose(cluster, "p2", "1.p2", 0, "a2", "a3")
    _write(cluster, "c3", "p2", "blue")
    _choose(cluster, "p2", "1.p2", 1, "a2", "a3")
    cluster.remark("blue is written, and p1 has not heard of p2")
    cluster.read("c4", "p1", "colour")
    cluster.deliver_if_sent("p1 -> a1 a2: ConfirmLeader 1.p1")
    cluster.deliver_if_sent("a1 -> p1: LeaderConfirmed 1.p1")
    cluster.expect_read("c4")
    cluster.deliver("a2 -> p1: Nack 1.p1")
    cluster.expect_read("c4", None)
    _read(cluster, "c4", "p2", "1.p2", "a2", "a3")
    cluster.expect_read("c4", None, "blue")
    return cluster


def who_lost_a_lock_writes_nothing() -> ScriptedCluster:
    """A lock holder is paused until another client takes over the lock, and then keeps writing."""
    cluster = ScriptedCluster(LOG, proposers=1, learners=0)
    elect(cluster, "p1", "a1", "a2", ballot="1.p1")
    cluster.operate("c1", "p1", CompareAndSet("lock", 0, b"c1"), "takes the lock: revision 1")
    _choose(cluster, "p1", "1.p1", 0, "a1", "a2")
    cluster.remark("c1 stands still; somebody removes its lock, and c2 takes it")
    cluster.operate("c2", "p1", Delete("lock"), "removes the lock")
    _choose(cluster, "p1", "1.p1", 1, "a1", "a2")
    cluster.operate("c2", "p1", CompareAndSet("lock", 0, b"c2"), "takes the lock: revision 3")
    _choose(cluster, "p1", "1.p1", 2, "a1", "a2")
    cluster.operate("c2", "p1", _under_the_lock(3, b"blue"), "writes colour = blue if the lock has revision 3")
    _choose(cluster, "p1", "1.p1", 3, "a1", "a2")
    cluster.operate("c1", "p1", _under_the_lock(1, b"red"), "writes colour = red if the lock has revision 1")
    _choose(cluster, "p1", "1.p1", 4, "a1", "a2")
    _read(cluster, "c3", "p1", "1.p1", "a1", "a2")
    cluster.expect_read("c3", "blue")
    return cluster


def _under_the_lock(revision: int, value: bytes) -> Transaction:
    return Transaction((Condition("lock", Subject.REVISION, "=", revision),), (Put("colour", value),), ())


def a_client_that_left_writes_nothing() -> ScriptedCluster:
    """A client's write arrives late, after its session has ended and another client has written."""
    cluster = ScriptedCluster(LOG, proposers=1, learners=0)
    elect(cluster, "p1", "a1", "a2", ballot="1.p1")
    _write(cluster, "c1", "p1", "red")
    _choose(cluster, "p1", "1.p1", 0, "a1", "a2")
    cluster.leave("c1", "p1")
    _choose(cluster, "p1", "1.p1", 1, "a1", "a2")
    _write(cluster, "c2", "p1", "blue")
    _choose(cluster, "p1", "1.p1", 2, "a1", "a2")
    _write(cluster, "c1", "p1", "green")
    _choose(cluster, "p1", "1.p1", 3, "a1", "a2")
    _read(cluster, "c3", "p1", "1.p1", "a1", "a2")
    cluster.expect_read("c3", "blue")
    return cluster
