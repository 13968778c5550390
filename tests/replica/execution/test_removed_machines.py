"""A node may drop a machine that was never called, and no other."""

import msgspec
import pytest
from msgspec.structs import replace

from redpaxos.machines.kv.store import KeyValue
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.errors import MissingMachineError
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.keys import KEY_VALUE, Put, encode
from redpaxos.protocol.messages.local import Chosen
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.store.records import Truncated
from redpaxos.protocol.store.snapshot import Origin, SnapshotWriter
from redpaxos.protocol.values import DigestRequest, MajorityDigest, OpenSession, Operations, Upgrade
from redpaxos.replica.execution.replica import Replica
from tests.helpers.node_context import FIRST, empty_store, end_cycle


class Switch:
    """Each command toggles it, so two commands restore the initial state."""

    is_on = False

    def execute(self, command):
        self.is_on = not self.is_on
        return b"done"

    def digest(self):
        return int(self.is_on)

    def snapshot(self):
        return iter([bytes([self.is_on])])

    def restore(self, parts):
        self.is_on = b"".join(parts) == b"\x01"


class Stage:
    """A replica with a key, and with a switch until it restarts without it."""

    def __init__(self, release=RELEASE):
        self.store = empty_store()
        self.restart("switch")
        self.execute(Upgrade(release))
        self.execute(OpenSession("c", 1, 1000))
        self.call(KEY_VALUE)

    def restart(self, *switches):
        self.replica = Replica(LOG, self.store, {KEY_VALUE: KeyValue()} | {name: Switch() for name in switches})

    def execute(self, action, ballot=FIRST):
        chosen = Chosen(self.replica.next_slot, ballot, encode_batch(ballot, (action,)))
        end_cycle(self.store, self.replica, self.replica.handle("n", chosen))

    def call(self, machine):
        self.execute(Operations(1, self.replica.next_slot, 0, machine, (encode(Put("key", b"")),)))

    def save_and_truncate(self, **options):
        self.save(**options)
        self.store.write([Truncated(LOG, self.replica.next_slot)], sync=True)

    def save(self, *, is_release_4=False):
        parts = list(self.replica.begin_saving().save)
        while more := self.replica.snapshots.save_more().save:
            parts += more
        if is_release_4:
            origin = replace(msgspec.msgpack.decode(parts[-1].content, type=Origin), unused_machines=None)
            writer = SnapshotWriter(parts[0].slot, (part.content for part in parts[:-1]), origin, release=4)
            parts = [writer.next_part() for _ in parts]
        for part in parts:
            self.store.snapshot_file.save(part)


def test_a_machine_that_was_never_called_can_be_removed_and_added_again():
    stage = Stage()
    stage.save_and_truncate()
    stage.execute(DigestRequest())
    slot = stage.replica.next_slot - 1
    digest = stage.replica.executor.digests.after(slot)
    stage.restart()
    assert (stage.replica.problem, stage.replica.executor.key_value.revision) == ("", 1)
    stage.execute(MajorityDigest(slot, digest))
    assert stage.replica.executor.digests.is_confirmed
    stage.save_and_truncate()
    stage.restart("switch")
    assert stage.replica.executor.unused_machines() == ("switch",)


@pytest.mark.parametrize("call_count", [1, 2])
def test_a_machine_that_was_called_stays_needed_through_restarts_even_in_its_first_state(call_count):
    stage = Stage()
    for _ in range(call_count):
        stage.call("switch")
    stage.save_and_truncate()
    stage.restart("switch")
    stage.call(KEY_VALUE)
    stage.save_and_truncate()
    with pytest.raises(MissingMachineError, match="lacks the state machine 'switch'"):
        stage.restart()


def test_a_machine_whose_first_call_follows_the_snapshot_cannot_be_removed():
    stage = Stage()
    stage.save_and_truncate()
    stage.call("switch")
    with pytest.raises(MissingMachineError, match="lacks the state machine 'switch'"):
        stage.restart()


def test_a_machine_that_got_its_state_without_a_call_cannot_be_removed():
    stage = Stage()
    stage.replica.executor.machines["switch"].restore([b"\x01"])
    stage.save_and_truncate()
    with pytest.raises(MissingMachineError, match="lacks the state machine 'switch'"):
        stage.restart()


@pytest.mark.parametrize(("call_count", "unused"), [(0, ("switch",)), (1, ())])
def test_after_a_release_4_snapshot_the_state_shows_whether_a_machine_was_called(call_count, unused):
    stage = Stage(release=4)
    for _ in range(call_count):
        stage.call("switch")
    stage.save_and_truncate(is_release_4=True)
    with pytest.raises(MissingMachineError, match="lacks the state machine 'switch'"):
        stage.restart()
    stage.restart("switch")
    assert stage.replica.executor.unused_machines() == unused


STEPS = {
    "call": lambda stage: stage.call("switch"),
    "save": Stage.save,
    "lead": lambda stage: stage.execute(DigestRequest(), Ballot(stage.replica.next_slot, FIRST.node)),
    "follow": lambda stage: stage.execute(DigestRequest(), Ballot(stage.replica.next_slot, "p2")),
    "upgrade": lambda stage: stage.execute(Upgrade(RELEASE)),
    "check": lambda stage: stage.execute(MajorityDigest(stage.replica.next_slot - 1, 1)),
}


def after(history):
    stage = Stage(release=6)
    for step in history.split():
        STEPS[step](stage)
    return stage


@pytest.mark.parametrize("history", ["call lead", "call save lead", "check call lead", "call lead upgrade lead"])
def test_a_lone_replica_that_an_older_release_may_have_run_without_a_machine_still_starts(history):
    stage = after(history)
    keys_digest = stage.replica.executor.key_value.digest()
    stage.restart()
    assert "lacks the state machine 'switch'" in stage.replica.problem
    assert stage.replica.executor.key_value.digest() == keys_digest
    assert stage.replica.is_unconfirmed
    stage.save_and_truncate()
    stage.restart()
    assert stage.replica.executor.key_value.digest() == keys_digest


@pytest.mark.parametrize(
    "history",
    ["call follow", "call lead call", "call lead save", "save call lead", "call upgrade lead", "call check lead"],
)
def test_a_machine_is_needed_if_the_store_shows_that_it_was_not_abandoned(history):
    with pytest.raises(MissingMachineError, match="lacks the state machine 'switch'"):
        after(history).restart()
