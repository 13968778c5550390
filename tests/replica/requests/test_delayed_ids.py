"""An id that is waiting or cancelled is in use under every leader, and the entry of a delayed value has its key."""

import pytest

from redpaxos.machines.kv.delays import Advance, Cancel, Held, Hold
from redpaxos.protocol.ballot import END_SLOT, ZERO
from redpaxos.protocol.messages.backups import ReadBackup, Section
from redpaxos.protocol.messages.keys import KEY_VALUE, encode
from redpaxos.protocol.messages.local import Deposed, Following, Propose, Refusal, RefusalCause, StartCampaign
from redpaxos.protocol.messages.log import CheckDelays, Delay, DelayMany, DelaysChecked, DelayStatus
from redpaxos.protocol.messages.wire import Accept, Decided, Outcome, OutcomeKind, Prepare, Promise, Submit
from redpaxos.protocol.slots.batch import commands_in, decode_batch, encode_batch
from redpaxos.protocol.slots.rewriting import compacted
from redpaxos.protocol.values import Append, Command, Operations, Upgrade, key_of
from tests.helpers.node_context import COMPETING_BALLOT
from tests.replica.requests.append_leader import published
from tests.replica.requests.delay_leader import NOW, Delaying, DelayLeader

PLAIN = {"id": "mail", "value": {"a": 1, "b": 2}}
MAIL = PLAIN | {"at": NOW + 5000}
CANCELLED = [{"id": "mail", "status": "cancelled"}]
# The due time, and the beginning of the SHA-256 of the id.
KEY = "-d00d8d3f11739d2f3"
DAY = 24 * 60 * 60 * 1000


def leader_with_mail(*, is_cancelled=False, release=16):
    leader = DelayLeader(release=release)
    leader.ask(**MAIL)
    if is_cancelled:
        leader.ask(cancel="mail")
    return leader


def step(body):
    return Operations(0, 1, 0, KEY_VALUE, (encode(body),))


def follower_with(*steps):
    follower = Delaying()
    follower.receive(Following("p2"))
    decide(follower, Upgrade(16), step(Hold("mail", NOW + 5000, Held("", b"1"))), *map(step, steps))
    return follower


def decide(follower, *actions, ballot=COMPETING_BALLOT):
    follower.receive(Decided(COMPETING_BALLOT, follower.replica.next_slot, encode_batch(ballot, actions)), "p2")


@pytest.mark.parametrize("change", [{}, {"value": 2}, {"stream": "s"}, {"value": None, "values": [1, 2]}])
@pytest.mark.parametrize(("is_cancelled", "cause"), [(False, "a delayed value waits"), (True, "cancelled: ")])
def test_an_ordinary_proposal_is_refused_and_its_neighbours_are_not(change, is_cancelled, cause):
    leader = leader_with_mail(is_cancelled=is_cancelled)
    *_, refusal = leader.publish({"id": "a", "value": 1}, PLAIN | change, {"id": "b", "value": 1})
    assert refusal["reason"].startswith(cause)
    leader.tick(5000)
    assert leader.ids() == ["a", "b", "mail"][: 3 - is_cancelled]


@pytest.mark.parametrize("status", ["waiting", "cancelled"])
def test_a_client_learns_the_state_of_the_id(status):
    leader = leader_with_mail(is_cancelled=status == "cancelled")
    (outcome,) = [each for each in leader.receive(Submit((Command("mail", b"1"),), 1, 1), "c") if type(each) is Outcome]
    assert (outcome.kind, outcome.id_status) == (OutcomeKind.REJECTED, status)
    (answer,) = [each for each in leader.receive(Delay(7, "mail", b"2", at=NOW), "c") if type(each) is DelayStatus]
    assert (answer.status, bool(answer.reason)) == (status, True)


@pytest.mark.parametrize(("cause", "is_final"), [(RefusalCause.WAITING_ID, True), (RefusalCause.CANCELLED_ID, False)])
def test_only_a_waiting_id_is_sure_to_refuse_an_attempt_of_an_earlier_term(cause, is_final):
    assert Refusal(Append("mail", (b"1",)), cause, 0).is_final is is_final


def test_the_forms_of_keys_never_change():
    assert (key_of(5, 7, "mail", 0), key_of(5, 7, "mail", 3)) == ("5-7", f"3{KEY}")


def test_a_client_cannot_pose_as_the_release():
    assert leader_with_mail().submit(Append("mail", (b"1",), due=NOW + 5000)).reason.startswith("only the leader")


def test_a_value_in_flight_keeps_its_id():
    leader = DelayLeader()
    leader.hold_votes()
    leader.ask(**MAIL)
    leader.receive(published(PLAIN))
    answer, refusal = leader.vote(until_idle=True)
    assert (answer["status"], refusal["reason"][:21]) == ("waiting", "a delayed value waits")


def test_a_deposed_leaders_command_that_is_chosen_late_does_not_take_the_id():
    follower = follower_with()
    decide(follower, Command("mail", b"2"), ballot=ZERO)
    assert follower.replica.next_revision == 1


@pytest.mark.parametrize(("due", "count"), [(0, 0), (NOW, 0), (NOW + 5000, 1)])
def test_only_the_append_with_its_time_releases_a_value(due, count):
    follower = follower_with(Advance(released=["mail"]))
    decide(follower, Append("mail", (b"1",), due=due))
    assert follower.replica.next_revision == 1 + count


@pytest.mark.parametrize("is_late", [False, True])
def test_a_later_leader_does_not_append_a_refused_proposal_once_the_id_is_free(is_late):
    follower = follower_with(Cancel("mail", NOW))
    proposal = published(PLAIN)
    if not is_late:
        follower.receive(proposal)
    decide(follower, *proposal.commands)
    decide(follower, step(Advance(forgotten=["mail"])))
    if is_late:
        follower.receive(proposal)
    prepare = next(each for each in follower.receive(StartCampaign(COMPETING_BALLOT)) if isinstance(each, Prepare))
    said = [each for name in ("a1", "a2") for each in follower.receive(Promise(prepare.ballot, 3, END_SLOT, ()), name)]
    said += follower.receive(published({"id": "next", "value": 1}))
    proposed = [each.id for one in said if isinstance(one, Accept) for each in commands_in(decode_batch(one.value))]
    assert set(proposed) == {"next"}


@pytest.mark.parametrize(
    ("change", "is_retry"),
    [
        ({}, True),
        ({"value": {"b": 2, "a": 1}, "headers": {"try": "2"}}, True),
        ({"value": 2}, False),
        ({"stream": "s"}, False),
        ({"at": NOW + 5001}, False),
        ({"at": None, "delay_ms": 5000}, False),
    ],
)
def test_under_a_cancelled_id_only_the_same_value_stream_and_time_are_a_retry(change, is_retry):
    leader = leader_with_mail(is_cancelled=True)
    answers = leader.ask(**MAIL | change)
    assert answers == CANCELLED if is_retry else answers[0]["reason"].startswith("cancelled: ")
    leader.tick(DAY)
    assert leader.ids() == []


def test_the_rules_begin_with_release_16_and_cover_earlier_values():
    leader = leader_with_mail(is_cancelled=True, release=15)
    assert leader.ask(**PLAIN | {"delay_ms": 1}) == CANCELLED
    leader.ask(id="early", value=1, at=NOW)
    leader.ask(id="kept", value=1, at=NOW + 1)
    leader.receive(Propose((Upgrade(16),)))
    assert leader.ask(**MAIL) == CANCELLED
    assert leader.ask(**MAIL | {"at": NOW})[0]["reason"].startswith("cancelled: ")
    assert leader.publish({"id": "kept", "value": 1})[0]["reason"].startswith("a delayed value waits")
    leader.tick(1)
    early, kept = leader.publish({"id": "early", "value": 1}, {"id": "kept", "value": 1})
    assert ("key" in early, kept["key"].partition("-")[0]) == (False, str(NOW + 1))


def test_an_append_of_release_15_that_follows_the_upgrade_is_repeated_with_its_key():
    leader = leader_with_mail(release=15)
    leader.hold_votes()
    leader.tick(5000)
    leader.receive(Propose((Upgrade(16),)))
    leader.unanswered, upgrade = leader.unanswered[:1], leader.unanswered[1:]
    leader.vote()
    leader.unanswered = upgrade + leader.unanswered
    leader.vote(until_idle=True)
    assert [text["key"] for channel, text in leader.announced if channel == "chosen"] == [f"{NOW + 5000}{KEY}"]


@pytest.mark.parametrize(("time", "due"), [({"at": NOW - DAY}, NOW - DAY), ({"delay_ms": 5}, NOW + 5)])
@pytest.mark.parametrize("stream", [None, "s"])
def test_the_key_has_the_time_that_was_asked_for(time, due, stream):
    leader = DelayLeader()
    leader.ask(**PLAIN | time, stream=stream)
    leader.tick(DAY)
    (entry,) = leader.ask(**PLAIN | time, stream=stream)
    assert (entry["key"], "headers" in entry) == (f"{due}{KEY}", False)
    tombstones = compacted(leader.store.learned_at_revision("log", 1), leader.store)
    assert [each.due for each in commands_in(decode_batch(tombstones))] == [due]


@pytest.mark.parametrize(
    ("row", "is_accepted"),
    [
        (Delay(0, "new", b"1"), True),
        (Delay(0, "new", b"{"), False),
        (Delay(0, "entry", b"1"), True),
        (Delay(0, "entry", b"2"), False),
        (Delay(0, "mail", b'{"a":1,"b":2}'), True),
        (Delay(0, "mail", b"2"), False),
    ],
)
def test_a_check_counts_the_rows_before_the_first_refusal_and_stores_nothing(row, is_accepted):
    leader = leader_with_mail()
    leader.publish({"id": "entry", "value": 1})
    rows = (Delay(0, "first", b"1"), row, Delay(0, "last", b"1"))
    assert leader.receive(CheckDelays(7, rows), "c") == [DelaysChecked(7, 3 if is_accepted else 1, NOW)]
    assert leader.delays.totals.count == 1


@pytest.mark.parametrize(("release", "dues"), [(15, []), (16, [NOW + 5000])])
def test_a_program_that_would_drop_the_keys_gets_no_backup(release, dues):
    leader = leader_with_mail()
    leader.tick(5000)
    (page,) = leader.receive(ReadBackup(7, 1, Section.LOG, 1, release=release), "c")
    assert ([entry.due for entry in page.entries], "Upgrade the program" in page.problem) == (dues, not dues)


def test_many_rows_share_a_slot_and_only_a_leader_answers():
    leader = DelayLeader()
    rows = DelayMany(99, tuple(Delay(number, f"row-{number}", b"1", milliseconds=1) for number in range(100)))
    slot = leader.replica.next_slot
    assert [each.number for each in leader.receive(rows, "c") if type(each) is DelayStatus] == list(range(100))
    assert leader.replica.next_slot == slot + 1
    leader.receive(Deposed(COMPETING_BALLOT))
    assert leader.receive(rows, "c") == leader.receive(CheckDelays(7), "c") == []
