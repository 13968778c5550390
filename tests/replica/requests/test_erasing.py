"""No role sends an erased value, even on a node that lacks the erasure."""

import json

import pytest
from msgspec import structs
from msgspec.structs import replace

from redpaxos.protocol.errors import MalformedError
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.backups import ExecuteVotes, ReadBackup, SavedVote, Section
from redpaxos.protocol.messages.local import HEARTBEAT, Deposed, Elected, Erased, Expired, Propose
from redpaxos.protocol.messages.log import (
    EntriesErased,
    EraseEntries,
    LogStart,
    ReadSelection,
    ReadSlots,
    SelectedPage,
    Selection,
    SlotsPage,
)
from redpaxos.protocol.messages.reads import ConfirmLeader, LeaderConfirmed
from redpaxos.protocol.messages.wire import (
    AskChosen,
    Decided,
    Heartbeat,
    LogPage,
    Outcome,
    OutcomeKind,
    ReadLog,
    SubmitAppend,
)
from redpaxos.protocol.published.parsing import parse_request
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.store.records import Horizon
from redpaxos.protocol.values import ERASED, ERASED_IN_OUTCOME, Append, Erase, Part, Trim, Upgrade
from redpaxos.replica.assembly import assemble_learner
from redpaxos.replica.execution.erasure_barrier import ErasureBarrier
from redpaxos.replica.requests.commands import SWEEP, CommandHandler
from redpaxos.replica.requests.erasing import EraseHandler
from redpaxos.replica.requests.json_reads import NEXT_READ
from redpaxos.replica.requests.kept_proposals import SWEEPS_PER_TIMEOUT
from redpaxos.replica.requests.log_pages import CONTINUE
from tests.helpers.node_context import COMPETING_BALLOT, FIRST, context
from tests.replica.requests.append_leader import Announcing, Leader, published
from tests.replica.requests.retention_node import Node

BATCH = Append("batch", (b'"kept"', b'"secret"', b'"last"'), parts=(Part("ann", 3),))
RETRY = {"id": "batch", "stream": "ann", "values": ["kept", "secret", "last"]}
POLLS = [
    ReadLog(7, 1, waits=True),
    ReadSelection(7, Selection(1, stream="ann"), waits=True),
    ReadSelection(7, Selection(1, prefix="a"), waits=True),
]
READS = [*POLLS, ReadLog(7, 1), ReadSlots(7, 0)]
BACKUP = ReadBackup(7, 1, Section.LOG, 1, release=RELEASE)


def upgraded():
    node = Leader()
    node.receive(Propose((Upgrade(RELEASE),)))
    return node


@pytest.fixture
def leader():
    """Return a leader whose slot 2 has the batch, and whose slot 3 erases its second value."""
    node = upgraded()
    node.submit(BATCH)
    assert EntriesErased(7) in node.receive(EraseEntries(7, (2,)), "c")
    return node


def other_proposer():
    node = Announcing()
    node.context = context("p2")
    node.restart(awaits_heartbeat=True)
    return node


def heartbeat_of(leader):
    return next(each for each in leader.receive(Expired(HEARTBEAT)) if isinstance(each, Heartbeat))


def learn(node, leader, *slots):
    values = [each.value for each in leader.store.learned(LOG, 0, 1 << 20)]
    return [sent for slot in slots for sent in node.receive(Decided(FIRST, slot, values[slot]))]


def is_hidden(messages):
    text = repr(messages)
    return [text.count(word) for word in ("kept", "secret", "<erased>")] == [1, 0, 1]


def json_page(leader, **request):
    leader.context.cluster_id.known = "0123456789abcdef"
    leader.receive(Expired(NEXT_READ))
    sent = leader.receive(parse_request(json.dumps(request | {"reply": "me"}).encode()))
    (question,) = {each for each in sent if isinstance(each, ConfirmLeader)}
    for acceptor in ("a1", "a2"):
        leader.receive(LeaderConfirmed(FIRST, question.number), acceptor)
    return leader.announced[-1][1]


@pytest.mark.parametrize("read", [*READS, BACKUP])
def test_every_page_hides_only_the_erased_value_even_after_a_restart(leader, read):
    assert is_hidden(leader.receive(read, "c"))
    heartbeat = heartbeat_of(leader)
    leader.restart()
    leader.receive(heartbeat, "p2")
    assert is_hidden(leader.receive(read, "c"))


@pytest.mark.parametrize("revisions", [(1, 4), (0,)])
def test_only_executed_revisions_are_erased(leader, revisions):
    assert leader.receive(EraseEntries(8, revisions), "c") == []


def test_a_leader_proposes_a_bounded_number_of_requests_once_in_each_term(leader):
    handler = leader.roles.role(EraseHandler)

    def proposed_count():
        return sum(len(handler.handle("c", EraseEntries(number // 2, (1,))).send_local) for number in range(200))

    assert (proposed_count(), proposed_count()) == (64, 0)
    assert not handler.handle("p1", Erased((3,))).send
    handler.handle("p1", Deposed(COMPETING_BALLOT))
    assert proposed_count() == 0
    handler.handle("p1", Elected(FIRST, 0))
    assert proposed_count() == len(handler.handle("p1", Erased((1,))).send) == 64


def test_an_erased_id_stays_used(leader):
    assert [entry.value for entry in leader.submit(BATCH).entries] == [b'"kept"', ERASED_IN_OUTCOME, b'"last"']
    assert "erased" in leader.publish(RETRY)[0]["reason"]
    assert [channel for channel, _ in leader.announced] == ["rejected", "reply:me"]
    assert leader.publish({"id": "next", "value": 1})[0]["revision"] == 4


def test_an_imported_erased_entry_is_not_announced():
    leader = upgraded()
    leader.submit(Append("imported", (ERASED, b"2")))
    assert [text["revision"] for _, text in leader.announced] == [2]


@pytest.mark.parametrize("text", [b'{"erase": [1]}', b'{"value": <erased>}', b'{"value": 1, "with_erased": true}'])
def test_a_publisher_cannot_erase(text):
    with pytest.raises(MalformedError):
        parse_request(text)


@pytest.mark.parametrize(
    "first",
    [
        {"read": 1},
        {"read": 1, "prefix": "a"},
        {"read": 1, "stream": "ann"},
        {"read": 3, "stream": "ann", "backwards": True},
    ],
)
def test_a_json_page_ends_before_an_erased_entry_unless_the_reader_expects_it(leader, first):
    page = json_page(leader, **first)
    assert (len(page["entries"]), page.get("next_revision") or page["next_version"]) == (1, 2)
    assert json_page(leader, **first | {"read": 2})["reason"].startswith("revision 2 is erased")
    entries = json_page(leader, **first, with_erased=True)["entries"]
    assert [("value" in each, each.get("erased")) for each in entries] == [(True, None), (False, True), (True, None)]


@pytest.mark.parametrize("read", READS)
def test_a_lagging_replica_answers_once_it_has_the_erasure(leader, read):
    late = Node()
    learn(late, leader, 0, 1, 2)
    late.receive(heartbeat_of(leader))
    late.receive(Heartbeat(FIRST, 0))
    assert "Page" not in repr([late.receive(each, "c") for each in (read, read, Expired(CONTINUE))])
    learn(late, leader, 3)
    assert is_hidden(late.receive(Expired(CONTINUE)))


@pytest.mark.parametrize("poll", POLLS)
@pytest.mark.parametrize("knows_of_erasure", [True, False])
def test_a_poll_does_not_get_the_value_while_its_replica_catches_up(leader, poll, knows_of_erasure):
    late = Node()
    late.receive(heartbeat_of(leader) if knows_of_erasure else Heartbeat(FIRST, 0))
    assert "Page" not in repr(late.receive(poll, "c"))
    sent = learn(late, leader, 0, 1, 2, 3) if knows_of_erasure else late.receive(leader.receive(AskChosen(0), "a1")[0])
    assert is_hidden(sent + late.receive(Expired(CONTINUE)))


def test_a_lagging_replica_withholds_outcomes_and_announcements(leader):
    late = upgraded()
    late.roles.role(ErasureBarrier).handle("p2", heartbeat_of(leader))
    late.publish(RETRY)
    assert [text["reason"][:8] for _, text in late.announced] == ["unknown:"] * 2
    outcome = late.submit(BATCH)
    assert (outcome.kind, outcome.entries) == (OutcomeKind.UNKNOWN, ())


def test_a_node_that_learns_an_entry_with_its_erasure_refuses_the_waiting_retry(leader):
    late = other_proposer()
    late.receive(published(RETRY))
    late.learn_from(leader)
    assert ["erased" in text["reason"] for _, text in late.announced] == [True, True]


def test_a_replica_without_state_stops_serving_at_an_erasure_and_drops_the_reads(leader):
    late = Node(lambda own, *where: assemble_learner(replace(own, missing_machines=("bank",)), *where))
    late.receive(Heartbeat(FIRST, 0))
    (page,) = leader.receive(AskChosen(0, wants_numberings=True), "a1")
    late.receive(structs.replace(page, values=page.values[:3], numberings=page.numberings[:3], end=3))
    assert "kept" in repr(late.receive(ReadLog(7, 1), "c"))
    late.receive(page)
    assert late.receive(ReadLog(7, 1), "c") == []
    pauses = [late.roles.handle("a1", Expired(CONTINUE)) for _ in range(249)]
    assert not any(each.send for each in pauses)
    assert [bool(each.timers) for each in pauses[-2:]] == [True, False]


@pytest.mark.parametrize("has_leader", [True, False])
def test_a_starting_node_delays_reads_until_a_heartbeat_or_for_two_seconds(leader, has_leader):
    leader.restart(awaits_heartbeat=True)
    assert "Page" not in repr([leader.receive(each, "c") for each in (POLLS[0], BACKUP)])
    leader.receive(Heartbeat(COMPETING_BALLOT, 0, is_recovering=True), "p2")
    leader.context.time.milliseconds += 1999
    assert leader.receive(Expired(CONTINUE)) == []
    if has_leader:
        leader.receive(Heartbeat(COMPETING_BALLOT, 4, erased_end=4), "p2")
    else:
        leader.context.time.milliseconds += 1
    assert is_hidden(leader.receive(Expired(CONTINUE)))


@pytest.mark.parametrize(
    ("read", "pages"),
    [
        (ReadLog(7, 1), [LogPage(7, (), 4)]),
        (ReadSlots(7, 0), [SlotsPage(7, (), 3)]),
        (ReadSelection(7, Selection(2, prefix="a")), [SelectedPage(7, (), 0, 4, 2)]),
        (ReadSelection(7, Selection(2, stream="ann")), [SelectedPage(7, (), 0, 4, 2, 0, 3)]),
        (ReadSelection(7, Selection(4, stream="ann")), [SelectedPage(7, (), 0, 4, 0, 0, 3)]),
        (ReadSelection(7, Selection(0, stream="ann", is_backwards=True)), [SelectedPage(7, (), 0, 4, 3, 0, 3)]),
        (ReadSelection(7, Selection(9, stream="ann", is_backwards=True)), [SelectedPage(7, (), 0, 4, 3, 0, 3)]),
        (ReadSelection(7, Selection(0, limit=1)), []),
        *((poll, []) for poll in POLLS),
    ],
)
def test_a_starting_node_sends_one_interim_page_after_a_pause(leader, read, pages):
    late = other_proposer()
    learn(late, leader, 0, 1, 2)
    assert [late.receive(each, "c") for each in (read, Expired(CONTINUE), Expired(CONTINUE))] == [[], pages, []]


@pytest.mark.parametrize(("selection", "count"), [(Selection(5, prefix="a"), 1), (Selection(1, stream="ann"), 0)])
def test_only_the_interim_page_of_a_stream_waits_until_the_node_has_reached_its_horizon(leader, selection, count):
    late = other_proposer()
    learn(late, leader, 0, 1, 2)
    late.store.write([Horizon(LOG, 9, 5, 1)], sync=True)
    assert late.receive(ReadSelection(7, selection), "c") == []
    assert len(late.receive(Expired(CONTINUE))) == count


def test_a_starting_node_says_where_its_trimmed_log_starts(leader):
    leader.receive(Propose((Trim(3, 1),)))
    leader.restart(awaits_heartbeat=True)
    assert [leader.receive(each, "c") for each in (ReadLog(7, 1), Expired(CONTINUE))] == [[], [LogStart(7, 3, 4)]]


def test_a_starting_node_repeats_no_entry(leader):
    late = other_proposer()
    learn(late, leader, 0, 1, 2)
    late.receive(published(RETRY))
    outcomes = [each for each in late.receive(SubmitAppend(BATCH, 1, 1), "c") if isinstance(each, Outcome)]
    assert [each.kind for each in outcomes] == [OutcomeKind.UNKNOWN]
    assert {text["reason"].partition(":")[0] for _, text in late.announced} == {"unknown"}


@pytest.mark.parametrize("leader_name", ["", "p2"])
def test_a_starting_node_sends_no_value_to_the_retries_whose_slot_it_executes(leader, leader_name):
    late = other_proposer()
    late.roles.role(CommandHandler).leader = leader_name
    learn(late, leader, 0, 1)
    late.receive(replace(published(RETRY, RETRY), replies=("first", "second")))
    learn(late, leader, 2)
    assert {channel for channel, _ in late.announced} == {"rejected", "reply:first", "reply:second"}
    assert {text["reason"].partition(":")[0] for _, text in late.announced} == {"unknown"}


def test_a_retry_that_expires_at_a_starting_leader_gets_no_value(leader):
    late = other_proposer()
    late.roles.role(CommandHandler).leader = "p2"
    learn(late, leader, 0, 1, 2)
    late.receive(published(RETRY))
    for _ in range(SWEEPS_PER_TIMEOUT):
        late.receive(Expired(SWEEP))
    assert {text["reason"].partition(":")[0] for _, text in late.announced} == {"unknown"}


def test_a_new_leader_passes_on_the_erasure_that_it_has_yet_to_execute(leader):
    late = Node()
    late.receive(heartbeat_of(leader))
    barrier = late.roles.role(ErasureBarrier)
    barrier.handle("a1", Elected(FIRST, 4))
    assert barrier.complete(Heartbeat(FIRST, 0)) == Heartbeat(
        FIRST, 0, erased_end=4, is_recovering=True, first_revision=1
    )
    late.learn_from(leader)
    assert barrier.complete(Heartbeat(FIRST, 4)) == Heartbeat(FIRST, 4, erased_end=4, first_revision=1)


def test_a_backup_of_a_lagging_replica_needs_the_erasure_or_a_vote_for_it(leader):
    late = Node()
    learn(late, leader, 0, 1, 2)
    late.receive(heartbeat_of(leader))
    assert late.receive(BACKUP, "c") == []
    late.context.time.milliseconds += 2000
    assert "lacks an erasure" in late.receive(BACKUP, "c")[0].problem
    late.receive(ExecuteVotes(7, 1, (SavedVote(3, FIRST, encode_batch(FIRST, (Erase((2,)),))),)), "c")
    (page,) = late.receive(ReadBackup(7, 1, Section.MOMENT, 0, True, RELEASE), "c")
    assert (page.moment.erased_count, page.moment.last_erased_revision) == (1, 2)
    assert is_hidden(late.receive(ReadBackup(7, 1, Section.LOG, 1, True, RELEASE), "c"))


@pytest.mark.parametrize("read", [*READS, ReadLog(7, 100), ReadSlots(7, 100)])
def test_a_page_names_the_last_erasure_of_its_node(leader, read):
    late = Node()
    late.receive(Heartbeat(FIRST, 0))
    learn(late, leader, 0, 1, 2)
    sent = [*late.receive(read, "c"), *leader.receive(read, "c")]
    assert [each.erased_end for each in sent if type(each).__name__.endswith("Page")] == [0, 4]


def test_a_proposal_that_is_too_long_is_no_retry_of_an_erased_entry(leader):
    leader.context.leader_limits[1] = 10**9  # The entry itself exceeds this limit.
    assert not leader.roles.role(CommandHandler).may_be_long_retry("batch")
