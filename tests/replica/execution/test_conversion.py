"""A replica reaches the leader's state at a conversion, however its version of the class executes the old calls."""

import pytest
from msgspec.structs import replace

from redpaxos.classes.replicated import methods_of
from redpaxos.classes.wrapping import as_machine
from redpaxos.machines.loading import LOADER
from redpaxos.protocol.errors import MachineError, NoMajorityDigestError, RestoreFailedError
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import Begin, Chosen, Stopping
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.store.records import Truncated
from redpaxos.protocol.values import Batch, ClassChange, DigestRequest, MajorityDigest, OpenSession, Operations, Upgrade
from redpaxos.replica.execution.executor import Executor
from redpaxos.replica.execution.replica import Replica
from redpaxos.replica.execution.snapshot_transfer import SnapshotTransfer
from tests.classes.classes import Host
from tests.helpers.node_context import FIRST, context, empty_store, end_cycle

NO_CALL = Operations(0, 0, 0, "sum", ())


class Sum:
    total: int = 0

    def add(self, amount: int) -> int:
        self.total += amount
        return amount


class OtherState(Sum):
    def add(self, amount: int) -> int:
        self.total += 2 * amount
        return amount


class NoState(Sum):
    def add(self, amount: int) -> int:
        return amount


class OtherResult(Sum):
    def add(self, amount: int) -> int:
        return -amount


class NoDisk(Sum):
    def add(self, amount: int) -> int:
        raise OSError(5, "no disk")


class Misfit(Sum):
    total: str = ""


def add(amount, number):
    return Operations(1, number, 0, "sum", (methods_of(Sum)["add"].encode(amount),))


class Node:
    """A replica of a cluster that has run one old call and finalized its upgrade."""

    def __init__(self, kind=Sum):
        self.store = empty_store()
        self.restart(kind)
        self.execute(Upgrade(4), OpenSession("c", 1, 1000), add(5, 1))
        self.execute(Upgrade(RELEASE), DigestRequest())

    @property
    def machine(self):
        return self.replica.executor.classes["sum"]

    def restart(self, kind):
        """Start as a node does, which executes the whole log if it cannot restore the snapshot."""
        try:
            self.replica = Replica(LOG, self.store, {"sum": as_machine("sum", kind())})
        except RestoreFailedError as error:
            self.replica = Replica(LOG, self.store, {"sum": as_machine("sum", kind())}, restore_error=str(error))

    def execute(self, *actions):
        chosen = Chosen(self.replica.next_slot, FIRST, encode_batch(FIRST, actions))
        end_cycle(self.store, self.replica, self.replica.handle("n", chosen))

    def conversion(self):
        return ClassChange(NO_CALL, self.machine.converter()(), self.replica.next_slot)

    def confirm_digest(self):
        self.execute(MajorityDigest(1, self.replica.executor.digests.after(1)))

    def save(self, store):
        parts = list(self.replica.begin_saving().save)
        while more := self.replica.snapshots.save_more().save:
            parts += more
        for part in parts:
            store.snapshot_file.save(part)

    def save_and_truncate(self):
        self.save(self.store)
        self.store.write([Truncated(LOG, self.replica.next_slot)], sync=True)

    def asked_slot(self):
        """Return the slot that the replica's requested snapshot must reach."""
        (send,) = SnapshotTransfer(context(), self.store, self.replica).handle("n", Begin()).send
        return send.message.from_slot


@pytest.mark.parametrize("kind", [OtherState, NoState])
def test_a_replica_with_another_old_state_takes_the_conversion_and_the_changes_after_it(kind):
    leader = Node()
    follower = Node(kind)
    conversion = leader.conversion()
    leader.execute(conversion)
    change = ClassChange(add(1, 2), Host(Sum, leader.machine).change("add", 1), leader.replica.next_slot)
    leader.execute(change)
    follower.execute(conversion, change)
    assert not follower.machine.takes_calls
    assert list(follower.machine.snapshot()) == list(leader.machine.snapshot())


@pytest.mark.parametrize("kind", [Sum, NoState])
@pytest.mark.parametrize("between", [add(1, 2), add(0, 2), Operations(1, 2, 0, LOADER, (b"",))])
def test_an_operation_that_the_leader_has_not_seen_makes_the_conversion_stale_even_after_a_restart(kind, between):
    conversion = Node().conversion()
    node = Node(kind)
    node.execute(between)
    node.save_and_truncate()
    node.restart(kind)
    node.execute(conversion)
    assert node.machine.takes_calls
    node.execute(node.conversion())
    assert not node.machine.takes_calls


@pytest.mark.parametrize("kind", [Sum, NoState])
def test_an_old_call_makes_a_first_change_stale_whatever_it_does_to_the_state(kind):
    executor = Executor({"sum": as_machine("sum", kind())})
    executor.execute(0, Batch(FIRST, (Upgrade(RELEASE), OpenSession("c", 1, 1000))))
    change = ClassChange(add(1, 2), Host(Sum).change("add", 1), executor.end_slot)
    replies = executor.execute(1, Batch(FIRST, (add(5, 1), change)))
    assert [result.number for _, result in replies] == [1]


def test_an_old_call_of_another_class_does_not_make_a_change_stale():
    executor = Executor({"sum": as_machine("sum", Sum()), "other": as_machine("other", Sum())})
    executor.execute(0, Batch(FIRST, (Upgrade(RELEASE), OpenSession("c", 1, 1000))))
    change = ClassChange(add(1, 2), Host(Sum).change("add", 1), executor.end_slot)
    replies = executor.execute(1, Batch(FIRST, (replace(add(5, 1), machine="other"), change)))
    assert [result.number for _, result in replies] == [1, 2]


def test_a_version_that_cannot_restore_the_old_state_gets_it_from_the_conversion_in_a_whole_log():
    class Renamed:
        amounts: tuple[int, ...] = ()

        def add(self, amount: int) -> int:
            return amount

    node = Node()
    node.save(node.store)
    node.confirm_digest()
    node.execute(node.conversion())
    converted = list(node.machine.snapshot())
    node.restart(Renamed)
    assert "cannot be restored" in node.replica.restore_error
    assert list(node.machine.snapshot()) == converted


def test_a_version_that_cannot_restore_the_old_state_continues_from_a_snapshot_after_the_conversion():
    node = Node()
    node.save_and_truncate()
    node.execute(node.conversion())
    healthy = Node()
    healthy.replica = node.replica
    node.restart(Misfit)
    assert node.replica.is_without_state
    assert "previous version of the class" in node.replica.problem
    assert node.asked_slot() == 3
    healthy.save(node.store)
    node.restart(Misfit)
    assert list(node.machine.snapshot()) == list(healthy.machine.snapshot())


@pytest.mark.parametrize("kind", [OtherResult, NoDisk])
def test_a_version_with_other_results_asks_for_a_later_snapshot_and_leaves_the_store_to_the_former_version(kind):
    node = Node()
    node.execute(node.conversion())
    node.confirm_digest()
    converted = list(node.machine.snapshot())
    node.restart(kind)
    assert node.replica.is_without_state
    assert node.asked_slot() == 3
    assert node.replica.handle("n", Stopping()).save == ()
    node.restart(Sum)
    assert list(node.machine.snapshot()) == converted


def test_without_a_conversion_in_its_log_a_version_that_does_not_fit_stops_with_advice():
    node = Node()
    node.confirm_digest()
    with pytest.raises(NoMajorityDigestError, match="start this node with the previous version of the class"):
        node.restart(OtherResult)
    with pytest.raises(MachineError, match="start this node with the previous version of the class"):
        node.restart(NoDisk)
    node.save_and_truncate()
    with pytest.raises(RestoreFailedError, match="start this node with the previous version of the class"):
        node.restart(Misfit)


def test_a_conversion_already_in_the_snapshot_does_not_trigger_a_snapshot_request():
    node = Node()
    node.execute(node.conversion())
    assert node.replica.snapshots.conversions_end(node.replica.next_slot) == 3
    node.save(node.store)
    assert node.replica.snapshots.conversions_end(node.replica.next_slot) == 0
