"""A replica without state copies another replica's snapshot, completely or not at all."""

from collections import Counter
from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from redpaxos.machines.kv.store import KeyValue
from redpaxos.paxos.context import CycleTime
from redpaxos.paxos.role_group import RoleGroup
from redpaxos.protocol.ballot import ZERO
from redpaxos.protocol.effects import EVERYONE, LEARNERS, NOTHING, Effects, Send, StartTimer, sending
from redpaxos.protocol.errors import MissingMachineError
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.keys import KEY_VALUE, Put, encode
from redpaxos.protocol.messages.local import (
    Begin,
    Chosen,
    Expired,
    MissingState,
    ReplicaStarted,
    Restored,
    SlotsSkipped,
    Stopping,
)
from redpaxos.protocol.messages.log import Numbering
from redpaxos.protocol.messages.reads import Answer, Read
from redpaxos.protocol.messages.replicas import AskSnapshot, SnapshotPage
from redpaxos.protocol.messages.wire import ChosenPage, Heartbeat, Prepare, Probe, ProbeReply, WireMessage
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.store.records import Truncated
from redpaxos.protocol.store.snapshot import SnapshotPart
from redpaxos.protocol.values import Command, DigestRequest, MajorityDigest, OpenSession, Operations, Upgrade
from redpaxos.replica.assembly import assemble_learner, assemble_proposer
from redpaxos.replica.execution.replica import Replica
from redpaxos.replica.execution.snapshot_transfer import ASK, SnapshotSource, SnapshotTransfer
from redpaxos.replica.execution.snapshots import SAVE
from redpaxos.storage.memory import MemoryStorage
from tests.helpers.node_context import FIRST, context, empty_store, end_cycle, started
from tests.replica.execution.stored_slots import numbered_page

SETTINGS = Settings()
SLOT_COUNT = 6
LARGE = b"v" * 150


def value_of(slot: int) -> bytes:
    """The value of a slot: an opened session, then its operations, with a proposed command in slot 2."""
    if slot == 0:
        return encode_batch(FIRST, (Upgrade(RELEASE), OpenSession("c", 1, 1000)))
    operation = Operations(1, slot, 0, KEY_VALUE, (encode(Put(f"k{slot}", LARGE)),))
    return encode_batch(FIRST, (operation, Command("", b'"proposed"')) if slot == 2 else (operation,))


def end_cycle_and_save(store_reader: MemoryStorage, role_group: RoleGroup, effects: Effects) -> None:
    """Write the effects, as the actor does at the end of a cycle, and save the rest of the snapshot."""
    end_cycle(store_reader, role_group, effects)
    while effects.save:
        for part in effects.save:
            store_reader.snapshot_file.save(part)
        effects = role_group.handle("n", Expired(SAVE))


def replica_of(role_group: RoleGroup) -> Replica:
    """The replica of a role group."""
    (replica,) = (role for role in role_group.roles if isinstance(role, Replica))
    return replica


class Other:
    """A node that has executed the log, and whose state another one copies."""

    def __init__(self, name: str = "a2", count: int = SLOT_COUNT) -> None:
        self.store_reader = MemoryStorage("demo", name, f"store-of-{name}")
        self.time = CycleTime()
        self.role_group = assemble_learner(context(name, settings=SETTINGS, time=self.time), LOG, self.store_reader)
        for slot in range(count):
            page = ChosenPage(slot, ((FIRST, value_of(slot)),), slot + 1)
            end_cycle_and_save(self.store_reader, self.role_group, self.role_group.handle("n", page))

    def save(self) -> None:
        """Save a snapshot."""
        end_cycle_and_save(self.store_reader, self.role_group, self.role_group.handle("n", Stopping()))
        self.role_group.flush()

    def answer(self, message: WireMessage) -> Effects:
        """Return this node's response to a snapshot request."""
        (source,) = (role for role in self.role_group.roles if isinstance(role, SnapshotSource))
        assert isinstance(message, AskSnapshot)
        return source.handle("a1", message)


def store_without_state() -> MemoryStorage:
    """The store of a node that missed truncated slots: it has the proposed command and the last slots."""
    other = Other()
    store_reader = empty_store("a1")
    store_reader.write([*other.store_reader.learned(LOG, 0, 1 << 20), Truncated(LOG, 4)], sync=True)
    assert [learned.slot for learned in store_reader.learned(LOG, 0, 1 << 20)] == [2, 4, 5]
    return store_reader


def transfer_of(role_group: RoleGroup) -> SnapshotTransfer:
    """The role that asks for a snapshot."""
    (transfer,) = (role for role in role_group.roles if isinstance(role, SnapshotTransfer))
    return transfer


@pytest.fixture(autouse=True)
def _small_pieces(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("redpaxos.replica.execution.snapshot_transfer._PIECE_BYTES", 100)
    monkeypatch.setattr("redpaxos.replica.execution.snapshot_transfer._ANSWER_BYTES", 1)


@pytest.fixture
def store_reader() -> MemoryStorage:
    """A store without the state."""
    return store_without_state()


@pytest.fixture
def role_group(store_reader: MemoryStorage) -> RoleGroup:
    """The roles of a learner on that store."""
    return assemble_learner(context("a1", settings=SETTINGS), LOG, store_reader)


def copy_snapshot(store_reader: MemoryStorage, role_group: RoleGroup, *others: Other) -> Iterator[Effects]:
    """Request a snapshot until it is complete. Every node that receives a request responds."""
    effects = transfer_of(role_group).handle("a1", Begin())
    for _ in range(200):
        yield effects
        for part in effects.save:
            store_reader.snapshot_file.save(part)
        if any(isinstance(reported, Restored) for reported in effects.send_local):
            return
        requests = [
            (other, answer.message)
            for send in effects.send
            for other in others
            if send.target in (LEARNERS, other.store_reader.identity.node)
            for answer in other.answer(send.message).send
        ]
        effects = NOTHING
        for other, message in requests:
            assert isinstance(message, SnapshotPage)
            effects += transfer_of(role_group).handle(other.store_reader.identity.node, message)
        effects = effects if effects.send_local else effects + transfer_of(role_group).handle("a1", Expired(ASK))
    raise AssertionError("the snapshot is never complete")


def test_a_replica_without_state_asks_all_others_and_does_not_answer_reads(
    store_reader: MemoryStorage, role_group: RoleGroup
) -> None:
    replica = replica_of(role_group)
    assert (replica.is_without_state, replica.next_slot, replica.next_revision) == (True, 6, 2)
    started_effects = role_group.handle("a1", Begin())
    assert MissingState(4, "it has no snapshot") in started_effects.send_local
    assert not any(isinstance(reported, ReplicaStarted) for reported in started_effects.send_local)
    assert Send(LEARNERS, AskSnapshot(4)) in started_effects.send
    assert str(started_effects.send_local[0]).startswith(
        "has no state: the log is truncated below slot 4, and it has no snapshot"
    )
    assert role_group.handle("c", Read(7, KEY_VALUE, b"", linearizable=False)) == sending(
        "c", Answer(7, known=False, body=b"")
    )
    role_group.handle("n", numbered_page(6, (value_of(6),), 7, revision=2))
    assert (replica.next_slot, replica.executor.end_slot) == (7, 0)


def test_a_node_without_state_never_leads(store_reader: MemoryStorage) -> None:
    role_group = assemble_proposer(context("a1", settings=SETTINGS), LOG, store_reader)
    (probe,) = role_group.handle("a1", Expired("election")).send
    assert isinstance(probe.message, Probe)
    answers = [role_group.handle(name, ProbeReply(probe.message.number, False, ZERO, 0)) for name in ("a1", "a2", "a3")]
    assert not [send for effects in answers for send in effects.send if isinstance(send.message, Prepare)]


def test_a_replica_without_state_copies_a_snapshot_and_continues(
    store_reader: MemoryStorage, role_group: RoleGroup
) -> None:
    other = Other()
    other.save()
    *_, last = copy_snapshot(store_reader, role_group, other)
    assert last.send_local == (Restored(6, "a2"),)
    assert str(last.send_local[0]) == "received the state before slot 6 from a2"
    again = replica_of(assemble_learner(context("a1", settings=SETTINGS), LOG, store_reader))
    assert (again.is_without_state, again.snapshots.saved_slot, again.executor.end_slot) == (False, 6, 6)
    assert again.executor.digest == replica_of(other.role_group).executor.digest
    assert (
        again.executor.machines[KEY_VALUE].digest()
        == replica_of(other.role_group).executor.machines[KEY_VALUE].digest()
    )


def test_a_replica_without_a_recent_snapshot_saves_one_when_asked(store_reader: MemoryStorage) -> None:
    other = Other()
    started_effects = other.answer(AskSnapshot(4))
    assert (started_effects.send, len(started_effects.save)) == ((), 1)
    assert other.answer(AskSnapshot(4)) is NOTHING, "one at a time"
    assert Other(count=3).answer(AskSnapshot(4)) is NOTHING, "its log is too short"


def test_only_one_of_several_sources_is_asked_for_the_rest(store_reader: MemoryStorage, role_group: RoleGroup) -> None:
    others = [Other("a2"), Other("a3")]
    for other in others:
        other.save()
    steps = list(copy_snapshot(store_reader, role_group, *others))
    assert {send.target for effects in steps[1:] for send in effects.send} == {"a2"}
    assert steps[-1].send_local == (Restored(6, "a2"),)


def test_a_replica_copies_the_snapshot_of_another_source_if_one_is_damaged(
    store_reader: MemoryStorage, role_group: RoleGroup
) -> None:
    bad, good = Other("a2"), Other("a3")
    for other in (bad, good):
        other.save()
    first, *rest = bad.store_reader.snapshot_file.saved()
    bad.store_reader.snapshot_file.set_aside()
    for part in (replace(first, content=first.content[:-1] + b"\xff"), *rest):
        bad.store_reader.snapshot_file.save(part)
    *_, last = copy_snapshot(store_reader, role_group, bad, good)
    assert last.send_local == (Restored(6, "a3"),)


def test_a_newer_snapshot_of_the_source_is_copied_from_its_first_part(
    store_reader: MemoryStorage, role_group: RoleGroup
) -> None:
    other = Other(count=5)
    other.save()
    steps = copy_snapshot(store_reader, role_group, other)
    for _ in range(4):
        next(steps)
    end_cycle_and_save(
        other.store_reader,
        other.role_group,
        other.role_group.handle("n", numbered_page(5, (value_of(5),), 6, revision=2)),
    )
    other.save()
    other.role_group = assemble_learner(context("a2", settings=SETTINGS), LOG, other.store_reader)
    *_, last = steps
    assert last.send_local == (Restored(6, "a2"),)


def test_an_unresponsive_source_is_abandoned(role_group: RoleGroup) -> None:
    other, transfer = Other(), transfer_of(role_group)
    other.save()
    started_effects = transfer.handle("a1", Begin())
    (answer,) = other.answer(started_effects.send[0].message).send
    assert isinstance(answer.message, SnapshotPage)
    assert started(transfer.handle("a2", answer.message)) == {ASK: StartTimer(ASK, SETTINGS.snapshot_pause_seconds)}
    assert transfer.handle("a3", answer.message) is NOTHING, "another source"
    assert transfer.handle("a2", answer.message) is NOTHING, "a repeated page"
    asked = [transfer.handle("a1", Expired(ASK)).send[0] for _ in range(5)]
    assert [send.target for send in asked] == ["a2"] * 4 + [LEARNERS]
    assert transfer.handle("a2", answer.message) is NOTHING, "the other sources come first"
    assert all(transfer.handle("a1", Expired(ASK)).send[0].target == LEARNERS for _ in range(5))
    assert transfer.handle("a2", answer.message) is not NOTHING, "no other source answers"
    assert asked[0].message == AskSnapshot(4, 6, 1, 0)
    assert transfer.handle("a1", Expired("another")) is NOTHING


def test_a_snapshot_that_became_too_old_is_abandoned(store_reader: MemoryStorage, role_group: RoleGroup) -> None:
    other, transfer = Other(), transfer_of(role_group)
    other.save()
    steps = copy_snapshot(store_reader, role_group, other)
    for _ in range(2):
        next(steps)
    assert transfer.handle("a1", SlotsSkipped(5)) is NOTHING
    assert transfer.handle("a1", Expired(ASK)).send[0].target == "a2"
    transfer.handle("a1", SlotsSkipped(9))
    assert transfer.handle("a1", Expired(ASK)).send == (Send(LEARNERS, AskSnapshot(9)),)
    assert transfer.handle("a2", SnapshotPage(6, 0, 0, b"", 1)) is NOTHING, "it is too old"


def test_a_snapshot_that_is_ahead_of_the_log_waits_for_it(store_reader: MemoryStorage, role_group: RoleGroup) -> None:
    other = Other(count=8)
    other.save()
    steps = copy_snapshot(store_reader, role_group, other)
    with pytest.raises(AssertionError, match="never complete"):
        list(steps)
    assert not role_group.handle("n", numbered_page(6, (value_of(6),), 8, revision=2)).save
    effects = role_group.handle("n", numbered_page(7, (value_of(7),), 8, revision=2))
    assert Restored(8, "a2") in effects.send_local
    assert effects.save[0].digest


def test_a_request_for_a_missing_part_gets_no_answer() -> None:
    other = Other()
    other.save()
    assert other.answer(AskSnapshot(4, 6, 99)) is NOTHING
    (send,) = other.answer(AskSnapshot(4, 5, 1)).send
    assert isinstance(send.message, SnapshotPage)
    assert (send.message.slot, send.message.number) == (6, 0), "there is a newer snapshot"
    other.store_reader.snapshot_file.set_aside()
    assert other.answer(AskSnapshot(0)) is NOTHING


def test_a_node_without_the_machines_of_a_needed_snapshot_does_not_start(store_reader: MemoryStorage) -> None:
    other = Other()
    other.save()
    other.store_reader.write([Truncated(LOG, 4)], sync=True)
    gone = replace(context("a2", settings=SETTINGS), machines=(("locks", KeyValue),))
    with pytest.raises(MissingMachineError, match="lacks the state machine 'kv'"):
        assemble_learner(gone, LOG, other.store_reader)
    assert EVERYONE not in {send.target for send in other.role_group.handle("n", Chosen(6, FIRST, value_of(6))).send}


@pytest.mark.parametrize(("skipped", "source"), [(KEY_VALUE, "a3"), ("abandoned", "a2")])
def test_a_snapshot_that_skipped_one_of_this_nodes_machines_is_not_copied(store_reader, role_group, skipped, source):
    older, complete = Other("a2"), Other("a3")
    replica_of(older.role_group).executor.use.missing[skipped] = None
    older.save()
    complete.save()
    *_, last = copy_snapshot(store_reader, role_group, older, complete)
    assert Restored(SLOT_COUNT, source) in last.send_local


def test_truncated_slots_take_no_revisions(role_group: RoleGroup) -> None:
    proposal = encode_batch(FIRST, (Command("", b"1"),))
    numberings = tuple(Numbering(revision, 1, (revision,), is_trimmed=False) for revision in (2, 3))
    role_group.handle("n", replace(numbered_page(6, (proposal, proposal), 12, ((7, 10),)), numberings=numberings))
    replica = replica_of(role_group)
    assert (replica.next_slot, replica.next_revision) == (11, 4)


def test_a_replica_with_a_damaged_snapshot_saves_another_one(monkeypatch: pytest.MonkeyPatch) -> None:
    other = Other()
    other.save()
    *readable, last = other.store_reader.snapshot_file.saved()
    monkeypatch.setattr(other.store_reader.snapshot_file, "saved", lambda: readable)
    assert other.answer(AskSnapshot(4, 6, last.number)).save


def test_a_snapshot_that_is_no_longer_read_is_closed(monkeypatch: pytest.MonkeyPatch) -> None:
    other = Other()
    other.save()
    opened: list[int] = []
    parts = list(other.store_reader.snapshot_file.saved())

    def saved() -> list[SnapshotPart]:
        opened.append(1)
        return parts

    monkeypatch.setattr(other.store_reader.snapshot_file, "saved", saved)
    for seconds, count in ((0, 1), (59, 1), (118, 1), (179, 2)):
        other.time.milliseconds = 1000 * seconds
        other.role_group.handle("p1", Heartbeat(FIRST, 0))
        assert other.answer(AskSnapshot(4, parts[0].slot, len(opened) + (seconds > 0))).send
        assert len(opened) == count


def pages_of(other: Other, asked: Effects) -> list[SnapshotPage]:
    """Return the pages that the node sends in response to a request."""
    return [send.message for send in other.answer(asked.send[0].message).send if isinstance(send.message, SnapshotPage)]


def test_pages_in_transit_are_not_requested_again(monkeypatch: pytest.MonkeyPatch, role_group: RoleGroup) -> None:
    monkeypatch.setattr("redpaxos.replica.execution.snapshot_transfer._ANSWER_BYTES", 250)
    other, transfer = Other(), transfer_of(role_group)
    other.save()
    (first,) = pages_of(other, transfer.handle("a1", Begin()))
    transfer.handle("a2", first)
    asked = transfer.handle("a1", Expired(ASK))
    waits = [
        started(effects)[ASK] for effects in (asked, *(transfer.handle("a2", page) for page in pages_of(other, asked)))
    ]
    soon, late = StartTimer(ASK, SETTINGS.snapshot_pause_seconds), StartTimer(ASK, SETTINGS.retry_seconds)
    assert (set(waits[:-1]), waits[-1]) == ({late}, soon)
    again = []
    for _ in range(5):
        again.append(started(transfer.handle("a1", Expired(ASK)))[ASK].after_seconds / SETTINGS.retry_seconds)
        assert transfer.handle("a2", first) is NOTHING
    assert again == [1, 1, 2, 4, 4], "a source that answers twice is only slow"


def test_lost_requests_keep_their_interval_and_pause_while_a_page_holds_up_the_heartbeats() -> None:
    time = CycleTime()
    node = context("a1", time=time)
    role_group = assemble_learner(node, LOG, store_without_state())
    for _ in range(20):
        time.milliseconds += 250
        role_group.handle("a2", Heartbeat(FIRST, 0))
        asked = role_group.handle("a1", Expired(ASK))
        assert (len(asked.send), started(asked)[ASK].after_seconds) == (1, 0.25)
    time.milliseconds += 250
    assert [type(send.message) for send in role_group.handle("a1", Expired(ASK)).send] == [Probe, Probe]
    role_group.handle("a3", ProbeReply(1, False, FIRST, 0))
    assert role_group.handle("a1", Expired(ASK)) == asked, "the leader is gone"


def test_a_limited_number_of_snapshots_is_open_and_the_others_are_reopened(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("redpaxos.replica.execution.snapshot_transfer._MAX_OPEN_SNAPSHOTS", 4)
    other = Other()
    other.save()
    (source,) = (role for role in other.role_group.roles if isinstance(role, SnapshotSource))
    for number in range(9):
        assert source.handle(f"a{number}", AskSnapshot(4, 6)).send
    (send,) = source.handle("a0", AskSnapshot(4, 6, 1)).send
    assert isinstance(send.message, SnapshotPage)
    assert send.message.number == 1


def test_a_copied_state_is_unconfirmed_until_a_majority_digest_matches(
    store_reader: MemoryStorage, role_group: RoleGroup
) -> None:
    other = Other()
    other.save()
    list(copy_snapshot(store_reader, role_group, other))
    node = assemble_learner(context("a1", settings=SETTINGS), LOG, store_reader)
    replica = replica_of(node)
    found = [replica.is_unconfirmed]
    for slot in range(6, 16):
        end_cycle_and_save(
            store_reader,
            node,
            node.handle("n", ChosenPage(slot, ((FIRST, encode_batch(FIRST, (DigestRequest(),))),), slot + 1)),
        )
    found.append(replica.is_unconfirmed)
    majority = encode_batch(FIRST, (MajorityDigest(15, replica.executor.digests.after(15)),))
    end_cycle_and_save(store_reader, node, node.handle("n", ChosenPage(16, ((FIRST, majority),), 17)))
    assert [*found, replica.is_unconfirmed] == [True, True, False]
    end_cycle_and_save(store_reader, node, node.handle("n", Stopping()))
    assert not replica_of(assemble_learner(context("a1", settings=SETTINGS), LOG, store_reader)).is_unconfirmed


def test_a_complete_snapshot_that_becomes_too_old_is_requested_again(
    store_reader: MemoryStorage, role_group: RoleGroup
) -> None:
    other = Other(count=8)
    other.save()
    with pytest.raises(AssertionError, match="never complete"):
        list(copy_snapshot(store_reader, role_group, other))
    transfer = transfer_of(role_group)
    assert transfer.handle("a1", Expired(ASK)) is NOTHING, "the snapshot is complete, but the log is behind"
    assert transfer.handle("a1", SlotsSkipped(9)).send == (Send(LEARNERS, AskSnapshot(9)),)


def test_a_snapshot_is_closed_after_its_last_part(monkeypatch: pytest.MonkeyPatch) -> None:
    other, closings = Other(), Counter[str]()
    other.save()
    parts = list(other.store_reader.snapshot_file.saved())

    def read() -> Iterator[SnapshotPart]:
        try:
            yield from parts
        finally:
            closings["file"] += 1

    monkeypatch.setattr(other.store_reader.snapshot_file, "saved", read)
    other.answer(AskSnapshot(4))
    assert closings["file"] == 1, "the next request may go to another source"
    other.answer(AskSnapshot(4, 6))
    assert closings["file"] == 1
    assert other.answer(AskSnapshot(4, 6, len(parts) - 1)).send
    assert closings["file"] == 2


def test_an_answer_has_as_many_pages_as_fit_but_one_page_if_all_replicas_were_asked(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    other = Other()
    other.save()
    whole = b"".join(part.content for part in other.store_reader.snapshot_file.saved())
    monkeypatch.setattr("redpaxos.replica.execution.snapshot_transfer._ANSWER_BYTES", len(whole))
    assert len(other.answer(AskSnapshot(4)).send) == 1
    pages = [send.message for send in other.answer(AskSnapshot(4, 6)).send]
    assert b"".join(page.content for page in pages if isinstance(page, SnapshotPage)) == whole
    monkeypatch.setattr("redpaxos.replica.execution.snapshot_transfer._ANSWER_BYTES", 250)
    sizes = [
        len(send.message.content)
        for send in other.answer(AskSnapshot(4, 6)).send
        if isinstance(send.message, SnapshotPage)
    ]
    assert sum(sizes[:-1]) < 250 <= sum(sizes)


def transfer_without_sum(store_reader, chosen_through):
    """The transfer of a node that has met an old call to a machine that it lacks, and its request. a3 leads."""
    lacking = replace(context("a1"), missing_machines=("sum",), abandoned_end=5)
    transfer = transfer_of(assemble_learner(lacking, LOG, store_reader))
    assert transfer.handle("a1", Begin()) is NOTHING
    (request,) = transfer.handle("a3", Heartbeat(FIRST, chosen_through)).send
    assert transfer.handle("a3", Heartbeat(FIRST, chosen_through + 1)) is NOTHING
    return transfer, request.message


def first_page(request, *skipped):
    other = Other()
    replica_of(other.role_group).executor.use.missing = dict.fromkeys(skipped)
    other.save()
    return other.answer(request).send[0].message


@pytest.mark.parametrize(("chosen_through", "from_slot"), [(0, 5), (6, 6)])
def test_only_the_leaders_snapshot_shows_that_a_machine_is_abandoned(store_reader, chosen_through, from_slot):
    transfer, request = transfer_without_sum(store_reader, chosen_through)
    assert request == AskSnapshot(from_slot)
    assert transfer.handle("a2", first_page(request, "sum")) is NOTHING
    assert transfer.handle("a3", first_page(request, "sum")).save


def test_a_node_does_not_keep_asking_a_leader_that_has_skipped_one_of_its_machines(store_reader):
    transfer, request = transfer_without_sum(store_reader, SLOT_COUNT)
    with pytest.raises(MissingMachineError, match="'sum'"):
        transfer.handle("a3", first_page(request, "sum", KEY_VALUE))


def test_a_machine_whose_calls_the_leader_has_executed_is_needed(store_reader):
    transfer, request = transfer_without_sum(store_reader, SLOT_COUNT)
    with pytest.raises(MissingMachineError, match="'sum'") as raised:
        transfer.handle("a3", first_page(request, "other"))
    assert not raised.value.abandoned_end
