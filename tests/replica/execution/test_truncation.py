"""A slot is truncated only if it is old enough, and in snapshots on enough disks."""

from types import SimpleNamespace
from typing import cast

import pytest
from msgspec.structs import replace

from redpaxos.protocol.disks import Disk
from redpaxos.protocol.effects import EVERYONE, NOTHING, Effects, Send, StartTimer
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import Executed, Expired
from redpaxos.protocol.messages.replicas import NoReplica, SnapshotSaved
from redpaxos.protocol.messages.wire import AskChosen, Heartbeat
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.store.records import Truncated
from redpaxos.protocol.store.snapshot import LogPosition
from redpaxos.replica.execution.replica import Replica
from redpaxos.replica.execution.truncation import OBSOLETE, REPORT, Truncation
from tests.helpers.node_context import FIRST, context, empty_store

SLOT_BYTES = 1000
OWN = Disk("own")


class Node:
    """A replica that executes slots of one size, and its truncation."""

    def __init__(
        self, *, begins_at: int = 0, kept_slots: int = 0, members: int = 3, name: str = "a1", is_in_memory: bool = False
    ) -> None:
        self.snapshots = SimpleNamespace(
            durable_slot=begins_at, executed_bytes=0, saved_bytes=0, log_positions=[LogPosition(begins_at)]
        )
        self.state = SimpleNamespace(group=LOG, next_slot=begins_at, snapshots=self.snapshots)
        self.state.executor = SimpleNamespace(conversions=SimpleNamespace(old_calls_end=0), compacted_end=0)
        self.stride_bytes = kept_slots * SLOT_BYTES // 32
        settings = Settings(kept_log_bytes=max(1, kept_slots * SLOT_BYTES))
        names = tuple(f"a{number}" for number in range(1, members + 1))
        store_reader = empty_store("a1")
        store_reader.write([Truncated(LOG, begins_at)], sync=True)
        node_context = replace(context(name, names, settings), is_in_memory=is_in_memory, disk=OWN)
        self.time = node_context.time
        self.room = node_context.room
        self.store = store_reader
        self.truncation = Truncation(node_context, store_reader, cast("Replica", self.state))

    def report(self, source: str, saved_slot: int) -> None:
        """Another node reports a snapshot of this slot."""
        assert self.truncation.handle(source, SnapshotSaved(saved_slot, 0, 0, disk=Disk(source))) is NOTHING

    def execute(self, count: int = 1, *, saves: bool = True) -> list[Effects]:
        """Execute slots, and return the truncation effects after each.

        With `saves`, a snapshot covers all earlier slots.
        """
        effects = []
        for _ in range(count):
            self.snapshots.durable_slot = self.state.next_slot if saves else self.snapshots.durable_slot
            self.state.next_slot += 1
            self.snapshots.executed_bytes += SLOT_BYTES
            if self.snapshots.executed_bytes >= self.snapshots.log_positions[-1].executed_bytes + self.stride_bytes:
                self.snapshots.log_positions.append(LogPosition(self.state.next_slot, self.snapshots.executed_bytes))
            effects.append(self.truncation.handle("a1", Executed(self.state.next_slot - 1, FIRST, ())))
        return effects


def truncates(saved_slot: int, slot: int) -> Effects:
    """Return the effects that truncate the log below this slot."""
    return Effects(
        persist=(Truncated(LOG, slot),), send=(Send(EVERYONE, SnapshotSaved(saved_slot, slot, slot, disk=OWN)),)
    )


def truncates_on_one_disk(slot: int, separate_end: int) -> Effects:
    """Return the effects that truncate the log of a cluster whose members are all on this node's disk."""
    report = SnapshotSaved(slot, separate_end, slot, disk=OWN, cluster_disk=OWN, cluster_disk_end=slot)
    return Effects(persist=(Truncated(LOG, slot),), send=(Send(EVERYONE, report),))


def reports(saved_slot: int, slot: int) -> Effects:
    """Return the effects that report this node's snapshot to the others."""
    return Effects(send=(Send(EVERYONE, SnapshotSaved(saved_slot, slot, slot, disk=OWN)),))


def test_slots_in_snapshots_on_this_node_and_another_are_truncated() -> None:
    node = Node()
    assert node.execute(2) == [NOTHING, reports(1, 0)], "no other node has a snapshot"
    node.report("a2", 9)
    assert node.execute(2) == [truncates(2, 2), truncates(3, 3)]
    node.report("a3", 9)
    assert node.execute(2, saves=False) == [NOTHING, NOTHING], (
        "this node has no newer snapshot, and reports nothing twice"
    )


def test_only_slots_in_another_nodes_snapshot_are_truncated() -> None:
    node = Node()
    node.report("a1", 9)
    node.report("a2", 1)
    assert node.execute(4) == [NOTHING, truncates(1, 1), reports(2, 1), reports(3, 1)]


def test_a_snapshot_on_a_node_that_is_not_a_member_does_not_count() -> None:
    node = Node()
    node.report("laptop", 9)
    assert node.execute(3) == [NOTHING, reports(1, 0), reports(2, 0)]


def test_five_members_need_a_snapshot_on_two_other_nodes() -> None:
    node = Node(members=5)
    node.report("a2", 9)
    assert node.execute(2) == [NOTHING, reports(1, 0)]
    node.report("a3", 2)
    assert node.execute(2) == [truncates(2, 2), reports(3, 2)]


def test_some_of_the_log_is_kept_behind_the_snapshot() -> None:
    node = Node(kept_slots=2)
    node.report("a2", 99)
    assert node.execute(5) == [NOTHING, reports(1, 0), truncates(2, 1), truncates(3, 2), truncates(4, 3)]


def test_at_least_a_snapshots_size_of_the_log_is_kept() -> None:
    node = Node()
    node.snapshots.saved_bytes = 2 * SLOT_BYTES
    node.report("a2", 99)
    assert node.execute(5) == [NOTHING, reports(1, 0), truncates(2, 1), truncates(3, 2), truncates(4, 3)]


def test_nothing_is_sent_between_two_log_positions() -> None:
    node = Node(kept_slots=3 * 32)
    assert node.execute(6) == [NOTHING, NOTHING, reports(2, 0), NOTHING, NOTHING, reports(5, 0)]


def test_a_long_log_is_truncated_in_steps() -> None:
    node = Node()
    node.execute(9)
    node.report("a2", 99)
    assert node.execute(3) == [truncates(9, 4), truncates(10, 8), truncates(11, 11)]


def test_truncation_continues_after_a_restart() -> None:
    node = Node(begins_at=5)
    node.report("a2", 99)
    assert node.execute(2) == [reports(5, 5), truncates(6, 6)]


def test_the_last_log_position_is_kept_after_a_restart() -> None:
    node = Node()
    node.report("a2", 99)
    node.snapshots.durable_slot, node.state.next_slot, node.snapshots.executed_bytes = 8, 9, 100 * SLOT_BYTES
    node.snapshots.log_positions[:] = [LogPosition(7, SLOT_BYTES)]
    node.truncation.handle("a1", Executed(8, FIRST, ()))
    assert node.snapshots.log_positions == [LogPosition(7, SLOT_BYTES)]


def test_old_calls_of_a_class_are_truncated_in_a_quiet_cluster_as_soon_as_enough_nodes_have_a_snapshot():
    node = Node(kept_slots=64)
    saving = Effects(timers=(StartTimer("save", 0.0),))
    node.state.begin_saving = lambda: saving
    node.snapshots.saved_slot = 0
    node.execute(12, saves=False)
    node.state.executor.conversions.old_calls_end = 13
    first, second = node.execute(2, saves=False)
    assert (first.timers, second.timers) == ((StartTimer(OBSOLETE, 0.1),), ())
    assert node.truncation.handle("a1", Expired("other")) is NOTHING

    def retry():
        return node.truncation.handle("a1", Expired(OBSOLETE))

    assert retry().timers == (*saving.timers, StartTimer(OBSOLETE, 0.2))
    node.snapshots.saved_slot = 14
    node.snapshots.durable_slot = 14
    assert retry() == reports(14, 0) + Effects(timers=(StartTimer(OBSOLETE, 0.4),))
    assert retry().send == reports(14, 0).send
    node.report("a2", 14)
    assert retry() == truncates(14, 8) + Effects(timers=(StartTimer(OBSOLETE, 0.1),))
    assert retry() == truncates(14, 13)
    assert node.truncation.handle("a3", SnapshotSaved(14, 0, 0, disk=Disk("a3"))).send == (
        Send("a3", SnapshotSaved(14, 13, 13, disk=OWN)),
    )
    assert node.truncation.handle("a3", SnapshotSaved(14, 13, 13, disk=Disk("a3"))) is NOTHING


def test_slots_before_a_compaction_are_truncated_immediately_and_a_single_learner_stops_reporting():
    node = Node(kept_slots=6400)
    node.state.executor.compacted_end = 12
    assert node.execute(13)[0].timers == (StartTimer(OBSOLETE, 0.1),)
    node.snapshots.saved_slot = 12
    tries = [node.truncation.handle("a1", Expired(OBSOLETE)) for _ in range(8)]
    assert [bool(effects.timers) for effects in tries] == [True] * 7 + [False]
    node.report("a2", 12)
    assert node.execute(saves=False)[0].timers == (StartTimer(OBSOLETE, 0.1),)
    assert node.truncation.handle("a1", Expired(OBSOLETE)) == truncates(12, 12)


def test_the_only_member_relies_on_its_own_snapshot() -> None:
    node = Node(members=1)
    assert node.execute(3) == [NOTHING, truncates_on_one_disk(1, 1), truncates_on_one_disk(2, 2)]


def test_a_member_relies_on_other_nodes_only_while_too_few_members_have_a_replica() -> None:
    node = Node()
    node.report("l1", 9)
    node.truncation.handle("a2", NoReplica(disk=Disk("a2")))
    assert node.execute(2) == [NOTHING, reports(1, 0)]
    node.truncation.handle("a3", NoReplica(disk=Disk("a3")))
    assert node.execute() == [truncates(2, 2)]
    node.report("a3", 2)
    assert node.execute() == [reports(3, 2)]


def test_the_snapshot_of_a_learner_that_has_gone_does_not_count() -> None:
    proposer = Node(name="p1")
    member = Node()
    for acceptor in ("a2", "a3"):
        member.truncation.handle(acceptor, NoReplica(disk=Disk(acceptor)))
    for node in (proposer, member):
        node.report("visitor", 9)
        node.time.milliseconds += 60_000
        assert not any(effects.persist for effects in node.execute(3))


def test_a_members_snapshot_counts_however_old_its_report_is() -> None:
    node = Node(name="p1")
    node.report("a2", 9)
    node.time.milliseconds += 60_000
    assert node.execute(2) == [NOTHING, truncates(1, 1)]


def test_a_slow_log_is_truncated_when_enough_learners_have_just_reported() -> None:
    node = Node(name="p1", members=5)
    node.report("l1", 9)
    node.time.milliseconds += 60_000
    node.execute(3)
    node.report("l2", 9)
    assert node.truncation.handle("l1", SnapshotSaved(9, 0, 0, disk=Disk("l1"))) == truncates(2, 2)


def test_a_non_member_repeats_its_report_while_the_log_grows() -> None:
    for name, repeated in (("l1", reports(2, 0)), ("a1", NOTHING)):
        node = Node(name=name, kept_slots=3 * 32)
        assert node.execute(3)[-1] == reports(2, 0)
        node.time.milliseconds += 1000
        assert node.execute(2, saves=False) == [repeated, NOTHING]


def in_memory(slot: int) -> SnapshotSaved:
    """Return the report of a replica in memory that has a snapshot of this slot."""
    return SnapshotSaved(0, 0, 0, memory_slot=slot, disk=OWN)


@pytest.mark.parametrize("name", ["a1", "p1"])
def test_a_learner_in_memory_is_no_copy(name):
    node = Node(name=name)
    for acceptor in ("a2", "a3"):
        node.truncation.handle(acceptor, NoReplica(disk=Disk(acceptor)))
    node.truncation.handle("l1", in_memory(9))
    assert node.execute(3) == [NOTHING, reports(1, 0), reports(2, 0)]


@pytest.mark.parametrize(("members", "disks"), [(1, ["l1"]), (3, ["l1", "l2"]), (5, ["l1", "l2", "l3"])])
def test_a_proposer_in_memory_does_not_count_itself(members, disks):
    node = Node(name="p1", members=members, is_in_memory=True)
    # The proposer knows every learner, and only the first has no snapshot now.
    for learner in disks:
        node.report(learner, 9)
    node.report(disks[0], 0)
    for learner in disks[1:]:
        node.report(learner, 9)
    assert node.execute(2) == [NOTHING, Effects(send=(Send(EVERYONE, in_memory(1)),))]
    effects = node.truncation.handle(disks[0], SnapshotSaved(9, 0, 0, disk=Disk(disks[0])))
    assert effects == Effects(persist=(Truncated(LOG, 1),), send=(Send(EVERYONE, SnapshotSaved(0, 1, 1, 1, disk=OWN)),))


def test_a_new_learner_and_the_one_that_it_may_have_replaced_are_not_two_copies():
    node = Node(name="p1", is_in_memory=True)
    node.execute(2)
    for learner in ("l1", "l2", "l2"):
        assert not node.truncation.handle(learner, SnapshotSaved(9, 0, 0, disk=Disk(learner))).persist
    assert node.truncation.handle("l1", SnapshotSaved(9, 0, 0, disk=Disk("l1"))).persist == (Truncated(LOG, 1),)


def test_a_member_in_memory_is_no_copy_so_learners_on_disk_count_instead():
    node = Node()
    node.truncation.handle("a2", in_memory(9))
    node.truncation.handle("a3", NoReplica(disk=Disk("a3")))
    assert node.execute(2) == [NOTHING, reports(1, 0)]
    assert node.truncation.handle("l1", SnapshotSaved(9, 0, 0, disk=Disk("l1"))) == truncates(1, 1)


def test_a_cluster_in_memory_truncates_its_logs_but_lets_no_acceptor_on_disk_delete_votes():
    member = Node(is_in_memory=True)
    member.truncation.handle("a2", in_memory(9))
    proposer = Node(name="p1", is_in_memory=True)
    proposer.truncation.handle("l1", in_memory(9))
    proposer.truncation.handle("a1", NoReplica(is_in_memory=True))
    assert not any(effects.persist for effects in proposer.execute(1))
    proposer.truncation.handle("a2", NoReplica(is_in_memory=True))
    member.execute(1)
    for node in (member, proposer):
        (effects,) = node.execute(1)
        assert effects == Effects(
            persist=(Truncated(LOG, 1),), send=(Send(EVERYONE, SnapshotSaved(0, 0, 1, 1, disk=OWN)),)
        )


def test_a_replica_that_began_with_a_truncated_log_counts_the_copies_before_acceptors_may_follow():
    node = Node(name="p1", begins_at=5)
    assert node.execute() == [Effects(send=(Send(EVERYONE, SnapshotSaved(5, 0, 5, disk=OWN)),))]
    assert node.truncation.handle("l1", SnapshotSaved(5, 0, 0, disk=Disk("l1"))) == reports(5, 5)


def test_a_replica_that_asks_for_truncated_slots_is_told_how_far_they_are_truncated():
    node = Node(begins_at=5)
    assert node.truncation.handle("l1", AskChosen(4)).send == (Send("l1", SnapshotSaved(5, 0, 5, disk=OWN)),)
    assert node.truncation.handle("l1", AskChosen(5)) is NOTHING


def test_the_report_is_repeated_for_an_acceptor_that_has_missed_it() -> None:
    node = Node()
    node.report("a2", 9)
    assert node.execute(3)[-1] == truncates(2, 2)
    assert node.truncation.handle("a1", Expired(REPORT)) == reports(2, 2)


def test_the_acceptor_follows_a_truncation_by_a_repair_once_snapshots_cover_it():
    node = Node(kept_slots=100)
    node.execute(5, saves=False)
    node.report("a2", 5)
    node.store.write([Truncated(LOG, 3)], sync=True)
    node.snapshots.saved_slot = 0
    node.state.begin_saving = lambda: Effects(save=("part",))
    waiting = node.truncation.handle("a1", Expired(REPORT))
    assert (waiting.save, waiting.send) == (("part",), ())
    node.snapshots.saved_slot = 5
    node.snapshots.durable_slot = 5
    assert node.truncation.handle("a1", Expired(OBSOLETE)) == truncates(5, 3)


def snapshot_on(disk: Disk | None) -> SnapshotSaved:
    return SnapshotSaved(9, 0, 0, disk=disk)


def proposer_with_acceptors_on(*disks: Disk) -> Node:
    node = Node(name="p1")
    for number, disk in enumerate(disks, 1):
        node.truncation.handle(f"a{number}", NoReplica(disk=disk))
    return node


@pytest.mark.parametrize("disk", [OWN, Disk("own", ("sdb",)), None], ids=["same", "doubtful", "unnamed"])
def test_replicas_on_one_disk_are_one_copy_until_another_disk_has_one(disk):
    node = proposer_with_acceptors_on(Disk("a1"), Disk("a2"), Disk("a3"))
    node.truncation.handle("l1", snapshot_on(disk))
    assert node.execute(3) == [NOTHING, reports(1, 0), reports(2, 0)]
    assert node.truncation.handle("l2", snapshot_on(Disk("l2"))) == truncates(2, 2)


@pytest.mark.parametrize("heard_count", [2, 3])
def test_each_replica_counts_on_the_disk_of_all_members_but_only_for_acceptors_there(heard_count):
    node = proposer_with_acceptors_on(*[OWN] * heard_count)
    assert not any(effects.persist for effects in node.execute(3)), "one replica is too few"
    assert node.truncation.handle("l1", snapshot_on(OWN)) == truncates_on_one_disk(2, separate_end=0)


@pytest.mark.parametrize(
    "disks", [[OWN], [OWN, OWN, Disk("a3")], [Disk("a")] * 3], ids=["no quorum", "one apart", "all apart"]
)
def test_replicas_on_one_disk_are_one_copy_if_any_vote_may_outlive_it(disks):
    node = proposer_with_acceptors_on(*disks)
    node.truncation.handle("l1", snapshot_on(OWN))
    assert not any(effects.persist for effects in node.execute(3))


def test_a_node_that_is_no_member_says_nothing_about_the_members():
    node = proposer_with_acceptors_on(OWN, OWN)
    node.truncation.handle("a9", NoReplica(disk=Disk("a9")))
    node.truncation.handle("l1", snapshot_on(OWN))
    assert node.execute(2)[-1] == truncates_on_one_disk(1, separate_end=0)


def test_members_on_too_few_disks_rely_on_a_learner():
    node = Node()
    node.truncation.handle("a2", snapshot_on(OWN))
    node.truncation.handle("a3", NoReplica(disk=Disk("a3")))
    assert node.execute(2) == [NOTHING, reports(1, 0)]
    assert node.truncation.handle("l1", snapshot_on(Disk("l1"))) == truncates(1, 1)


def test_a_machine_is_not_two_disks_before_and_after_its_reboot():
    node = Node(members=5)
    for member in ("a2", "a3"):
        node.truncation.handle(member, snapshot_on(Disk("first boot")))
    node.report("a4", 0)
    node.truncation.handle("a2", snapshot_on(Disk("second boot")))
    assert node.execute(2) == [NOTHING, reports(1, 0)]
    node.report("a4", 9)
    assert node.execute() == [truncates(2, 2)]


def test_no_log_is_retained_before_the_snapshot_while_disk_space_is_short() -> None:
    node = Node(kept_slots=320)
    node.report("a2", 100)
    node.execute(100)
    assert node.truncation.handle("p1", Heartbeat(FIRST, 100)) is NOTHING
    node.room.note_disk(10**12, 10**6)
    node.snapshots.saved_slot = 99
    assert node.truncation.handle("p1", Heartbeat(FIRST, 100)).persist == (Truncated(LOG, 40),)
