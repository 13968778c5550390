"""A follower keeps a whole burst for a failover, and no published proposal with an id is dropped silently."""

import pytest

from redpaxos.protocol.effects import NOTHING
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import (
    Deposed,
    Elected,
    Executed,
    Expired,
    Following,
    JsonCommands,
    Propose,
    RestoreBegan,
)
from redpaxos.protocol.messages.wire import Heartbeat
from redpaxos.protocol.published.announcements import as_replies, chosen, repetition, with_replies
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.store.records import Horizon
from redpaxos.protocol.values import Command, Entry
from redpaxos.replica.execution.appender import Appender
from redpaxos.replica.requests.commands import BACKLOG
from tests.helpers.handlers import lone_command_handler
from tests.helpers.node_context import BLUE, COMPETING_BALLOT, FIRST, GREEN, RED, context, empty_store
from tests.replica.requests.command_handlers import (
    BLUE_ENTRY,
    following,
    leading,
    new_handler,
    rejections,
    submit,
    sweeps,
    with_blue_executed,
)

BURST = tuple(Command(f"id-{number}", b"1") for number in range(2500))


def publish(handler, *commands, reply=""):
    return handler.handle("p1", JsonCommands(commands, (reply,) * len(commands)))


def execute(handler, *commands):
    entries = tuple(Entry(number, 0, FIRST, each.id, each.value) for number, each in enumerate(commands, 1))
    return handler.handle("p1", Executed(0, FIRST, entries))


def refused_ids(effects):
    return [refusal["id"] for refusal in rejections(effects)]


def channels(effects):
    return [announcement.json_channel for announcement in effects.announce]


def test_a_follower_keeps_a_burst_while_the_leader_works_on_it_and_then_proposes_the_rest_in_portions():
    handler = following()
    publish(handler, *BURST)
    for command in BURST[:50]:
        execute(handler, command)
        assert sweeps(handler, 1).announce == ()
    assert handler.handle("p1", Elected(FIRST, 0)).send_local == (Propose(BURST[50:1050]),)
    assert handler.handle("p1", Expired(BACKLOG)).send_local == (Propose(BURST[1050:2050]),)
    assert handler.handle("p1", Expired(BACKLOG)).send_local == ()
    assert (handler.json_room(), handler.backlog_count) == (0, 450)
    assert execute(handler, *BURST[50:1050]).send_local == (Propose(BURST[2050:]),)
    assert handler.json_room() == 550


def test_a_proposal_that_a_busy_leader_has_skipped_is_refused():
    handler = following()
    publish(handler, BLUE, *BURST, reply="me")
    effects = sum((execute(handler, command) + sweeps(handler, 1) for command in BURST[:4]), NOTHING)
    assert (refused_ids(effects), channels(effects)) == ([BLUE.id], ["rejected", "reply:me"])


def test_proposals_without_an_id_delay_a_refusal_but_not_forever():
    handler = following()
    publish(handler, BLUE)
    refused = [refused_ids(execute(handler, GREEN) + sweeps(handler, 1)) for _ in range(30)]
    assert refused.index([BLUE.id]) > 10


def test_a_burst_that_no_leader_takes_is_refused_in_portions():
    handler = new_handler()
    publish(handler, *BURST)
    effects = sweeps(handler, 4)
    assert len(effects.announce) == 1000
    assert BACKLOG in [timer.name for timer in effects.timers]
    effects += handler.handle("p1", Expired(BACKLOG)) + handler.handle("p1", Expired(BACKLOG))
    assert refused_ids(effects) == [command.id for command in BURST]


def test_a_new_leader_refuses_the_proposals_of_which_it_could_keep_only_the_id():
    handler = new_handler(settings=Settings(waiting_bytes=200_000))
    value = b"1" * 200_000
    large = [Command(command.id, value) for command in BURST[:1500]]
    assert publish(handler, *large).announce == ()
    effects = handler.handle("p1", Elected(FIRST, 0))
    assert not handler.fits_fast_path(JsonCommands((RED,), ("",)))
    effects += handler.handle("p1", Expired(BACKLOG))
    assert (refused_ids(effects), effects.send_local) == ([command.id for command in large], ())
    assert handler.overloaded_count == 1500


def test_large_commands_in_flight_leave_room_for_just_one_published_proposal():
    handler = leading()
    handler.handle("c1", submit(*(Command(name, b'"%b"' % (b"x" * 1_000_000)) for name in "abcd")))
    assert handler.json_room() == 1
    publish(handler, BLUE)
    assert handler.json_room() == 0


def test_a_follower_keeps_a_limited_number_of_proposals_without_an_id():
    handler = following()
    assert publish(handler, *[GREEN] * 10_001).announce == ()
    assert handler.waiting_count == 10_000


def test_a_published_proposal_is_refused_when_it_ends_with_a_clients_request_for_its_id():
    handler = leading()
    handler.handle("c1", submit(BLUE))
    publish(handler, BLUE)
    assert refused_ids(handler.handle("p1", Deposed(COMPETING_BALLOT))) == [BLUE.id]


def test_each_publisher_of_an_id_gets_one_reply_from_the_node_that_answers():
    expected = as_replies(chosen(LOG, BLUE_ENTRY), "a") + with_replies(repetition(LOG, BLUE_ENTRY), "b")
    for handler, replies in ((leading(), expected), (new_handler(), expected), (following(), ())):
        for name in ("a", "", "b", "a", "b"):
            publish(handler, BLUE, reply=name)
        assert execute(handler, BLUE).announce == replies


def test_equal_values_without_an_id_are_each_answered_on_their_own_reply_channel():
    handler = leading()
    publish(handler, GREEN, reply="a")
    publish(handler, GREEN, reply="b")
    assert channels(execute(handler, GREEN, GREEN)) == ["reply:a", "reply:b"]


def test_too_many_reply_names_for_one_id_are_refused():
    handler = leading()
    effects = sum((publish(handler, BLUE, reply=str(number)) for number in range(17)), NOTHING)
    assert channels(effects) == ["rejected", "reply:16"]


def test_a_proposal_on_the_fast_path_gets_its_reply():
    handler = leading()
    request = JsonCommands((BLUE,), ("me",))
    assert handler.fits_fast_path(request)
    handler.record_proposed("p1", request)
    assert channels(execute(handler, BLUE)) == ["reply:me"]


def test_a_client_on_the_fast_path_gets_its_outcome():
    handler = leading()
    assert handler.fits_fast_path(submit(BLUE))
    handler.record_proposed("c1", submit(BLUE))
    assert not handler.fits_fast_path(submit(RED))
    assert [send.target for send in execute(handler, BLUE).send] == ["c1"]


def test_the_fast_path_takes_no_command_that_must_be_refused():
    handler = leading(settings=Settings(value_bytes=3))
    assert not handler.fits_fast_path(submit(BLUE))
    assert not handler.fits_fast_path(JsonCommands((BLUE,), ("",)))


def test_a_proposal_that_was_executed_unnoticed_gets_its_reply_and_no_refusal():
    for state in (Elected(FIRST, 0), Following("")):
        appender = Appender(LOG, empty_store())
        handler = lone_command_handler(LOG, context(), appender.store_reader, appender)
        handler.handle("p1", state)
        publish(handler, RED)
        publish(handler, BLUE, reply="me")
        appender.remember(0, (BLUE_ENTRY, Entry(2, 0, FIRST, RED.id, RED.value)), b"")
        assert channels(sweeps(handler, 4)) == ["chosen", "chosen", "reply:me"]


def test_the_id_of_a_trimmed_entry_is_announced_only_with_the_value_that_was_chosen():
    store = with_blue_executed()
    store.write((Horizon(LOG, first_revision=2),), sync=False)
    handler = leading(store)
    assert publish(handler, BLUE).announce == (repetition(LOG, BLUE_ENTRY),)
    (refusal,) = rejections(publish(handler, Command(BLUE.id, b"2")))
    assert refusal["reason"] == "the id was already chosen at revision 1, whose value is trimmed"


def test_an_expired_id_is_new_even_if_the_replica_still_holds_its_entry():
    store = with_blue_executed()
    store.write((Horizon(LOG, 1, 2, 2),), sync=False)
    appender = Appender(LOG, store)
    appender.remember(0, (BLUE_ENTRY,), b"")
    handler = lone_command_handler(LOG, context(), store, appender)
    handler.handle("p1", Elected(FIRST, 0))
    assert publish(handler, BLUE).send_local == (Propose((BLUE,)),)


def test_a_follower_keeps_its_proposals_when_others_are_executed():
    handler = following()
    publish(handler, BLUE)
    execute(handler, RED)
    assert handler.backlog_count == 1


def hear_heartbeats(handler, *chosen_ends):
    for end in chosen_ends:
        handler.handle("p2", Heartbeat(COMPETING_BALLOT, end))


@pytest.fixture(params=["lacks slots", "lacks state"])
def behind(request):
    """The handler of a follower that is catching up, and has received BLUE."""
    handler = lone_command_handler(LOG, context(), empty_store(), is_without_state=request.param == "lacks state")
    handler.handle("p1", Following("p2"))
    hear_heartbeats(handler, 100 if request.param == "lacks slots" else 0)
    publish(handler, BLUE, reply="me")
    return handler


def test_a_follower_that_is_behind_leaves_the_answer_to_the_leader(behind):
    publish(behind, BLUE, reply="another")
    assert (sweeps(behind, 4).announce, behind.backlog_count) == ((), 0)


def test_replaying_an_old_restore_rejects_no_new_proposal(behind):
    assert behind.handle("p1", RestoreBegan()).announce == ()


@pytest.mark.parametrize(("next_leader", "refused"), [("p3", []), ("", [BLUE.id])])
def test_a_follower_that_is_behind_answers_only_if_the_leader_gets_no_successor(behind, next_leader, refused):
    sweeps(behind, 3)
    behind.handle("p1", Following(""))
    assert sweeps(behind, 3).announce == ()
    behind.handle("p1", Following(next_leader))
    assert (refused_ids(sweeps(behind, 1)), behind.backlog_count) == (refused, 0)


def test_a_follower_that_lacks_only_the_latest_slots_refuses_what_the_leader_has_missed():
    handler = following()
    hear_heartbeats(handler, 1, 2)
    execute(handler, RED)
    publish(handler, BLUE)
    assert refused_ids(sweeps(handler, 4)) == [BLUE.id]


def test_a_follower_that_falls_behind_stops_refusing():
    handler = following()
    publish(handler, BLUE)
    hear_heartbeats(handler, 0, 1, 2)
    assert sweeps(handler, 4).announce == ()
