"""Every replica executes the same commands in the same order, each once ("Paxos Made Moderately Complex",
section 2).
"""

from collections.abc import Callable, Iterable, Iterator

import pytest

from redpaxos.machines.kv.store import KeyValue
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.effects import NOTHING, Effects, StartTimer, sending_local
from redpaxos.protocol.errors import InvariantViolation, MissingMachineError, RestoreFailedError
from redpaxos.protocol.groups import LOG, decree_group
from redpaxos.protocol.messages.local import (
    Begin,
    Chosen,
    Executed,
    Expired,
    NeedsSnapshot,
    ReplicaStarted,
    SlotsSkipped,
    Stopping,
)
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.store.records import Learned, Truncated
from redpaxos.protocol.store.snapshot import SnapshotPart
from redpaxos.protocol.values import (
    SLOW_VALUE_BYTES,
    Action,
    Command,
    DigestRequest,
    Entry,
    MajorityDigest,
    OpenSession,
    Operations,
    Upgrade,
)
from redpaxos.replica.execution.replica import Replica
from redpaxos.replica.execution.snapshots import SAVE
from redpaxos.storage.memory import MemoryStorage
from tests.helpers.node_context import BLUE, FIRST, GREEN, RED, batch, empty_store, end_cycle

LATER = Ballot(5, "p9")


def test_a_chosen_slot_is_written_and_reported_with_its_revisions() -> None:
    value = batch(BLUE, GREEN)
    assert Replica(LOG, empty_store()).handle("n", Chosen(0, LATER, value)) == Effects(
        persist=(Learned(LOG, 0, LATER, value, 1, 2, (("id-blue", 1),)),),
        send_local=(
            Executed(0, LATER, (Entry(1, 0, FIRST, BLUE.id, BLUE.value), Entry(2, 0, FIRST, "", GREEN.value))),
        ),
    )


def test_an_entry_has_the_ballot_that_first_proposed_it() -> None:
    results = [
        Replica(LOG, empty_store()).handle("n", Chosen(0, ballot, batch(BLUE))).send_local[0]
        for ballot in (FIRST, LATER)
    ]
    assert [result.entries for result in results if isinstance(result, Executed)] == [
        (Entry(1, 0, FIRST, BLUE.id, BLUE.value),)
    ] * 2


def test_a_noop_takes_a_slot_and_no_revision() -> None:
    replica = Replica(LOG, empty_store())
    effects = replica.handle("n", Chosen(0, FIRST, batch()))
    assert effects.send_local == (Executed(0, FIRST, ()),)
    assert (replica.next_slot, replica.next_revision) == (1, 1)


def test_a_command_with_an_id_is_executed_once_however_often_it_is_chosen() -> None:
    store_reader = empty_store()
    replica = Replica(LOG, store_reader)
    same_batch = replica.handle("n", Chosen(0, FIRST, batch(BLUE, BLUE)))
    same_drain = replica.handle("n", Chosen(1, FIRST, batch(BLUE, RED)))
    end_cycle(store_reader, replica, same_batch + same_drain)
    later = replica.handle("n", Chosen(2, FIRST, batch(RED)))
    after_restart = Replica(LOG, store_reader).handle("n", Chosen(2, FIRST, batch(BLUE)))
    executed = [
        reported for effects in (same_batch, same_drain, later, after_restart) for reported in effects.send_local
    ]
    assert [
        [entry.revision for entry in reported.entries] for reported in executed if isinstance(reported, Executed)
    ] == [
        [1],
        [2],
        [],
        [],
    ]


def test_the_first_value_of_an_id_counts() -> None:
    replica = Replica(LOG, empty_store())
    replica.handle("n", Chosen(0, FIRST, batch(BLUE)))
    other = Command(BLUE.id, b'"something else"')
    assert replica.handle("n", Chosen(1, FIRST, batch(other))).send_local == (Executed(1, FIRST, ()),)


def test_commands_without_an_id_are_executed_each_time() -> None:
    replica = Replica(LOG, empty_store())
    replica.handle("n", Chosen(0, FIRST, batch(GREEN, GREEN)))
    assert replica.next_revision == 3


def test_a_restarted_replica_continues_after_the_last_executed_slot() -> None:
    store_reader = empty_store()
    replica = Replica(LOG, store_reader)
    end_cycle(store_reader, replica, replica.handle("n", Chosen(0, FIRST, batch(BLUE, GREEN))))
    again = Replica(LOG, store_reader)
    assert (again.next_slot, again.next_revision) == (1, 3)


@pytest.mark.parametrize("slot", [0, 2])
def test_a_slot_that_is_reported_out_of_order_stops_the_node(slot: int) -> None:
    replica = Replica(LOG, empty_store())
    replica.handle("n", Chosen(0, FIRST, batch()))
    with pytest.raises(InvariantViolation, match=f"slot {slot} was reported out of order, expected 1"):
        replica.handle("n", Chosen(slot, FIRST, batch()))


class Count:
    """A machine that counts."""

    def __init__(self) -> None:
        self.count = 0

    def execute(self, command: bytes) -> bytes:
        self.count += 1
        return b"%d" % self.count

    def digest(self) -> int:
        return self.count

    def snapshot(self) -> Iterator[bytes]:
        return iter([b"%d" % self.count])

    def restore(self, parts: Iterable[bytes]) -> None:
        (self.count,) = map(int, parts)

    def query(self, question: bytes) -> bytes:
        return b"%d" % self.count

    def waiter(self, question: bytes) -> Callable[[], bytes]:
        return lambda: b""


def test_a_restarted_replica_restores_its_machines_from_the_log() -> None:
    store_reader = empty_store()
    first = Count()
    replica = Replica(LOG, store_reader, {"count": first})
    actions: list[Action] = [
        Upgrade(RELEASE),
        OpenSession("c", 1, 1000),
        Operations(1, 1, 0, "count", (b"",)),
        Operations(1, 2, 0, "count", (b"",)),
    ]
    for slot, action in enumerate(actions):
        end_cycle(store_reader, replica, replica.handle("n", Chosen(slot, FIRST, encode_batch(FIRST, (action,)))))
    again = Count()
    assert Replica(LOG, store_reader, {"count": again}).executor.digest == replica.executor.digest
    assert again.count == first.count == 2


# ---- snapshots -------------------------------------------------------------------------------------------------------

SAVES = Settings(snapshot_bytes=250)


class Node:
    """A node with a counting replica. A second instance on the same store simulates a restart."""

    def __init__(self, store_reader: MemoryStorage, settings: Settings = SAVES) -> None:
        self.store_reader = store_reader
        self.machine = Count()
        self.replica = Replica(LOG, store_reader, {"count": self.machine}, settings)

    def end_cycle(self, effects: Effects) -> Effects:
        """Write the effects, as the actor does at the end of a cycle."""
        end_cycle(self.store_reader, self.replica, effects)
        for part in effects.save:
            self.store_reader.snapshot_file.save(part)
        return effects

    def execute(self, *slots: int, body: bytes = b"") -> Effects:
        """Execute an operation in each of these slots; session 1 is opened in slot 0."""
        effects = NOTHING
        for slot in slots:
            actions = (
                (Operations(1, slot, 0, "count", (body,)),) if slot else (Upgrade(RELEASE), OpenSession("c", 1, 1000))
            )
            effects = self.end_cycle(self.replica.handle("n", Chosen(slot, FIRST, encode_batch(FIRST, actions))))
        return effects

    def finish_saving(self) -> None:
        """Save the rest of the snapshot."""
        while self.end_cycle(self.replica.handle("n", Expired(SAVE))).timers:
            pass


def test_a_snapshot_starts_when_enough_was_executed_and_is_saved_part_by_part() -> None:
    node = Node(empty_store())
    assert node.execute(0, 1).save == ()
    started = node.execute(2)
    assert len(started.save) == 1
    assert started.timers == (StartTimer(SAVE, 0.01),)
    assert node.execute(3, 4, 5, 6).save == (), "one at a time"
    assert node.replica.handle("n", Expired("catch-up")) == NOTHING, "only its own timer saves the next part"
    node.finish_saving()
    assert node.replica.snapshots.saved_slot == 3
    assert node.replica.handle("n", Expired("catch-up")) == node.replica.handle("n", Expired(SAVE)) == NOTHING


def test_no_snapshot_starts_in_the_cycle_in_which_the_last_one_ends() -> None:
    node = Node(empty_store())
    node.execute(0, 1, 2)
    while (effects := node.replica.handle("n", Expired(SAVE))).timers:
        node.end_cycle(effects)
    assert node.replica.begin_saving() == NOTHING
    node.end_cycle(effects)
    node.replica.flush()
    assert len(node.replica.begin_saving().save) == 1


def test_a_refused_snapshot_is_followed_by_another_one(monkeypatch: pytest.MonkeyPatch) -> None:
    node = Node(empty_store())
    # As if there were too little memory to verify a snapshot.
    monkeypatch.setattr(node.store_reader.snapshot_file, "save", lambda part, can_restore=None: None)
    for slot in range(9):
        node.execute(slot)
        node.finish_saving()
    assert (node.replica.snapshots.saved_slot, node.replica.snapshots.durable_slot) == (9, 0)


def test_a_restarted_replica_executes_only_the_slots_after_the_snapshot() -> None:
    node = Node(empty_store())
    node.execute(0, 1, 2)
    node.finish_saving()
    node.execute(3)
    again = Node(node.store_reader)
    assert again.replica.handle("n", Begin()) == sending_local(ReplicaStarted(3, ""))
    assert (again.machine.count, again.replica.executor.digest) == (3, node.replica.executor.digest)
    assert again.execute(4).send_local == node.execute(4).send_local


def test_a_replica_that_restored_a_snapshot_counts_its_slots_as_executed() -> None:
    node = Node(empty_store())
    node.execute(0, 1, 2)
    node.finish_saving()
    assert Node(node.store_reader).replica.executor.end_slot == 3


def test_slots_that_are_replayed_at_a_start_count_for_the_next_snapshot() -> None:
    node = Node(empty_store())
    node.execute(0, 1)
    assert len(Node(node.store_reader).execute(2).save) == 1


def test_log_positions_survive_a_restart() -> None:
    settings = Settings(snapshot_bytes=1, kept_log_bytes=1)
    node = Node(empty_store(), settings)
    node.execute(0, 1, 2)
    node.finish_saving()
    node.execute(3)
    assert [place.slot for place in node.replica.snapshots.log_positions] == [0, 1, 2, 3, 4]
    again = Node(node.store_reader, settings)
    assert (again.replica.snapshots.log_positions, again.replica.snapshots.executed_bytes) == (
        node.replica.snapshots.log_positions,
        node.replica.snapshots.executed_bytes,
    )


def test_the_next_snapshot_waits_until_as_much_was_executed_as_the_last_one_took() -> None:
    node = Node(empty_store(), Settings(snapshot_bytes=1))
    node.execute(0)
    node.finish_saving()
    assert node.replica.snapshots.saved_slot == 1
    assert node.execute(1, body=bytes(100)).save != (), "the last one was smaller than one operation"
    node.finish_saving()
    assert node.replica.snapshots.saved_slot == 2
    assert node.execute(2).save == (), "the last one was larger than this operation"


def test_an_unfinished_snapshot_is_ignored() -> None:
    node = Node(empty_store())
    node.execute(0, 1, 2)
    again = Node(node.store_reader)
    assert again.replica.handle("n", Begin()) == NOTHING
    assert again.machine.count == 2


def test_a_damaged_snapshot_is_ignored_and_the_whole_log_is_executed() -> None:
    node = Node(empty_store())
    node.execute(0, 1, 2)
    node.finish_saving()
    *parts, last = node.store_reader.snapshot_file.saved()
    for part in (*parts, SnapshotPart(last.slot, last.number, b"", b"another")):
        node.store_reader.snapshot_file.save(part)
    again = Node(node.store_reader)
    (reported,) = again.replica.handle("n", Begin()).send_local
    assert isinstance(reported, ReplicaStarted)
    assert (reported.slot, "digest" in reported.problem) == (0, True)
    assert (again.machine.count, again.replica.executor.digest) == (2, node.replica.executor.digest)


def test_the_snapshot_of_a_removed_store_is_not_used() -> None:
    removed, node = Node(empty_store()), Node(MemoryStorage("demo", "p1", "store-2"))
    for one in (removed, node):
        one.execute(0, 1, 2)
        one.finish_saving()
    for part in removed.store_reader.snapshot_file.saved():
        node.store_reader.snapshot_file.save(part)
    (reported,) = Node(node.store_reader).replica.handle("n", Begin()).send_local
    assert isinstance(reported, ReplicaStarted)
    assert (reported.slot, "belongs to store store-1, this one is store-2" in reported.problem) == (0, True)


def test_an_added_machine_starts_empty_beside_those_of_the_snapshot() -> None:
    node = Node(empty_store())
    node.execute(0, 1, 2)
    node.finish_saving()
    before, added = Count(), Count()
    replica = Replica(LOG, node.store_reader, {"count": before, "added": added}, SAVES)
    assert replica.handle("n", Begin()) == sending_local(ReplicaStarted(3, ""))
    assert (before.count, added.count, replica.executor.digest) == (2, 0, node.replica.executor.digest)
    operation = Operations(1, 3, 0, "added", (b"",))
    end_cycle(node.store_reader, replica, replica.handle("n", Chosen(3, FIRST, encode_batch(FIRST, (operation,)))))
    assert added.count == 1
    with pytest.raises(MissingMachineError, match="'count'"):
        Replica(LOG, node.store_reader, {"added": Count()}, SAVES)


def test_a_machine_with_operations_from_before_it_was_added_needs_the_whole_log() -> None:
    node = Node(empty_store())
    operation = Operations(1, 1, 0, "late", (b"",))
    node.execute(0)
    node.replica._needs_every_machine = False  # noqa: SLF001 - Nodes before release 9 skipped the call.
    node.end_cycle(node.replica.handle("n", Chosen(1, FIRST, encode_batch(FIRST, (operation,)))))
    node.execute(2)
    node.finish_saving()
    assert Node(node.store_reader).replica.snapshots.saved_slot == 3
    with pytest.raises(
        RestoreFailedError, match="the log has operations for state machine 'late' from before this node had it"
    ):
        Replica(LOG, node.store_reader, {"count": Count(), "late": Count()}, SAVES)
    late = Count()
    Replica(LOG, node.store_reader, {"count": Count(), "late": late}, SAVES, "it was added later")
    assert late.count == 1


def test_a_machine_with_results_in_the_log_cannot_be_removed() -> None:
    node = Node(empty_store())
    node.execute(0, 1)
    node.end_cycle(node.replica.handle("n", Chosen(2, FIRST, encode_batch(FIRST, (DigestRequest(),)))))
    majority = MajorityDigest(2, node.replica.executor.digests.after(2))
    node.end_cycle(node.replica.handle("n", Chosen(3, FIRST, encode_batch(FIRST, (majority,)))))
    with pytest.raises(MissingMachineError, match="lacks the state machine 'count'"):
        Replica(LOG, node.store_reader, {"another": Count()})


def test_a_node_that_restarts_in_its_process_keeps_the_replicas_state() -> None:
    node = Node(empty_store())
    node.execute(0, 1, 2)
    node.finish_saving()
    node.execute(3)
    assert node.replica.resume_with(node.store_reader)
    assert node.replica.handle("n", Begin()) == NOTHING, "no snapshot was read"
    assert (node.replica.snapshots.durable_slot, node.machine.count) == (3, 3)
    again = Node(node.store_reader)
    assert node.execute(4).send_local == again.execute(4).send_local


def test_a_restart_drops_deferred_slots_and_the_unfinished_snapshot() -> None:
    node = Node(empty_store())
    assert node.execute(0, 1, 2).save != ()
    long = encode_batch(FIRST, (Operations(1, 3, 0, "count", (b"x" * SLOW_VALUE_BYTES,)),))
    assert node.replica.handle("n", Chosen(3, FIRST, long)) == NOTHING
    assert node.replica.resume_with(node.store_reader)
    assert node.replica.work() == node.replica.handle("n", Expired(SAVE)) == NOTHING
    (started,) = node.execute(3).save
    assert started.number == 0


def test_a_replica_drops_its_state_if_the_reopened_store_does_not_match() -> None:
    node = Node(empty_store())
    node.execute(0, 1)
    behind, other = Node(empty_store()), Node(MemoryStorage("demo", "p1", "store-2"))
    behind.execute(0)
    other.execute(0, 1)
    for store_reader in (behind.store_reader, other.store_reader):
        assert not node.replica.resume_with(store_reader)
        assert node.replica.executor.machines == {}, "memory may not have room for two states"


def test_a_replica_drops_its_state_if_the_disk_could_not_restore_it() -> None:
    node = Node(empty_store())
    assert node.execute(0, 1, 2).save != ()
    node.store_reader.write([Truncated(LOG, 2)], sync=True)
    assert not node.replica.resume_with(node.store_reader)
    assert node.replica.handle("n", Expired(SAVE)) == NOTHING, "its snapshot is given up"


def test_a_replica_saves_a_snapshot_when_it_stops() -> None:
    node = Node(empty_store())
    assert node.replica.handle("n", Stopping()) == NOTHING
    node.execute(0, 1)
    assert node.end_cycle(node.replica.handle("n", Stopping())).save != ()
    node.finish_saving()
    assert Node(node.store_reader).replica.snapshots.saved_slot == 2
    assert node.replica.handle("n", Stopping()) == NOTHING


def test_a_replica_that_stops_finishes_its_snapshot() -> None:
    node = Node(empty_store())
    node.execute(0, 1, 2, 3)
    node.end_cycle(node.replica.handle("n", Stopping()))
    node.finish_saving()
    assert node.replica.snapshots.saved_slot == 3


def test_a_replica_without_machines_saves_nothing() -> None:
    replica = Replica(LOG, empty_store(), settings=Settings(snapshot_bytes=1))
    assert replica.handle("n", Begin()) == NOTHING
    assert replica.handle("n", Chosen(0, FIRST, batch(BLUE))).save == ()


def test_a_flush_has_no_effects() -> None:
    assert Replica(LOG, empty_store()).flush() == NOTHING


def test_commands_after_other_actions_are_executed() -> None:
    value = encode_batch(FIRST, (OpenSession("c", 1, 1000), BLUE))
    (executed,) = Replica(LOG, empty_store(), {"count": Count()}).handle("n", Chosen(0, LATER, value)).send_local
    assert isinstance(executed, Executed)
    assert executed.entries == (Entry(1, 0, FIRST, BLUE.id, BLUE.value),)


def test_an_executed_slot_is_reported_with_the_logs_clock_and_the_requested_digest() -> None:
    replica = Replica(LOG, empty_store(), {"count": Count()})
    actions: tuple[tuple[Action, ...], ...] = ((Upgrade(RELEASE), OpenSession("c", 1, 1000)), (DigestRequest(),))
    reported = [
        replica.handle("n", Chosen(slot, LATER, encode_batch(FIRST, each, timestamp=70))).send_local[0]
        for slot, each in enumerate(actions)
    ]
    assert [(each.digest, each.clock) for each in reported if isinstance(each, Executed)] == [
        (0, 70),
        (replica.executor.digests.after(1), 70),
    ]


def test_a_log_of_several_pages_is_executed_completely(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("redpaxos.replica.execution.snapshots._REPLAY_BYTES", 1)
    store_reader = empty_store()
    replica = Replica(LOG, store_reader, {"count": Count()})
    actions: list[Action] = [
        Upgrade(RELEASE),
        OpenSession("c", 1, 1000),
        *(Operations(1, number, 0, "count", (b"",)) for number in range(1, 6)),
    ]
    for slot, action in enumerate(actions):
        end_cycle(store_reader, replica, replica.handle("n", Chosen(slot, FIRST, encode_batch(FIRST, (action,)))))
    again = Count()
    Replica(LOG, store_reader, {"count": again})
    assert again.count == 5


def test_a_large_slot_is_deferred_and_so_are_the_slots_after_it() -> None:
    replica = Replica(LOG, empty_store(), {"count": Count()})
    long = batch(Command("", b"x" * SLOW_VALUE_BYTES))
    for slot, value in enumerate((long, batch(BLUE), long)):
        assert replica.handle("n", Chosen(slot, FIRST, value)) == NOTHING
    executed = [replica.work().send_local[0] for _ in range(3)]
    assert [reported.slot for reported in executed if isinstance(reported, Executed)] == [0, 1, 2]
    assert replica.work() == NOTHING
    assert replica.handle("n", Chosen(3, FIRST, batch(BLUE))) != NOTHING


def test_a_large_decree_is_executed_immediately_because_a_client_may_query_it_in_the_same_cycle() -> None:
    replica = Replica(decree_group("colour"), empty_store())
    effects = replica.handle("n", Chosen(0, FIRST, batch(Command("", b"x" * SLOW_VALUE_BYTES))))
    assert [type(reported) for reported in effects.send_local] == [Executed]


def test_a_missing_slot_in_the_store_stops_the_node() -> None:
    store_reader = empty_store()
    store_reader.write([Learned(LOG, slot, FIRST, batch(), 1, 0, ()) for slot in (0, 2)], sync=True)
    with pytest.raises(InvariantViolation, match="slot 1 is missing in the store, which has slot 2"):
        Replica(LOG, store_reader, {"kv": KeyValue()})


def test_a_replica_needs_a_snapshot_once_all_slots_before_the_truncated_ones_are_on_disk() -> None:
    node = Node(empty_store())
    node.execute(0, 1)
    proposal = encode_batch(FIRST, (Command("", b"1" * SLOW_VALUE_BYTES),))
    assert node.replica.handle("n", Chosen(2, FIRST, proposal)) is NOTHING, "it is deferred"
    assert node.replica.handle("n", SlotsSkipped(9)) is NOTHING
    node.end_cycle(node.replica.work())
    skipped = node.replica.handle("n", SlotsSkipped(9))
    assert skipped == Effects(persist=(Truncated(LOG, 9),), send_local=(NeedsSnapshot(9),))
    assert str(skipped.send_local[0]) == "needs a snapshot: the other nodes have truncated the log below slot 9"
