"""A replica that lacks a state machine stops executing, and its incomplete state goes nowhere."""

import pytest
from msgspec.msgpack import encode
from msgspec.structs import replace

from redpaxos.machines.kv.store import KeyValue
from redpaxos.machines.loading import LOADER, Image, LoadPiece
from redpaxos.protocol.errors import MissingMachineError, NoMajorityDigestError, RestoreFailedError, StateDiffersError
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.keys import KEY_VALUE, Restore
from redpaxos.protocol.messages.local import Begin, Chosen, Following, Stopping
from redpaxos.protocol.messages.replicas import AskSnapshot, SnapshotSaved, StateDigest
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.slots.batch import decode_batch, encode_batch
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.store.records import Learned
from redpaxos.protocol.values import ClassChange, DigestRequest, MajorityDigest, OpenSession, Operations, Upgrade
from redpaxos.replica.assembly import assemble_proposer
from redpaxos.replica.execution.executor import Executor, skipped_machines
from redpaxos.replica.execution.replica import Replica
from redpaxos.replica.execution.snapshots import Snapshots
from tests.helpers.machines import Sum
from tests.helpers.node_context import FIRST, context, empty_store
from tests.replica.execution.stored_slots import numbered_page

START = (Upgrade(RELEASE), OpenSession("c", 1, 60_000))
# Under this release, a node could lead without a machine that the log had called.
OLD_START = (Upgrade(6), OpenSession("c", 1, 60_000))
CALL = Operations(1, 2, 0, "sum", (b"5",))
BEGIN_RESTORE = Operations(1, 1, 0, KEY_VALUE, (encode(Restore("backup", 0)),))
LOAD = Operations(1, 2, 0, LOADER, (encode(LoadPiece("sum", 0, encode(Image(5, [b"5"], [], True)), True)),))
USES = {
    "call": (CALL,),
    "change": (ClassChange(CALL, b"", 0),),
    "conversion": (ClassChange(Operations(0, 0, 0, "sum", ()), b"", 0),),
    "restore": (BEGIN_RESTORE, LOAD),
}
CHECKED_CALL = (*OLD_START, CALL, DigestRequest())


class Silent(Sum):
    """Its results equal those of a skipped call."""

    def execute(self, command):
        super().execute(command)
        return b""


def replayed(*slots, **machines):
    store = empty_store()
    for slot, actions in enumerate(slots):
        store.write((Learned(LOG, slot, FIRST, encode_batch(FIRST, actions), 1, 0, ()),), sync=True)
    return Replica(LOG, store, {KEY_VALUE: KeyValue(), **machines})


def execute(replica, *actions):
    return replica.handle("n", Chosen(replica.next_slot, FIRST, encode_batch(FIRST, actions)))


def majority_with(**machines):
    """Return the digest that replicas with these machines have after CHECKED_CALL."""
    executor = Executor({KEY_VALUE: KeyValue(), **machines})
    executor.execute(0, decode_batch(encode_batch(FIRST, CHECKED_CALL)))
    return MajorityDigest(0, executor.digests.after(0))


@pytest.mark.parametrize("use", USES)
def test_a_slot_that_needs_a_missing_machine_has_no_effect(use):
    replica = replayed(START)
    with pytest.raises(MissingMachineError, match="lacks the state machine 'sum'"):
        execute(replica, *USES[use])
    with pytest.raises(MissingMachineError, match="lacks the state machine 'sum'"):
        replayed(START, USES[use])


def test_all_missing_machines_are_named():
    with pytest.raises(MissingMachineError, match="lacks the state machines 'other', 'sum'"):
        replayed(START, (CALL,), (replace(CALL, number=3, machine="other"),))


@pytest.mark.parametrize("action", [LOAD, replace(CALL, session=7), replace(CALL, machine="")])
def test_an_operation_that_reaches_no_machine_on_any_replica_needs_none(action):
    assert execute(replayed(START), action).persist


@pytest.mark.parametrize("kind", [Sum, Silent])
def test_a_replay_names_the_machine_that_the_majority_has(kind):
    with pytest.raises(MissingMachineError, match="'sum'"):
        replayed(CHECKED_CALL, (majority_with(sum=kind()),))


def test_a_replay_that_differs_with_all_machines_is_still_a_divergence():
    with pytest.raises(NoMajorityDigestError):
        replayed(CHECKED_CALL, (majority_with(sum=Sum()),), sum=Silent())


def test_a_machine_that_the_majority_abandoned_is_not_needed():
    replica = replayed(CHECKED_CALL, (majority_with(),))
    assert replica.is_unconfirmed
    execute(replica, DigestRequest())
    digest = replica.executor.digests.after(2)
    execute(replica, MajorityDigest(2, digest))
    assert not replica.is_unconfirmed
    with pytest.raises(StateDiffersError):
        execute(replica, MajorityDigest(2, digest + 1))


def test_a_digest_does_not_excuse_a_later_call():
    with pytest.raises(MissingMachineError, match="'sum'"):
        replayed(CHECKED_CALL, (replace(CALL, number=3),), (majority_with(),))


def test_a_member_without_a_machine_stores_the_log_but_has_no_digest_or_snapshot():
    roles = assemble_proposer(replace(context("a1"), missing_machines=("sum",)), LOG, empty_store("a1"))
    page = numbered_page(0, (encode_batch(FIRST, CHECKED_CALL),), 1)
    effects = roles.handle("a1", Begin())
    for message in (Following(FIRST.node), page, AskSnapshot(1), Stopping()):
        effects += roles.handle("a2", message)
    assert [record.slot for record in effects.persist if isinstance(record, Learned)] == [0]
    assert not effects.save
    assert not {type(send.message) for send in effects.send} & {StateDigest, SnapshotSaved, AskSnapshot}


def test_a_damaged_first_part_names_no_machine():
    assert skipped_machines(b"damaged") == ()


def test_a_snapshot_lists_a_bounded_number_of_skipped_machines():
    executor = Executor({})
    for number in range(1001):
        executor.use.record_skipped(str(number), slot=0)
    assert len(skipped_machines(next(executor.snapshot(0)))) == 1000
    assert executor.use.has_missed("1000")


@pytest.mark.parametrize(("actions", "abandoned_end"), [((CALL, Upgrade(9)), 2), ((Upgrade(9), CALL), 0)])
def test_only_a_call_before_release_9_may_have_been_abandoned(actions, abandoned_end):
    with pytest.raises(MissingMachineError) as raised:
        replayed(OLD_START, actions)
    assert raised.value.abandoned_end == abandoned_end


def store_with_copied_snapshot(*later_actions):
    """A log with a call to "sum", and the snapshot of a leader that has skipped it and has called "other"."""
    store = empty_store()
    leader = Executor({KEY_VALUE: KeyValue(), "other": Sum()})
    leader.use.uncalled.clear()
    for slot, actions in enumerate(((*OLD_START, CALL), later_actions)):
        store.write((Learned(LOG, slot, FIRST, encode_batch(FIRST, actions), 1, 0, ()),), sync=True)
    leader.execute(0, decode_batch(encode_batch(FIRST, (*OLD_START, CALL))))
    snapshots = Snapshots(LOG, store, Settings())
    effects = snapshots.begin_saving(leader, 1)
    while effects.save:
        store.snapshot_file.save(*effects.save)
        effects = snapshots.save_more()
    return store


def test_a_copied_snapshot_that_cannot_be_loaded_is_not_copied_again():
    store = store_with_copied_snapshot()
    with pytest.raises(RestoreFailedError, match="another format"):
        Replica(LOG, store, {KEY_VALUE: KeyValue(), "other": Sum()}, restore_error="another format")
    with pytest.raises(MissingMachineError, match="'other'") as raised:
        Replica(LOG, store, {KEY_VALUE: KeyValue()})
    assert not raised.value.abandoned_end


def test_a_call_after_the_copied_snapshot_needs_a_newer_one():
    store = store_with_copied_snapshot(replace(CALL, number=3))
    with pytest.raises(MissingMachineError, match="'sum'") as raised:
        Replica(LOG, store, {KEY_VALUE: KeyValue(), "other": Sum()})
    assert raised.value.abandoned_end == 2
