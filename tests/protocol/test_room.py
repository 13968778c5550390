"""The disk reserve: when a leader refuses entries, and when an acceptor or a learner rests."""

from unittest.mock import Mock

import pytest

from redpaxos.paxos.consensus.catch_up import CATCH_UP
from redpaxos.paxos.election.candidate import ELECTION, Campaigning, Candidate
from redpaxos.paxos.election.transferee import Transferee
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.effects import NOTHING
from redpaxos.protocol.groups import LOG, decree_group
from redpaxos.protocol.messages.backups import LoadLog
from redpaxos.protocol.messages.keys import KEY_VALUE, Changes, Restore, encode
from redpaxos.protocol.messages.leadership import AskReady
from redpaxos.protocol.messages.local import HEARTBEAT, Chosen, Deposed, Elected, Expired, StartCampaign, Trimmed, Wipe
from redpaxos.protocol.messages.reads import Answer, Read
from redpaxos.protocol.messages.wire import (
    DISK_FULL,
    Accept,
    AskChosen,
    ChosenPage,
    Decided,
    Echo,
    Heartbeat,
    Outcome,
    OutcomeKind,
    Submit,
    Vote,
    VotesPage,
)
from redpaxos.protocol.room import RESERVE_BYTES, Room, reserve_of
from redpaxos.protocol.store.records import Horizon
from redpaxos.protocol.values import Command
from redpaxos.replica.assembly import assemble_acceptor
from redpaxos.replica.execution.purge import Purge
from redpaxos.replica.execution.truncation import Truncation
from redpaxos.replica.requests.commands import BACKLOG, CommandHandler
from tests.helpers.node_context import BLUE, FIRST, GREEN, MEMBERS, RED, batch, context, empty_store
from tests.paxos.election.candidates import leaderless
from tests.replica.requests.append_leader import Leader, published
from tests.replica.requests.command_handlers import Proposer, submit
from tests.replica.requests.delay_leader import DelayLeader
from tests.replica.requests.retention_node import Node

DISK = 10 * RESERVE_BYTES
ROOMY = DISK, 2 * RESERVE_BYTES
SHORT = DISK, RESERVE_BYTES - 1
EXHAUSTED = DISK, RESERVE_BYTES // 2 - 1
LATER = Ballot(2, "p2")


def heartbeats(node, count=1, short=(), silent=()):
    """Let a leader send heartbeats, to which the acceptors respond. Return what it has sent."""
    said = []
    for _ in range(count):
        said += node.receive(Expired(HEARTBEAT))
        for member in sorted({*MEMBERS} - {*silent}):
            said += node.receive(Echo(FIRST, is_short=member in short), member)
    return said


def of_kind(kind, said):
    return [each for each in said if isinstance(each, kind)]


def outcome_of(node, command):
    (outcome,) = of_kind(Outcome, node.receive(Submit((command,), 1, 1), "c"))
    return outcome.kind, outcome.reason


def test_a_small_volume_keeps_two_thirds_for_its_stores():
    assert [reserve_of(90_000_000), reserve_of(10**12)] == [30_000_000, RESERVE_BYTES]


def test_a_shortage_ends_only_somewhat_above_the_reserve():
    room = Room()
    seen = []
    for share in (1.05, 0.9, 0.4, 1.05, 1.2):
        room.note_disk(DISK, int(share * RESERVE_BYTES))
        seen.append(sorted(room.report()))
    assert seen == [[], ["is_short"], ["is_exhausted", "is_short"], ["is_short"], []]


# ---- the leader ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("short", "silent", "is_refused"),
    [((), (), False), (("a1",), (), False), (("a1", "a2"), (), True), (("a1",), ("a3",), True), ((), ("a3",), False)],
)
def test_new_entries_need_a_quorum_that_responds_and_has_room(short, silent, is_refused):
    node = Leader()
    said = heartbeats(node, 8, short, silent)
    assert of_kind(Heartbeat, said)[-1].has_room is not is_refused
    assert outcome_of(node, BLUE) == ((OutcomeKind.NOT_DONE, DISK_FULL) if is_refused else (OutcomeKind.DONE, ""))
    heartbeats(node)
    assert outcome_of(node, BLUE)[0] is OutcomeKind.DONE


def test_a_full_cluster_answers_a_retry_with_its_entry_and_a_new_published_proposal_with_unknown():
    node = Leader()
    (first,) = node.publish({"id": "first", "value": 1})
    heartbeats(node, short=MEMBERS)
    assert node.publish({"id": "first", "value": 1})[0]["revision"] == first["revision"]
    assert [each["reason"] for each in node.publish({"id": "new", "value": 1}, {"value": 2})] == [
        f"unknown: {DISK_FULL}"
    ] * 2
    assert not node.roles.role(CommandHandler).fits_fast_path(submit(RED))
    assert node.replica.next_revision == 2


def test_a_leader_that_is_short_lets_entries_wait_for_a_successor_before_it_refuses_them():
    node = Leader()
    node.context.room.note_disk(*SHORT)
    assert not of_kind(Outcome, node.receive(submit(BLUE), "c"))
    said = heartbeats(node, 20)
    assert {each.needs_room for each in of_kind(AskReady, said)} == {True}
    assert not of_kind(Outcome, said)
    assert [each.reason for each in of_kind(Outcome, heartbeats(node))] == [DISK_FULL]


def test_entries_that_wait_are_proposed_once_the_leader_has_room_again():
    node = Leader()
    node.context.room.note_disk(*SHORT)
    node.receive(submit(BLUE), "c")
    node.context.room.note_disk(*ROOMY)
    assert [each.kind for each in of_kind(Outcome, heartbeats(node))] == [OutcomeKind.DONE]


def test_commands_that_the_proposer_has_not_sent_are_taken_back():
    node = DelayLeader(window_slots=1)
    node.hold_votes()
    node.receive(submit(BLUE), "c")
    node.receive(submit(RED), "c")
    outcomes = of_kind(Outcome, heartbeats(node, 3, short=MEMBERS))
    assert [(each.id, each.reason) for each in outcomes] == [(RED.id, DISK_FULL)]
    node.vote(until_idle=True)
    assert node.replica.next_revision == 2


def test_a_new_leader_refuses_its_whole_backlog():
    node = Proposer("p2")
    for number in range(1500):
        node.publish(Command(str(number), b"1"))
    node.room.refuses_entries = True
    node.lead()
    node.receive(Expired(BACKLOG))
    assert (node.answers(), node.proposed) == (["unknown"] * 1500, [])


def test_a_follower_names_the_disks_when_its_copy_times_out():
    node = Proposer("p2")
    node.room.note_heartbeat(Heartbeat(LATER, 0, has_room=False))
    node.receive(published({"id": "a", "value": 1}))
    node.time_out()
    assert {text["reason"] for _, text in node.announced} == {f"unknown: {DISK_FULL}"}


def test_a_due_value_waits_for_room():
    node = DelayLeader()
    node.context.room.note_disk(*SHORT)
    node.ask(id="later", value=1, delay_ms=1, reply="me")
    node.tick(5000)
    assert node.replica.next_revision == 1
    node.context.room.note_disk(*ROOMY)
    node.tick()
    assert node.replica.next_revision == 2


def test_new_delayed_values_may_use_only_half_of_the_reserve():
    node = DelayLeader()
    node.context.room.note_disk(*SHORT)
    heartbeats(node, short=MEMBERS)
    first = {"id": "first", "value": 1, "delay_ms": 60_000}
    assert node.ask(**first)[0]["status"] == "waiting"
    node.context.room.note_disk(*EXHAUSTED)
    assert node.ask(**first | {"id": "second"})[0]["reason"] == f"unknown: {DISK_FULL}"
    assert [node.ask(**request)[0]["status"] for request in (first, {"cancel": "first"})] == ["waiting", "cancelled"]


def test_a_restore_stops_at_the_reserve():
    node = Leader()
    node.replica.executor.key_value.execute(encode(Restore("x", 0)))
    heartbeats(node, short=MEMBERS)
    assert node.receive(LoadLog(7, 1, (GREEN,)))[0].problem == DISK_FULL


# ---- who leads -------------------------------------------------------------------------------------------------------


def test_a_node_that_is_short_is_no_successor_for_a_leader_that_wants_room_and_makes_no_offer():
    node = context(priority=9)
    node.room.note_disk(*SHORT)
    transferee = Transferee(node, 0)
    assert transferee.handle("p2", AskReady(LATER, 0, needs_room=True)) is NOTHING
    assert all(transferee.handle("p2", Heartbeat(LATER, 0)) is NOTHING for _ in range(200))
    assert transferee.handle("p2", AskReady(LATER, 0)).send


def test_an_exhausted_node_campaigns_only_after_several_elections_without_a_winner():
    node = context()
    node.room.note_disk(*EXHAUSTED)
    candidate = Candidate(node, 0)
    phases = []
    for number in range(1, 5):
        candidate.handle("p1", Expired(ELECTION))
        for member in ("a1", "a2"):
            candidate.handle(member, leaderless(number))
        phases.append(isinstance(candidate.phase, Campaigning))
    assert phases == [False, False, False, True]


def test_an_exhausted_node_leaves_every_election_to_the_others_while_they_win():
    node = context()
    node.room.note_disk(*EXHAUSTED)
    candidate = Candidate(node, 0)
    for number in range(1, 9):
        candidate.handle("p2", Heartbeat(Ballot(number, "p2"), 0))
        candidate.handle("p1", Expired(ELECTION))
        for member in ("a1", "a2"):
            candidate.handle(member, leaderless(number))
        assert not isinstance(candidate.phase, Campaigning)


def test_a_deposed_leader_forgets_the_shortage_of_its_term():
    node = context()
    candidate = Candidate(node, 0)
    candidate.handle("p1", Elected(FIRST, 0))
    for member in MEMBERS:
        candidate.handle(member, Echo(FIRST, is_short=True))
    assert node.room.report() == {"refuses_entries": True}
    candidate.handle("p1", Deposed(LATER))
    assert (node.room.report(), node.room.is_tight) == ({}, False)


# ---- resting ---------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("disk", "has_room", "group", "ballot", "votes"),
    [
        (EXHAUSTED, True, LOG, FIRST, False),
        (SHORT, True, LOG, FIRST, True),
        (EXHAUSTED, False, LOG, FIRST, True),
        (EXHAUSTED, None, LOG, FIRST, True),
        (EXHAUSTED, True, LOG, LATER, True),
        (EXHAUSTED, True, decree_group("color"), FIRST, True),
    ],
)
def test_an_exhausted_acceptor_rests_only_while_this_leader_can_do_without_it(disk, has_room, group, ballot, votes):
    node = context("a1")
    node.room.note_disk(*disk)
    response = assemble_acceptor(node, LOG, empty_store()).handle(
        "p1", Heartbeat(FIRST, 0, wants_echo=False, has_room=has_room)
    )
    assert [each.message for each in response.send] == [Echo(FIRST, is_short=True)]
    effects = assemble_acceptor(node, group, empty_store()).handle(ballot.node, Accept(ballot, 0, batch(BLUE), 0))
    assert bool(effects.persist) is bool(effects.send) is votes


def test_an_earlier_leader_does_not_say_whether_the_cluster_is_full():
    room = Room()
    room.note_heartbeat(Heartbeat(LATER, 0, has_room=True))
    room.note_heartbeat(Heartbeat(FIRST, 0, has_room=False))
    assert not room.is_cluster_full


def test_an_exhausted_learner_stores_nothing_and_asks_again_once_it_has_room():
    node = Node()
    node.context.room.note_disk(*EXHAUSTED)
    node.receive(Heartbeat(FIRST, 1))
    node.receive(Decided(FIRST, 0, batch(BLUE)))
    node.receive(ChosenPage(0, ((FIRST, batch(BLUE)),), 1))
    for member in MEMBERS:
        node.receive(VotesPage((Vote(0, FIRST, batch(BLUE)),)), member)
    assert (node.receive(Expired(CATCH_UP)), node.replica.next_slot) == ([], 0)
    node.context.room.note_disk(*SHORT)
    assert node.receive(Expired(CATCH_UP)) == [AskChosen(0)]


def test_a_learner_that_rests_sends_its_watchers_to_another_node():
    node = Node()
    node.receive(Heartbeat(FIRST, 0))
    question = encode(Changes("", 1))
    assert not of_kind(Answer, node.receive(Read(1, KEY_VALUE, question, linearizable=False, waits=True), "c"))
    node.context.room.note_disk(*EXHAUSTED)
    node.context.time.milliseconds += 60_000
    answers = of_kind(Answer, node.receive(Read(2, KEY_VALUE, question, linearizable=False, waits=True), "c"))
    assert sorted((each.number, each.known) for each in answers) == [(1, False), (2, False)]


def test_a_replica_without_state_drops_trimmed_values_once_it_is_short_and_leaves_wipes_alone():
    node = Node()
    node.receive(Decided(FIRST, 0, batch(Command("a", b'"secret"'))))
    node.receive(Decided(FIRST, 1, batch(RED)))
    node.replica.is_without_state = True
    node.receive(Trimmed(Horizon(LOG, first_revision=2)))
    assert node.roles.role(Purge).handle("p1", Mock(spec=Wipe)) is NOTHING
    assert b"secret" in node.store.learned(LOG, 0, 0)[0].value
    node.context.room.note_disk(*SHORT)
    node.receive(Heartbeat(FIRST, 2, first_revision=2))
    assert b"secret" not in node.store.learned(LOG, 0, 0)[0].value


def test_an_exhausted_learner_learns_while_its_node_campaigns():
    node = Node()
    node.context.room.note_disk(*EXHAUSTED)
    node.receive(StartCampaign(FIRST))
    node.receive(Decided(FIRST, 0, batch(BLUE)))
    node.receive(Deposed(LATER))
    node.receive(Decided(FIRST, 1, batch(RED)))
    assert node.replica.next_slot == 1


@pytest.mark.parametrize(("disk", "first_revision"), [(ROOMY, 1), (EXHAUSTED, 3)])
def test_a_replica_that_is_short_trims_what_it_has_of_the_leaders_trim(disk, first_revision):
    node = Node()
    node.receive(Decided(FIRST, 0, batch(BLUE, RED)))
    node.context.room.note_disk(*disk)
    node.receive(Heartbeat(FIRST, 90, first_revision=70))
    assert (node.store.horizon(LOG).first_revision, node.replica.next_revision) == (first_revision, 3)


@pytest.mark.parametrize(("has_room", "is_saved"), [(True, False), (False, True)])
def test_a_full_cluster_saves_its_snapshots_early(has_room, is_saved):
    node = Node(kept_log_bytes=64)
    node.context.room.note_disk(*SHORT)
    node.receive(Chosen(0, FIRST, batch(BLUE)))
    node.replica.begin_saving = Mock(return_value=NOTHING)
    node.context.room.note_heartbeat(heartbeat := Heartbeat(FIRST, 1, has_room=has_room))
    node.roles.role(Truncation).handle("p1", heartbeat)
    assert node.replica.begin_saving.called is is_saved
