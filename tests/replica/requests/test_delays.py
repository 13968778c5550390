"""A delayed value is appended once when it is due, and every request about it gets a true answer."""

import re
from unittest.mock import patch

import pytest

from redpaxos.machines.kv.delays import Advance, Held, Hold, Status
from redpaxos.machines.kv.hidden import DELAY_PREFIX
from redpaxos.protocol.ballot import ZERO
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.keys import KEY_VALUE, Put, Restore, encode
from redpaxos.protocol.messages.local import DelayDropped, Deposed, Elected, Expired, Following, Propose
from redpaxos.protocol.messages.log import (
    END_DUE,
    Delay,
    DelayStatus,
    EraseEntries,
    IdPosition,
    LookUpId,
    ReadSlots,
    WaitingId,
)
from redpaxos.protocol.messages.wire import Call, Decided, Heartbeat, ResultKind, Results
from redpaxos.protocol.slots.batch import commands_in, decode_batch, encode_batch
from redpaxos.protocol.store.damage import Damage, DamagedValueError
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.values import Command, OpenSession, Operations, Trim, Upgrade, value_digest
from redpaxos.replica.requests.delays import SWEEP
from tests.helpers.node_context import COMPETING_BALLOT, FIRST
from tests.replica.requests.append_leader import published
from tests.replica.requests.delay_leader import NOW, Delaying, DelayLeader, parsed

MAIL = {"id": "mail", "value": {"a": 1, "b": 2}, "stream": "mails", "delay_ms": 5000}
WAITING = {"id": "mail", "status": "waiting", "due": NOW + 5000}
DAY = 24 * 60 * 60 * 1000


@pytest.fixture
def leader():
    node = DelayLeader()
    assert node.ask(**MAIL) == [WAITING]
    return node


@pytest.fixture
def former():
    """A leader of release 15, under which an ordinary proposal may take a waiting id."""
    node = DelayLeader(release=15)
    assert node.ask(**MAIL) == [WAITING]
    return node


def released(leader):
    """Run only the first round."""
    leader.hold_votes()
    leader.tick(5000)
    leader.vote()
    assert leader.delays.ticket("mail").status is Status.RELEASED
    return leader


def step(number, body, ballot=COMPETING_BALLOT):
    return encode_batch(ballot, (Upgrade(RELEASE), Operations(0, number, 0, KEY_VALUE, (encode(body),))))


def statuses(said):
    return [each for each in said if isinstance(each, DelayStatus)]


def test_a_value_is_appended_at_its_time_and_leaves_no_key(leader):
    leader.tick(4999)
    assert leader.ids() == []
    leader.tick(1)
    ((channel, entry),) = leader.announced
    assert channel == "chosen"
    assert entry.items() >= {"id": "mail", "value": MAIL["value"], "stream": "mails", "time": NOW + 5000}.items()
    assert list(leader.replica.executor.key_value.keys_between("", "z")) == []
    assert leader.handler.report() == {}


def test_values_follow_their_due_times_and_then_their_arrival():
    leader = DelayLeader()
    for number in range(600):
        leader.ask(id=str(number), value=number, at=NOW + 2 - number % 2)
    leader.tick(2)
    assert leader.ids() == [str(number) for number in (*range(1, 600, 2), *range(0, 600, 2))]


def test_a_round_is_bounded_and_each_append_needs_its_predecessor():
    leader = DelayLeader()
    for name in "abcd":
        leader.ask(id=name, value="x" * 200_000, delay_ms=1)
    leader.hold_votes()
    leader.tick(1)
    leader.vote()
    appends = [each for accept in leader.unanswered for each in commands_in(decode_batch(accept.value))]
    assert [(each.id, each.after) for each in appends] == [("a", ""), ("b", "a"), ("c", "b")]


def test_each_round_appends_values_while_it_releases_the_next():
    leader = DelayLeader()
    for number in range(30):
        leader.ask(id=str(number), value="x" * 200_000, delay_ms=1)
    leader.hold_votes()
    leader.tick(1)
    for _ in range(11):
        leader.vote()
    assert leader.replica.next_revision == 31


def test_a_past_time_means_now():
    leader = DelayLeader()
    assert leader.ask(id="old", value=1, at=NOW - DAY) == [{"id": "old", "status": "waiting", "due": NOW}]
    assert leader.ids() == ["old"]


def test_a_retry_keeps_the_first_time_and_later_gets_the_entry(leader):
    retry = MAIL | {"value": {"b": 2, "a": 1}, "delay_ms": 0, "headers": {"try": "2"}}
    assert leader.ask(**retry) == [WAITING]
    leader.tick(5000)
    (entry,) = leader.ask(**retry)
    assert (entry["revision"], entry["repeated"], "headers" in entry) == (1, True, False)
    leader.receive(Propose((Trim(2, 1),)))
    assert leader.ask(**MAIL)[0]["revision"] == 1
    assert leader.replica.next_revision == 2


@pytest.mark.parametrize("change", [{"value": 2}, {"stream": "other"}, {"stream": None}])
def test_another_value_or_stream_is_refused_before_and_after_the_release(leader, change):
    (refusal,) = leader.ask(**MAIL | change)
    assert refusal["reason"] == "another value or stream waits under the id 'mail'"
    leader.tick(5000)
    (refusal,) = leader.ask(**MAIL | change)
    assert "revision 1" in refusal["reason"]


def test_a_copy_of_a_pending_request_adds_no_step():
    leader = DelayLeader()
    leader.hold_votes()
    leader.ask(**MAIL)
    leader.ask(**MAIL)
    assert len(leader.unanswered) == 1
    assert leader.vote() == [WAITING]


def test_a_cancelled_id_stays_in_use_until_a_day_after_its_time(leader):
    assert leader.ask(cancel="mail") == leader.ask(cancel="mail") == [{"cancel": "mail", "status": "cancelled"}]
    leader.tick(DAY + 4999)
    assert leader.ask(**MAIL)[0]["reason"].startswith("cancelled: ")
    assert leader.handler.report()["delayed"]["count"] == 0
    leader.tick(1)
    assert leader.ask(cancel="mail") == [{"cancel": "mail", "status": "absent"}]
    assert leader.ids() == []


def test_a_release_that_follows_a_cancellation_has_no_effect(leader):
    leader.ask(cancel="mail")
    leader.delays.execute(encode(Advance(released=["mail"])), RELEASE)
    assert leader.delays.ticket("mail").status is Status.CANCELLED


def test_a_cancellation_that_is_too_late_waits_for_the_entry(leader):
    leader.hold_votes()
    leader.tick(5000)
    leader.ask(cancel="mail")
    assert leader.vote() == []
    assert leader.ids() == []
    assert leader.vote(until_idle=True) == [{"cancel": "mail", "status": "committed"}]
    assert leader.ids() == ["mail"]


def test_late_cancellations_that_wait_for_room_expire_and_give_way(leader):
    leader.hold_votes()
    leader.tick(5000)
    leader.context.room.is_short = True
    leader.vote(until_idle=True)
    for number in range(300):
        leader.receive(Delay(number, "mail"), "client")
    assert leader.ask(cancel="mail") == []
    assert leader.ask(cancel="other") == []
    answers = leader.tick(3000) + leader.tick()
    assert answers == [
        {"group": "log", "cancel": "mail", "reason": "unknown: the value is due, but is not yet in the log"},
        {"cancel": "other", "status": "absent"},
    ]
    assert leader.ids() == []


def test_a_cancellation_completes_a_release_after_all_clocks_went_back(leader):
    leader.hold_votes()
    leader.tick(5000)
    leader.set_clocks(NOW - DAY)
    leader.vote(until_idle=True)
    assert leader.ids() == []
    assert leader.ask(cancel="mail") == [{"cancel": "mail", "status": "committed"}]
    assert leader.ids() == ["mail"]


def test_a_delay_waits_until_a_majority_confirms_a_clock_that_was_set_back():
    leader = DelayLeader()
    leader.set_clocks(NOW - DAY, members=["a1"])
    assert leader.ask(**MAIL) == []
    leader.set_clocks(NOW - DAY)
    assert leader.tick() == [WAITING | {"due": NOW - DAY + 5000}]


def test_delays_that_the_clocks_cannot_start_get_the_reason_and_give_way():
    leader = DelayLeader()
    leader.set_clocks(NOW - DAY, members=["a1"])
    leader.set_clocks(NOW - DAY, members=["a2"], error_milliseconds=DAY)
    for number in range(300):
        assert leader.ask(**MAIL | {"id": f"mail-{number}"}) == []
    assert leader.ask(id="later", value=1, at=NOW) == []
    *refusals, answer = leader.tick(3000) + leader.tick()
    assert answer == {"id": "later", "status": "waiting", "due": NOW}
    assert len(refusals) == 300
    assert all(each["reason"].startswith("unknown: no majority of the members agrees on the time") for each in refusals)


@pytest.mark.parametrize(("value", "count"), [(MAIL["value"], 0), ("other", 1)])
def test_in_release_15_an_ordinary_proposal_takes_a_waiting_id_and_a_lost_value_is_reported(former, value, count):
    leader = former
    assert leader.publish({"id": "mail", "value": value, "stream": "mails"})[0]["revision"] == 1
    leader.tick(1)  # This is long before the due time, by which the id might have expired.
    reason = "another entry has taken the id of this delayed proposal"
    assert leader.rejections() == [{"reason": reason, "group": LOG, "id": "mail"}] * count
    assert (leader.ids(), leader.handler.report()) == (["mail"], {})


def test_a_value_that_is_stored_just_after_an_entry_with_its_id_is_forgotten():
    leader = DelayLeader()
    leader.hold_votes()
    leader.receive(published({"id": "mail", "value": MAIL["value"], "stream": "mails"}))
    leader.ask(**MAIL)
    leader.vote(until_idle=True)
    assert (leader.ids(), leader.handler.report()) == (["mail"], {})


def test_a_new_leader_finds_a_taken_id_that_its_replica_has_not_seen(former, monkeypatch):
    leader = former
    monkeypatch.setattr("redpaxos.replica.requests.delays._CHECK_COUNT", 2)
    for name in "abc":
        leader.ask(id=name, value=1, delay_ms=DAY)
    leader.publish({"id": "mail", "value": MAIL["value"], "stream": "mails"})
    leader.delays.taken.clear()  # As after a restart.
    leader.handler.handle("p1", Elected(FIRST, leader.replica.next_slot))
    for _ in range(4):
        leader.tick(1)
    assert list(leader.delays.ids_from("")) == ["a", "b", "c"]


def test_a_taken_id_that_is_not_in_the_log_keeps_its_value(leader):
    leader.delays.taken["mail"] = None  # As after a snapshot from another node.
    leader.tick(1)
    assert (leader.delays.taken, leader.delays.totals.count) == ({}, 1)


def test_a_released_value_does_not_overtake_an_earlier_one_that_was_stored_late():
    leader = DelayLeader()
    leader.ask(id="b", value=1, delay_ms=100)
    leader.delays.execute(encode(Advance(released=["b"])), RELEASE)
    leader.ask(id="a", value=1, delay_ms=50)
    leader.tick(100)
    assert leader.ids() == ["a", "b"]


def test_the_log_line_of_a_dropped_value_names_its_id():
    assert "drops the delayed proposal 'mail'" in str(DelayDropped("mail"))


def test_an_ordinary_proposal_that_loses_against_a_release_is_refused(leader):
    released(leader).receive(published({"id": "mail", "value": "other", "stream": "mails"}))
    (refusal,) = leader.vote(until_idle=True)
    assert "revision" not in refusal


def test_an_erasure_removes_a_copy_that_waits_under_the_id_of_its_entry(former):
    leader = former
    leader.publish({"id": "other", "value": 1}, {"id": "mail", "value": MAIL["value"], "stream": "mails"})
    assert leader.delays.totals.count == 1
    leader.receive(EraseEntries(2, (2,)), "c")
    assert leader.delays.totals.count == 0


def test_slots_show_no_waiting_value(leader):
    (page,) = leader.receive(ReadSlots(1, 0), "c")
    assert b"mails" in leader.stored()
    assert [decode_batch(slot.value).actions for slot in page.slots] == [(), ()]


def test_a_lookup_says_waiting_until_the_id_is_committed_or_cancelled(leader):
    assert leader.receive(LookUpId(1, "mail"), "c") == [WaitingId(1, 0, 1, 1, due=NOW + 5000)]
    leader.ask(id="gone", value=1, delay_ms=1)
    leader.ask(cancel="gone")
    assert leader.receive(LookUpId(1, "gone"), "c") == [IdPosition(1, 0, 1, 1)]
    assert released(leader).receive(LookUpId(1, "mail"), "c")[0].status == "waiting"
    leader.vote(until_idle=True)
    assert leader.receive(LookUpId(1, "mail"), "c") == [IdPosition(1, 1, 1, 1)]


def test_the_report_has_the_age_of_the_first_due_value(leader):
    leader.context.time.milliseconds += 65_000
    leader.context.time.unix_milliseconds += 65_000
    figures = {"count": 1, "bytes": 911, "limit_bytes": 512 * 1024**2, "overdue_seconds": 60}
    assert leader.handler.report() == {"delayed": figures}


def test_at_the_limit_only_new_values_are_refused(leader):
    leader.replica.executor.quota.set_limit(1)
    for number in range(34):
        (answer,) = leader.ask(id=str(number), value="x" * 1_000_000, delay_ms=DAY)
        assert answer["status"] == "waiting"
    (refusal,) = leader.ask(id="more", value=1, delay_ms=DAY)
    assert refusal["reason"].startswith("unknown: the delayed proposals fill their limit of 33,554,432 bytes")
    assert "35 waiting values and with the cancelled ids" in refusal["reason"]
    advised = re.search(r"raise the quota well above ([\d,]+) bytes with `redpaxos quota set", refusal["reason"])[1]
    leader.replica.executor.quota.set_limit(int(advised.replace(",", "")) + 2)
    assert not leader.delays.is_full
    leader.replica.executor.quota.set_limit(1)
    assert leader.ask(**MAIL) == [WAITING]
    assert leader.publish({"id": "plain", "value": 1})[0]["revision"] == 1
    # The room that a cancellation makes in the same slot is used.
    leader.hold_votes()
    leader.ask(id="more", value=1, delay_ms=DAY)
    leader.ask(cancel="0")
    leader.unanswered.reverse()
    assert {each["status"] for each in leader.vote(until_idle=True)} == {"cancelled", "waiting"}


def test_a_client_gets_the_states_and_refusals(leader):
    def ask(*fields, **named):
        (answer,) = statuses(leader.receive(Delay(7, *fields, **named), "c"))
        return answer

    assert ask("a", b"1", milliseconds=5) == DelayStatus(7, "waiting", NOW + 5)
    assert ask("far", b"1", milliseconds=2**61).due == END_DUE
    assert ask("a", b"2").reason == "another value or stream waits under the id 'a'"
    assert ask("a", b"{").reason.startswith("unknown: ")
    assert "not JSON" in ask("b", b"{").reason
    assert (ask("b").status, ask("mail").status) == ("absent", "cancelled")
    leader.tick(5)
    assert ask("a", b"2") == ask("a") == DelayStatus(7, "committed")
    assert ask("a", b"1") == DelayStatus(7, "committed", is_retry=True)


def test_a_large_published_value_is_refused_finally_only_if_every_leader_would():
    leader = DelayLeader(value_bytes=100)
    large = {"id": "large", "value": "x" * 200, "delay_ms": 1}
    assert leader.ask(**large)[0]["reason"].startswith("the value has 202 bytes")
    leader.receive(Heartbeat(FIRST, 0, value_bytes=1000))
    assert leader.ask(**large)[0]["reason"].startswith("unknown: the value has 202 bytes")


def test_an_overloaded_leader_asks_for_a_retry_and_names_a_cancellation():
    leader = DelayLeader(waiting_bytes=2 * 1024 * 1024)
    leader.hold_votes()
    for number in range(3):
        leader.ask(id=str(number), value="x" * 1_000_000, delay_ms=1)
    assert leader.ask(cancel="0") == [{"reason": "unknown: overloaded, try later", "group": LOG, "cancel": "0"}]


def test_a_restore_in_progress_asks_for_a_retry():
    leader = DelayLeader()
    leader.replica.executor.key_value.execute(encode(Restore("x", 0)))
    assert "is being restored" in leader.ask(**MAIL)[0]["reason"]
    assert leader.delays.ticket("mail").status is Status.ABSENT


def test_a_damaged_entry_does_not_block_later_requests(leader):
    leader.tick(5000)
    with patch.object(leader.replica.appender, "find", side_effect=DamagedValueError(Damage("learned", LOG, 3))):
        assert leader.ask(**MAIL) == []
    assert leader.ask(**MAIL)[0]["revision"] == 1


def test_a_deposed_leader_gives_up_after_the_timeout_and_leaves_a_client_to_its_successor():
    leader = DelayLeader()
    leader.hold_votes()
    leader.ask(**MAIL)
    leader.receive(Delay(7, "other"), "c")
    leader.receive(Deposed(COMPETING_BALLOT))
    leader.receive(Following(""))
    assert leader.replies_to((Expired(SWEEP),)) == []
    leader.context.time.milliseconds += 3000
    assert statuses(leader.receive(Expired(SWEEP))) == []
    assert leader.rejections() == [
        {"reason": "unknown: no leader has taken the request in time", "group": LOG, "id": "mail"}
    ]


def test_a_follower_answers_only_for_a_value_that_no_leader_has_stored():
    follower = Delaying()
    follower.receive(Following("p2"))
    assert follower.receive(Delay(7, "mail"), "c") == []
    assert follower.ask(id="large", value="x" * 2_000_000, delay_ms=1) == []
    request = parsed(**MAIL)
    follower.receive(request)
    number = value_digest(encode((request.delay, "", "me")))
    follower.receive(Decided(COMPETING_BALLOT, 0, step(number, Hold("mail", NOW, Held("", b"1")))), "p2")
    for late_copy in (MAIL | {"delay_ms": 1}, {"cancel": "unknown"}, MAIL | {"id": "missed"}):
        follower.ask(**late_copy)
    follower.context.time.milliseconds += 3000
    assert [each["id"] for each in follower.replies_to((Expired(SWEEP),))] == ["missed"]


def test_the_late_step_of_a_deposed_leader_is_ignored():
    follower = Delaying()
    follower.receive(Decided(COMPETING_BALLOT, 0, step(1, Hold("mail", NOW, Held("", b"1")))), "p2")
    follower.receive(Decided(COMPETING_BALLOT, 1, step(0, Advance(forgotten=["mail"]), ZERO)), "p2")
    assert (follower.replica.next_slot, follower.delays.totals.count) == (2, 1)


def test_a_client_cannot_write_the_keys(leader):
    leader.receive(Call((OpenSession("c", 1, 10_000),), 1, 1), "c")

    def kind_of(number, command):
        said = leader.receive(Call((Operations(1, number, 0, KEY_VALUE, (encode(command),)),), number + 2, 1), "c")
        return next(each.results[0].kind for each in said if isinstance(each, Results))

    assert kind_of(0, Put(DELAY_PREFIX + "totals", b"x")) is ResultKind.REJECTED
    assert kind_of(1, Put("note", DELAY_PREFIX.encode())) is ResultKind.DONE
    leader.receive(Propose((Command("plain", b"1"),)))
    assert leader.delays.totals.count == 1
