"""Assembly: all roles of a role group have the same group and store, and exchange messages."""

from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from redpaxos.paxos.consensus.acceptor import Acceptor
from redpaxos.paxos.election.responder import ElectionResponder
from redpaxos.paxos.membership.state_transfer import StateSource
from redpaxos.paxos.role_group import RoleGroup
from redpaxos.protocol.ballot import END_SLOT, ZERO, Ballot
from redpaxos.protocol.effects import Effects, Send
from redpaxos.protocol.errors import ConfigurationError
from redpaxos.protocol.groups import LOG, decree_group
from redpaxos.protocol.messages.keys import KEY_VALUE, Get, Put, encode
from redpaxos.protocol.messages.leadership import AskReady, Ready
from redpaxos.protocol.messages.local import (
    Begin,
    Chosen,
    Elected,
    Expired,
    Following,
    JsonRequest,
    Propose,
    ReplicaStarted,
    StartCampaign,
    Stopping,
)
from redpaxos.protocol.messages.reads import Answer, ConfirmLeader, LeaderConfirmed, Read
from redpaxos.protocol.messages.wire import (
    Accept,
    Accepted,
    AskChosen,
    Call,
    ChosenPage,
    Decided,
    Heartbeat,
    LogPage,
    Outcome,
    OutcomeKind,
    Prepare,
    Probe,
    ProbeReply,
    Promise,
    ReadLog,
    ResultKind,
    Results,
    Submit,
    TransferLeadership,
)
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.slots.batch import decode_batch, encode_batch
from redpaxos.protocol.store.records import Learned, Promised, RoundUsed
from redpaxos.protocol.values import OpenSession, Operations
from redpaxos.replica.assembly import assemble_acceptor, assemble_learner, assemble_proposer
from redpaxos.replica.execution.replica import Replica, ReplicaMessage
from redpaxos.replica.execution.snapshots import SAVE
from redpaxos.replica.requests.backups import DecreeSource, VoteSource
from redpaxos.replica.requests.decrees import DecreeLister
from redpaxos.replica.scrub.chosen_mark import ChosenMark
from redpaxos.storage.memory import MemoryStorage
from tests.helpers.node_context import BLUE, COMPETING_BALLOT, FIRST, RED, batch, context, empty_store, end_cycle
from tests.replica.execution.execution import Echoes, Newer

DECREE = decree_group("colour")


def persisted(effects: Effects) -> set[str]:
    """Return the groups of the records."""
    return {record.group for record in effects.persist if isinstance(record, Promised | Learned | RoundUsed)}


@pytest.mark.parametrize("group", [LOG, DECREE])
def test_a_role_group_persists_only_records_of_its_own_group(group: str) -> None:
    store_reader = empty_store()
    assert persisted(assemble_acceptor(context("a1"), group, store_reader).handle("p1", Prepare(FIRST, 0))) == {group}
    for role_group in (
        assemble_learner(context("l1"), group, store_reader),
        assemble_proposer(context(), group, store_reader),
    ):
        assert persisted(role_group.handle("p2", Decided(COMPETING_BALLOT, 0, batch(BLUE)))) == {group}
    assert persisted(assemble_proposer(context(), group, store_reader).handle("p1", StartCampaign(ZERO))) == {group}


@pytest.mark.parametrize("group", [LOG, DECREE])
def test_local_messages_have_the_node_as_their_source(group: str, monkeypatch: pytest.MonkeyPatch) -> None:
    sources: list[str] = []
    handle = Replica.handle

    def note(self: Replica, source: str, message: ReplicaMessage) -> Effects:
        sources.append(source)
        return handle(self, source, message)

    monkeypatch.setattr(Replica, "handle", note)
    for make in (assemble_proposer, assemble_learner):
        role_group = make(context(), group, empty_store())
        role_group.handle("p2", Decided(COMPETING_BALLOT, 0, batch(BLUE)))
    assert sources == ["p1", "p1"]


def test_only_a_log_has_machines() -> None:
    found = {}
    for group in (LOG, DECREE):
        (replica,) = (
            role for role in assemble_proposer(context(), group, empty_store()).roles if isinstance(role, Replica)
        )
        found[group] = list(replica.executor.machines)
    assert found == {LOG: [KEY_VALUE], DECREE: []}


def test_log_pages_come_from_the_role_group_that_learned_the_log() -> None:
    store_reader = empty_store()
    role_group = assemble_proposer(context(), LOG, store_reader)
    effects = role_group.handle("p1", Chosen(0, COMPETING_BALLOT, batch(BLUE)))
    end_cycle(store_reader, role_group, effects)
    (send,) = role_group.handle("c", ReadLog(1, 1, False)).send
    assert isinstance(send.message, LogPage)
    assert [entry.id for entry in send.message.entries] == [BLUE.id]


def lead(role_group: RoleGroup) -> None:
    """Make a proposer's role group lead the log at FIRST."""
    role_group.handle("p1", StartCampaign(ZERO))
    for acceptor in ("a1", "a2"):
        role_group.handle(acceptor, Promise(FIRST, 0, END_SLOT, ()))


def choose(role_group: RoleGroup, slot: int) -> Effects:
    """Make the acceptors vote for what the leader proposes."""
    effects = role_group.flush()
    (accept,) = (send.message for send in effects.send if isinstance(send.message, Accept))
    assert accept.slot == slot
    for acceptor in ("a1", "a2"):
        effects += role_group.handle(acceptor, Accepted(FIRST, slot, slot))
    return effects + role_group.flush()


def test_the_operation_handler_takes_an_operation_and_returns_its_result() -> None:
    role_group = assemble_proposer(context(), LOG, empty_store())
    lead(role_group)
    role_group.handle("c", Call((OpenSession("c", 7, 1000),), 1, 1))
    (opened,) = (send.message for send in choose(role_group, 0).send if isinstance(send.message, Results))
    assert [result.kind for result in opened.results] == [ResultKind.OPENED]
    role_group.handle("c", Call((Operations(1, 1, 0, KEY_VALUE, (encode(Put("k", b"v")),)),), 2, 1))
    (done,) = (send.message for send in choose(role_group, 1).send if isinstance(send.message, Results))
    assert [result.kind for result in done.results] == [ResultKind.DONE]


def test_the_command_handler_takes_a_command_and_returns_its_outcome() -> None:
    role_group = assemble_proposer(context(), LOG, empty_store())
    lead(role_group)
    role_group.handle("c", Submit((BLUE,), 1, 1))
    (done,) = (send.message for send in choose(role_group, 0).send if isinstance(send.message, Outcome))
    assert done.kind is OutcomeKind.DONE


def test_only_the_logs_acceptor_has_an_election_responder() -> None:
    role_group = assemble_acceptor(context("a1"), LOG, empty_store())
    assert [type(role) for role in role_group.roles] == [
        Acceptor,
        ElectionResponder,
        StateSource,
        DecreeLister,
        DecreeSource,
        VoteSource,
        ChosenMark,
    ]
    assert role_group.handle("p1", Heartbeat(FIRST, 0)).timers
    assert [type(role) for role in assemble_acceptor(context("a1"), DECREE, empty_store()).roles] == [Acceptor]


def test_a_restarted_proposer_knows_which_commands_were_executed() -> None:
    store_reader = empty_store()
    role_group = assemble_proposer(context(), LOG, store_reader)
    end_cycle(store_reader, role_group, role_group.handle("p1", Chosen(0, COMPETING_BALLOT, batch(BLUE))))
    again = assemble_proposer(context(), LOG, store_reader)
    again.handle("p1", Elected(FIRST, 1))
    again.handle("p1", Following("p1"))
    (send,) = again.handle("c", Submit((BLUE,), 1, 1)).send
    assert isinstance(send.message, Outcome)
    assert send.message.kind is OutcomeKind.DONE
    assert Propose((BLUE,)) not in again.handle("c", Submit((BLUE,), 2, 1)).send_local


def restarted_store(group: str = LOG, value: bytes = b"") -> MemoryStorage:
    """Return the store of a node that has executed slot 0 and then stopped."""
    store_reader = empty_store()
    role_group = assemble_learner(context(), group, store_reader)
    end_cycle(store_reader, role_group, role_group.handle("p1", Chosen(0, FIRST, value or batch(BLUE))))
    return store_reader


@pytest.mark.parametrize("make", [assemble_proposer, assemble_learner])
def test_a_restarted_node_answers_queries_up_to_the_slot_that_it_had_executed(make: Callable[..., RoleGroup]) -> None:
    role_group = make(context(), LOG, restarted_store())
    (send,) = role_group.handle("c", Read(5, KEY_VALUE, encode(Get("k")), linearizable=False, from_slot=1)).send
    assert isinstance(send.message, Answer)
    assert (send.message.known, send.message.end_slot) == (True, 1)


@pytest.mark.parametrize("group", [LOG, DECREE])
@pytest.mark.parametrize("make", [assemble_proposer, assemble_learner])
def test_a_restarted_learner_sends_others_what_it_had_learned(make: Callable[..., RoleGroup], group: str) -> None:
    role_group = make(context(), group, restarted_store(group))
    assert role_group.handle("n8", AskChosen(0)).send == (Send("n8", ChosenPage(0, ((FIRST, batch(BLUE)),), 1)),)


def test_a_fresh_read_on_the_leader_waits_for_what_it_has_proposed() -> None:
    role_group = assemble_proposer(context(), LOG, empty_store())
    lead(role_group)
    role_group.handle("c", Submit((BLUE,), 1, 1))
    proposed = role_group.flush()
    role_group.handle("c", Read(5, KEY_VALUE, encode(Get("k")), linearizable=True))
    (confirm,) = (send.message for send in role_group.flush().send if isinstance(send.message, ConfirmLeader))
    confirmed = [role_group.handle(acceptor, LeaderConfirmed(FIRST, confirm.number)) for acceptor in ("a1", "a2")]
    assert [effects.send for effects in confirmed] == [(), ()]
    assert any(isinstance(send.message, Accept) for send in proposed.send)
    answers = [role_group.handle(acceptor, Accepted(FIRST, 0, 0)) for acceptor in ("a1", "a2")]
    assert [type(send.message) for send in answers[1].send if send.target == "c"] == [Outcome, Answer]


def test_the_log_clock_continues_after_a_restart() -> None:
    store_reader = restarted_store(value=encode_batch(COMPETING_BALLOT, (BLUE,), timestamp=5_000))
    role_group = assemble_proposer(context(), LOG, store_reader)
    ballot = Ballot(2, "p1")
    role_group.handle("p1", StartCampaign(COMPETING_BALLOT))
    for acceptor in ("a1", "a2"):
        role_group.handle(acceptor, Promise(ballot, 1, END_SLOT, ()))
    role_group.handle("p1", Propose((RED,)))
    (accept,) = (send.message for send in role_group.flush().send if isinstance(send.message, Accept))
    assert decode_batch(accept.value).timestamp == 5_000


def test_a_restarted_leader_that_has_learned_all_slots_proposes_immediately() -> None:
    store_reader = empty_store()
    role_group = assemble_proposer(context(), LOG, store_reader)
    for slot in range(2):
        end_cycle(store_reader, role_group, role_group.handle("p1", Chosen(slot, COMPETING_BALLOT, batch())))
    again = assemble_proposer(context(), LOG, store_reader)
    again.handle("p1", Elected(FIRST, 2))
    assert Propose((BLUE,)) in again.handle("c", Submit((BLUE,), 1, 1)).send_local


def test_a_rejection_on_the_json_channel_names_the_decree() -> None:
    role_group = assemble_proposer(context(), DECREE, restarted_store(DECREE))
    (announcement,) = role_group.handle("p1", JsonRequest(RED, eager=True)).announce
    assert b'"decree":"colour"' in announcement.payload


def test_a_restarted_transferee_that_has_learned_all_slots_is_ready() -> None:
    role_group = assemble_proposer(context(), LOG, restarted_store())
    (probe,) = (
        send.message
        for send in role_group.handle("p2", AskReady(COMPETING_BALLOT, 1)).send
        if isinstance(send.message, Probe)
    )
    replies = [
        role_group.handle(acceptor, ProbeReply(probe.number, True, COMPETING_BALLOT, 1)) for acceptor in ("a1", "a2")
    ]
    assert replies[1].send == (Send("p2", Ready(COMPETING_BALLOT, 1)),)


def test_a_leader_asks_the_transferee_to_learn_all_that_it_has_learned() -> None:
    role_group = assemble_proposer(context(), LOG, restarted_store())
    role_group.handle("p1", Elected(COMPETING_BALLOT, 1))
    assert role_group.handle("c", TransferLeadership("p2", 1, 1)).send == (Send("p2", AskReady(COMPETING_BALLOT, 1)),)


def test_a_snapshot_is_saved_as_often_as_the_settings_say() -> None:
    for snapshot_bytes, is_saved in ((1, True), (1_000_000, False)):
        role_group = assemble_learner(context(settings=Settings(snapshot_bytes=snapshot_bytes)), LOG, empty_store())
        assert bool(role_group.handle("p1", Chosen(0, FIRST, batch(BLUE))).save) == is_saved


def test_an_election_responder_reports_the_priority_of_its_node() -> None:
    role_group = assemble_acceptor(context("a1", priority=3), LOG, empty_store("a1"))
    assert role_group.handle("p2", Probe(1)).send == (Send("p2", ProbeReply(1, False, ZERO, 0, 3)),)


def test_a_learned_decree_is_answered_in_the_same_cycle_and_after_it() -> None:
    store_reader = empty_store()
    role_group = assemble_proposer(context(), DECREE, store_reader)
    learned = role_group.handle("p2", Decided(COMPETING_BALLOT, 0, batch(BLUE, ballot=COMPETING_BALLOT)))
    at_once = role_group.handle("c", Submit((RED,), 1, 1))
    end_cycle(store_reader, role_group, learned + at_once)
    later = assemble_proposer(context(), DECREE, store_reader)
    for effects in (at_once, later.handle("c", Submit((RED,), 1, 1))):
        (send,) = effects.send
        assert isinstance(send.message, Outcome)
        assert (send.message.kind, send.message.entries[0].id) == (OutcomeKind.DONE, BLUE.id)


def test_a_decree_learned_in_an_earlier_cycle_is_answered_by_roles_made_later() -> None:
    store_reader = empty_store()
    role_group = assemble_proposer(context(), DECREE, store_reader)
    end_cycle(
        store_reader,
        role_group,
        role_group.handle("p2", Decided(COMPETING_BALLOT, 0, batch(BLUE, ballot=COMPETING_BALLOT))),
    )
    (send,) = role_group.handle("c", Submit((RED,), 1, 1)).send
    assert isinstance(send.message, Outcome)
    assert send.message.kind is OutcomeKind.DONE
    assert [type(role) for role in role_group.roles] == [
        type(role) for role in assemble_proposer(context(), DECREE, empty_store()).roles
    ]


def test_a_machine_without_a_required_method_is_refused_before_its_first_command() -> None:
    nothing: Any = object
    unfinished = replace(context(), machines=(("votes", nothing),))
    with pytest.raises(
        ConfigurationError,
        match="state machine 'votes' needs the methods execute, query, digest, snapshot, restore, waiter: ",
    ):
        assemble_learner(unfinished, LOG, empty_store())


class Hashed(Echoes):
    """A machine whose digest has more than 64 bits."""

    def digest(self) -> int:
        return 1 << 64


def test_a_machine_with_a_digest_that_cannot_be_saved_is_refused_before_its_first_command() -> None:
    with pytest.raises(
        ConfigurationError, match="'votes' has the digest 18446744073709551616, expected a number of 64 bits"
    ):
        assemble_learner(replace(context(), machines=(("votes", Hashed),)), LOG, empty_store())


def test_a_snapshot_that_a_machine_restores_wrongly_is_not_used() -> None:
    store_reader = empty_store()
    before = assemble_learner(replace(context(), machines=(("echo", Echoes),)), LOG, store_reader)
    value = encode_batch(FIRST, (OpenSession("c", 1, 1000), Operations(1, 1, 0, "echo", (b"a",))))
    end_cycle(store_reader, before, before.handle("n", ChosenPage(0, ((FIRST, value),), 1)))
    effects = before.handle("n", Stopping())
    while effects.save:
        for part in effects.save:
            store_reader.snapshot_file.save(part)
        effects = before.handle("n", Expired(SAVE))
    after = assemble_learner(replace(context(), machines=(("echo", Newer),)), LOG, store_reader)
    why = "state machine 'echo' was restored to a different state than it had when its snapshot was saved"
    assert ReplicaStarted(0, why) in after.handle("p1", Begin()).send_local
    (replica,) = (role for role in after.roles if isinstance(role, Replica))
    assert replica.executor.machines["echo"].digest() == 1001


def test_a_new_incarnation_reuses_the_replica_only_with_the_same_store() -> None:
    def replica_of(role_group: RoleGroup) -> Replica:
        (replica,) = (role for role in role_group.roles if isinstance(role, Replica))
        return replica

    store_reader = empty_store()
    left = replica_of(assemble_learner(context(), LOG, store_reader))
    assert replica_of(assemble_proposer(context(), LOG, store_reader, former=left)) is left
    other = MemoryStorage("demo", "p1", "store-2")
    assert replica_of(assemble_learner(context(), LOG, other, former=left)) is not left
