"""While a backup is being restored, no client sees or changes partial data."""

import json

import pytest

from redpaxos.machines.kv.store import KeyValue
from redpaxos.protocol.ballot import END_SLOT
from redpaxos.protocol.effects import NOTHING, Announcement
from redpaxos.protocol.groups import LOG, decree_group, members_group
from redpaxos.protocol.messages.backups import LoadLog
from redpaxos.protocol.messages.keys import KEY_VALUE, NO_KEYS, Changes, Get, Put, Restore, decode_result, encode
from redpaxos.protocol.messages.local import (
    Begin,
    Following,
    JsonCommands,
    JsonRead,
    JsonRequest,
    Propose,
    StartCampaign,
)
from redpaxos.protocol.messages.log import (
    ListStreams,
    LookUpId,
    ReadSelection,
    ReadSlots,
    RenewPolls,
    Selection,
    TrimLog,
)
from redpaxos.protocol.messages.reads import RESTORE_NOTICE, RESTORING, Answer, Read, ReadIndexReply
from redpaxos.protocol.messages.wire import (
    Accept,
    Accepted,
    AskChosen,
    Call,
    CallDeclined,
    Decided,
    Heartbeat,
    Outcome,
    OutcomeKind,
    Promise,
    Query,
    ReadLog,
    ResultKind,
    Submit,
    SubmitAppend,
)
from redpaxos.protocol.releases import RESTORE_GATE_RELEASE
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.slots.reading import entries_from
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.store.records import Truncated
from redpaxos.protocol.values import Append, Batch, Command, OpenSession, Operations, Upgrade
from redpaxos.replica.assembly import assemble_learner, assemble_proposer
from redpaxos.replica.execution.executor import Executor
from redpaxos.replica.execution.replica import Replica
from redpaxos.replica.fast_path import LeaderFastPath
from redpaxos.replica.requests.commands import CommandHandler
from redpaxos.replica.requests.restore_gate import RestoreGate
from tests.helpers.node_context import FIRST, context, empty_store, end_cycle

DECREE = decree_group("colour")
PAYMENT = Command("payment", b"1")
PAGE = (Append("", (b"1",), if_last_revision=0, time=5), Append("", (b"2",), time=5))


def operation(number, command, machine=KEY_VALUE):
    return Operations(1, number, 1, machine, (encode(command),))


FIRST_STEP = operation(1, Restore("x", 0))
LAST_STEP = operation(2, Restore("x", 1, is_last=True))


class Node:
    """The log's roles on a store, with a session for the client "restore"."""

    def __init__(self, assemble=assemble_proposer, release=RELEASE):
        self.store, self.context, self.assemble = empty_store(), context("p3"), assemble
        self.context.cluster_id.known = "0123456789abcdef"
        self.restart()
        self.learn(Upgrade(release), OpenSession("restore", 1, 60_000))

    def restart(self):
        self.roles = self.assemble(self.context, LOG, self.store)
        self.replica, self.gate = self.roles.role(Replica), self.roles.role(RestoreGate)
        self.receive(Begin())

    def receive(self, message, source="c"):
        return end_cycle(self.store, self.roles, self.roles.handle(source, message))

    def learn(self, *actions):
        return self.receive(Decided(FIRST, self.replica.next_slot, encode_batch(FIRST, actions)), FIRST.node)

    def lead(self):
        (prepare,) = sent(self.receive(StartCampaign(FIRST)))
        for acceptor in ("a1", "a2"):
            self.receive(Promise(prepare.ballot, prepare.first_slot, END_SLOT, ()), acceptor)

    def choose(self, proposed):
        (accept,) = {message for message in sent(proposed) if isinstance(message, Accept)}
        vote = Accepted(accept.ballot, accept.slot, accept.slot)
        return self.receive(vote, "a1") + self.receive(vote, "a2")

    def values(self):
        return [entry.value for entry in entries_from(LOG, 1, 1 << 20, self.store)]


def sent(effects, target=None):
    return [send.message for send in effects.send if target in (None, send.target)]


def reasons(effects):
    return {json.loads(each.payload)["reason"] for each in effects.announce}


@pytest.fixture
def node():
    node = Node()
    node.learn(FIRST_STEP)
    return node


@pytest.mark.parametrize(
    ("group", "message"),
    [
        (LOG, Submit((PAYMENT,), 7, 1)),
        (LOG, SubmitAppend(Append("payment", (b"1",)), 7, 1)),
        (DECREE, Submit((PAYMENT,), 7, 1)),
        (DECREE, Query("payment", 7, 1)),
    ],
)
def test_a_client_is_asked_to_retry_its_proposal(node, group, message):
    retry = Outcome("payment", OutcomeKind.REDIRECT, (), RESTORING, "", (7,))
    assert sent(node.gate.decline(group, "c", message)) == [RESTORE_NOTICE, retry]
    assert (node.gate.decline(group, "restore", message) is None) == (group == DECREE)


def test_a_request_for_another_incarnation_is_not_reported_as_declined(node):
    assert node.gate.decline(LOG, "c", Submit((PAYMENT,), 7, 2)) is NOTHING


@pytest.mark.parametrize(
    "message",
    [
        ReadLog(7, 1),
        ReadSlots(7, 0),
        ReadSelection(7, Selection(1)),
        LookUpId(7, "a"),
        ListStreams(7, ""),
        TrimLog(7, 1, False),
    ],
)
def test_reads_and_trims_wait_across_a_restart_until_the_last_step(node, message):
    node.restart()
    assert node.gate.is_active
    assert sent(node.gate.decline(LOG, "c", message)) == [RESTORE_NOTICE]
    node.learn(LAST_STEP)
    assert (node.gate.decline(LOG, "c", message), node.gate.is_active) == (None, False)


def test_the_log_stays_hidden_until_the_store_has_the_last_step(node):
    effects = node.roles.handle(FIRST.node, Decided(FIRST, 2, encode_batch(FIRST, (LAST_STEP,))))
    assert node.gate.decline(LOG, "c", ReadLog(7, 1)) is NOTHING
    end_cycle(node.store, node.roles, effects)
    assert node.gate.decline(LOG, "c", ReadLog(7, 1)) is None


def test_another_client_can_resume_the_restore_and_change_members_but_not_write(node):
    put = Call((operation(2, Put("a", b"")),), 7, 1)
    assert sent(node.gate.decline(LOG, "c", put)) == [RESTORE_NOTICE, CallDeclined(7, RESTORING, "")]
    assert node.gate.decline(LOG, "c", Call((OpenSession("c", 1, 1), FIRST_STEP), 7, 1)) is None
    assert node.gate.decline(LOG, "c", ReadSlots(7, END_SLOT)) is None
    assert node.gate.decline(members_group(1), "c", Submit((PAYMENT,), 7, 1)) is None


@pytest.mark.parametrize(
    ("group", "message"),
    [
        (LOG, JsonCommands((PAYMENT,), ("me",))),
        (DECREE, JsonRequest(PAYMENT, eager=True)),
        (DECREE, JsonRequest(None, eager=True, id="question")),
    ],
)
def test_the_leader_asks_a_publisher_to_retry(node, group, message):
    assert reasons(node.gate.decline(group, "p1", message)) == {f"unknown: {RESTORING}"}
    node.gate.handle("p1", Following("p2"))
    assert node.gate.decline(group, "p1", message) is NOTHING


def test_published_reads_are_rejected_even_if_they_were_waiting():
    node, read = Node(), JsonRead(Selection(1), reply="me")
    node.lead()
    step = node.receive(Propose((FIRST_STEP,)))
    node.receive(read)
    assert reasons(node.choose(step)) == reasons(node.gate.decline(LOG, "p1", read)) == {f"unknown: {RESTORING}"}


def test_restored_entries_are_not_announced(node):
    both = Announcement("chosen", b"1"), Announcement("rejected", b"2")
    assert node.gate.visible(both) == both[1:]
    node.learn(LAST_STEP)
    assert node.gate.visible(both) == both


def test_queries_and_watches_wait_but_a_health_check_does_not(node):
    delayed = Answer(7, known=False, body=b"", delay=RESTORING)
    assert sent(node.receive(Read(7, KEY_VALUE, encode(Get("a")), False)), "c") == [delayed]
    assert sent(node.receive(Read(7, KEY_VALUE, encode(Changes("", 1)), False, waits=True)), "c") == [delayed]
    assert sent(node.receive(Read(7, KEY_VALUE, NO_KEYS, False)), "c")[0].known


def test_a_reader_that_was_waiting_gets_no_restored_entry():
    node = Node()
    node.receive(Heartbeat(FIRST, 0), FIRST.node)  # A starting node would send no entry anyway.
    node.receive(ReadLog(7, 1, waits=True))
    node.learn(FIRST_STEP)
    assert sent(node.learn(*PAGE), "c") == []


def test_a_command_in_flight_adds_no_entry_and_can_be_retried_after_the_restore():
    node = Node()
    node.lead()
    step = node.receive(Propose((FIRST_STEP,)))
    payment = node.receive(Submit((PAYMENT,), 7, 1))
    assert [outcome.kind for outcome in sent(node.choose(step), "c")] == [OutcomeKind.UNKNOWN]
    node.choose(payment)
    assert node.values() == []
    node.choose(node.receive(Propose((LAST_STEP,))))
    node.choose(node.receive(Submit((PAYMENT,), 8, 1)))
    assert node.values() == [b"1"]


def test_a_follower_drops_the_proposals_that_it_kept():
    node = Node()
    node.receive(JsonCommands((PAYMENT,), ("",)))
    assert reasons(node.learn(FIRST_STEP)) == {f"unknown: {RESTORING}"}
    assert node.roles.role(CommandHandler).backlog_count == 0


def test_a_page_that_two_leaders_have_proposed_is_appended_once(node):
    node.lead()
    proposed = node.receive(LoadLog(7, 1, (Command("", b"1"), Command("", b"2"))))
    (accept,) = {message for message in sent(proposed) if isinstance(message, Accept)}
    node.restart()
    for slot in (2, 3):
        node.receive(Decided(FIRST, slot, accept.value), FIRST.node)
    assert (node.replica.next_slot, node.values()) == (4, [b"1", b"2"])


def load(first_revision):
    return LoadLog(7, first_revision, (Append("", (b"%d" % first_revision, b"%d" % (first_revision + 1)), True),))


def test_a_page_follows_those_in_flight_but_never_shares_a_slot(node):
    node.lead()
    first = node.receive(load(1))
    queued = node.roles.handle("c", load(3)) + node.roles.handle("c", load(5))
    second = end_cycle(node.store, node.roles, queued)
    answers = sent(first + second + node.receive(load(1)) + node.receive(load(7)), "c")
    assert [(each.position, each.loading_end) for each in answers] == [(1, 3), *[(1, 5)] * 4]
    node.choose(first)
    node.choose(second)
    assert node.values() == [b"1", b"2", b"3", b"4"]


def test_a_page_behind_a_lost_one_is_skipped(node):
    node.lead()
    node.receive(load(1))
    (accept,) = {message for message in sent(node.receive(load(3))) if isinstance(message, Accept)}
    node.restart()
    node.receive(Decided(FIRST, 2, accept.value), FIRST.node)
    assert (node.replica.next_slot, node.values()) == (3, [])


def test_a_linearizable_page_waits_for_the_read_index_and_respects_a_restore():
    node = Node(assemble_learner)
    node.receive(Following("p1"))

    def read_after(*actions):
        asked = node.receive(ReadSelection(7, Selection(1, stream="a"), is_linearizable=True))
        reply = ReadIndexReply(sent(asked, "p1")[-1].number, node.replica.next_slot + 1)
        assert not sent(asked + node.receive(reply, "p1"), "c")
        return sent(node.learn(*actions), "c")

    assert [page.is_linearizable for page in read_after()] == [True]
    assert read_after(FIRST_STEP) == [Answer(7, known=False, body=b"", delay=RESTORING)]
    assert sent(node.gate.decline(LOG, "c", RenewPolls(7, ()))) == [RESTORE_NOTICE]


def test_a_restore_does_not_begin_behind_an_entry():
    node = Node()
    node.learn(PAYMENT)
    ((_, result),) = node.replica.executor.execute(2, Batch(FIRST, (FIRST_STEP,)))
    assert not node.replica.executor.restore_state.is_unfinished
    assert "other data (log entries)" in decode_result(result.bodies[0]).reason


def test_a_log_of_an_earlier_release_is_executed_as_it_was():
    node = Node(release=RESTORE_GATE_RELEASE - 1)
    for action in (PAYMENT, FIRST_STEP, Command("", b"2")):
        node.learn(action)
    assert (node.gate.is_active, node.values()) == (True, [b"1", b"2"])


def test_an_operation_in_flight_leaves_a_users_machine_unchanged():
    executor = Executor({KEY_VALUE: KeyValue(), "mine": KeyValue()})
    executor.execute(0, Batch(FIRST, (OpenSession("restore", 1, 60_000), Upgrade(4), FIRST_STEP)))
    put = operation(2, Put("a", b""), "mine")
    ((_, result),) = executor.execute(1, Batch(FIRST, (Upgrade(RELEASE), put)))
    assert (result.kind, executor.machines["mine"].revision) == (ResultKind.REFUSED, 0)


def test_a_snapshot_keeps_the_restore_and_its_client(node):
    node.learn(operation(2, Restore("x", 1)))
    executor = Executor({KEY_VALUE: KeyValue()})
    executor.restore(node.replica.executor.snapshot(2))
    assert (executor.restore_state.is_unfinished, executor.restore_state.clients) == (True, ("restore",))


def test_a_replica_without_state_skips_the_same_commands_and_hides_restored_entries(node):
    behind = Node(assemble_learner)
    behind.store.write((Truncated(LOG, 2),), sync=False)
    behind.restart()
    assert behind.replica.is_without_state
    behind.learn(PAYMENT)
    assert behind.values() == []
    assert [behind.gate.decline(LOG, "c", ReadLog(7, 1, waits)) for waits in (False, True)] == [None, NOTHING]

    def catch_up():
        (page,) = sent(node.receive(AskChosen(behind.replica.next_slot, wants_numberings=True)))
        behind.receive(page, "p2")

    node.learn(PAYMENT)
    node.learn(*PAGE)
    catch_up()
    assert (behind.replica.next_revision, behind.values()) == (3, [b"1", b"2"])
    assert behind.gate.decline(LOG, "c", ReadLog(7, 1)) is NOTHING
    node.learn(LAST_STEP)
    node.learn(PAYMENT)
    catch_up()
    assert behind.gate.decline(LOG, "c", ReadLog(7, 1)) is None


def test_the_fast_path_leaves_requests_to_the_gate():
    node = Node()
    node.lead()
    node.choose(node.receive(Propose((OpenSession("c", 1, 60_000),))))
    fast_path = LeaderFastPath(node.context, node.roles)
    assert fast_path.fits("c", Submit((PAYMENT,), 7, 1))
    node.choose(node.receive(Propose((FIRST_STEP,))))
    assert not fast_path.fits("c", Submit((PAYMENT,), 7, 1))
