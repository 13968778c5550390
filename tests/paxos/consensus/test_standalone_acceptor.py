"""An acceptor without a replica drops the votes that the leader has truncated, and learners find the slots anyway."""

import pytest
from msgspec.structs import replace

from redpaxos.paxos.consensus.catch_up import CATCH_UP, CatchingUpLearner
from redpaxos.protocol.disks import Disk
from redpaxos.protocol.effects import LEARNERS, Send
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import Expired
from redpaxos.protocol.messages.replicas import NoReplica, SnapshotSaved
from redpaxos.protocol.messages.wire import Accept, AskChosen, Prepare
from redpaxos.replica.assembly import assemble_acceptor
from tests.helpers.node_context import BLUE, COMPETING_BALLOT, FIRST, batch, context, empty_store, end_cycle

ON_DISKS = SnapshotSaved(3, 2, 2, disk=Disk("p1"))


def acceptor_after_report(source: str, *, has_replica: bool = False, report=ON_DISKS, is_in_memory=False):
    """Return an acceptor that voted in three slots and was notified that two are truncated, and its voted slots."""
    node, store = replace(context("a1"), is_in_memory=is_in_memory), empty_store("a1")
    roles = assemble_acceptor(node, LOG, store, has_replica=has_replica)
    for slot in range(3):
        end_cycle(store, roles, roles.handle("p1", Accept(FIRST, slot, batch(BLUE), slot)))
    end_cycle(store, roles, roles.handle(source, report))
    return roles, [vote.slot for vote in store.votes(LOG, 0, 9, 1000)]


def test_it_drops_the_votes_that_the_leader_has_truncated():
    assert acceptor_after_report("p1")[1] == [2]


@pytest.mark.parametrize(("source", "has_replica"), [("l1", False), ("p1", True)])
def test_votes_are_kept_after_a_learners_report_and_next_to_a_replica(source, has_replica):
    assert acceptor_after_report(source, has_replica=has_replica)[1] == [0, 1, 2]


def test_a_proposer_that_is_refused_for_dropped_votes_asks_all_learners():
    roles, _ = acceptor_after_report("p1")
    (referral,) = roles.handle("p2", Prepare(COMPETING_BALLOT, 0)).send
    learner = CatchingUpLearner(LOG, context("p2"), empty_store("p2"))
    learner.handle("a1", referral.message)
    asked = [send for _ in range(2) for send in learner.handle("p2", Expired(CATCH_UP)).send]
    assert Send(LEARNERS, AskChosen(0)) in asked


@pytest.mark.parametrize("replica", ["a2", "l1"])
def test_it_tells_every_replica_its_disk_and_that_it_will_have_no_snapshot(replica):
    roles, _ = acceptor_after_report("p1")
    assert roles.handle(replica, SnapshotSaved(3, 0, 0)).send == (Send(replica, NoReplica(disk=Disk("a1"))),)


@pytest.mark.parametrize(("source", "has_replica"), [("p1", False), ("a1", True)])
def test_only_an_acceptor_in_memory_follows_a_truncation_that_may_rely_on_memory(source, has_replica):
    report = SnapshotSaved(0, 0, 2, memory_slot=3, disk=Disk("p1"))
    assert acceptor_after_report(source, has_replica=has_replica, report=report)[1] == [0, 1, 2]
    assert acceptor_after_report(source, has_replica=has_replica, report=report, is_in_memory=True)[1] == [2]


def test_an_acceptor_in_memory_says_so_to_every_replica():
    roles, _ = acceptor_after_report("p1", is_in_memory=True)
    assert roles.handle("l1", ON_DISKS).send == (Send("l1", NoReplica(is_in_memory=True, disk=Disk("a1"))),)


def test_it_keeps_its_votes_under_a_leader_that_names_no_disk_and_so_counts_replicas():
    assert acceptor_after_report("p1", report=SnapshotSaved(3, 2, 2))[1] == [0, 1, 2]


@pytest.mark.parametrize(("cluster_disk", "kept"), [("a1", [2]), ("another", [0, 1, 2])])
def test_it_relies_on_the_replicas_of_one_disk_only_if_it_is_on_that_disk_too(cluster_disk, kept):
    report = SnapshotSaved(3, 0, 2, disk=Disk(cluster_disk), cluster_disk=Disk(cluster_disk), cluster_disk_end=2)
    assert acceptor_after_report("p1", report=report)[1] == kept
