"""No published value is proposed after a final refusal, although the proposers have different limits."""

import pytest

from redpaxos.paxos.consensus.acceptor import Acceptor
from redpaxos.paxos.election.responder import ElectionResponder
from redpaxos.protocol.groups import LOG, decree_group
from redpaxos.protocol.messages.local import Elected, Expired, Following, JsonRequest, Propose
from redpaxos.protocol.messages.wire import Heartbeat, OutcomeKind, Probe
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.values import Command
from redpaxos.replica.requests.decrees import DEFERRED, DecreeHandler
from redpaxos.replica.requests.size_limit import note_leader_limit
from redpaxos.storage.memory import MemoryStorage
from tests.helpers.handlers import lone_command_handler
from tests.helpers.node_context import BLUE, COMPETING_BALLOT, FIRST, GREEN, context
from tests.replica.requests.command_handlers import leading, new_handler, rejections, submit

LOW = Heartbeat(COMPETING_BALLOT, 0, value_bytes=3)
HIGH = Heartbeat(COMPETING_BALLOT, 0, value_bytes=100)
SMALL = Command("", b"1")


def published(command):
    return JsonRequest(command, eager=False, answers=False)


def reasons(effects):
    return [each["reason"][:18] for each in rejections(effects)]


@pytest.mark.parametrize("command", [BLUE, GREEN], ids=["with an id", "without"])
@pytest.mark.parametrize("order", [1, -1], ids=["heard first", "heard later"])
def test_a_successor_does_not_propose_what_the_leader_has_refused(command, order):
    handler = new_handler()
    handler.handle("p1", Following("p2"))
    for message in (LOW, published(SMALL), published(command))[::order]:
        handler.handle("p2", message)
    assert handler.handle("p1", Elected(FIRST, 0)).send_local == (Propose((SMALL,)),)


def test_a_successor_uses_its_own_limit_once_the_former_leader_is_no_longer_recent():
    node = context()
    handler = lone_command_handler(LOG, node, MemoryStorage("demo", "p1"))
    handler.handle("p2", LOW)
    handler.handle("p1", Elected(FIRST, 0))
    assert reasons(handler.handle("p1", published(BLUE))) == ["unknown: the value"]
    node.time.milliseconds += 9001
    assert handler.handle("p1", published(BLUE)).send_local == (Propose((BLUE,)),)


def test_a_refusal_is_not_final_if_another_leader_may_choose_the_value():
    settings = Settings(value_bytes=3)
    assert reasons(new_handler(settings=settings).handle("p1", published(BLUE))) == ["unknown: the value"]
    leader = leading(settings=settings)
    assert reasons(leader.handle("p1", published(BLUE))) == ["the value has 6 by"]
    leader.handle("p2", HIGH)
    assert reasons(leader.handle("p1", published(BLUE))) == ["unknown: the value"]


def test_a_follower_does_not_propose_a_decree_that_the_leader_has_refused():
    node = context()
    handler = DecreeHandler(decree_group("colour"), node, MemoryStorage("demo", "p1"))
    handler.handle("p1", published(BLUE))
    note_leader_limit(node, 3)
    assert handler.handle("p1", Expired(DEFERRED)).send_local == ()


def pre_vote_reply(*heartbeats):
    """The reply of an acceptor that has heard these heartbeats five seconds apart, and then none for an hour."""
    node = context()
    responder = ElectionResponder(node, Acceptor(LOG, MemoryStorage("demo", "a1")))
    for heartbeat in heartbeats:
        node.time.milliseconds += 5000
        responder.handle("p2", heartbeat)
    node.time.milliseconds += 3_600_000
    (sent,) = responder.handle("p1", Probe(1)).send
    return sent.message


@pytest.mark.parametrize(("heard", "limit"), [((), 0), ((LOW,), 3), ((LOW, HIGH), 3), ((LOW, HIGH, HIGH), 100)])
def test_an_acceptor_reports_the_lowest_limit_of_the_last_leaders(heard, limit):
    assert pre_vote_reply(*heard).value_bytes == limit


@pytest.mark.parametrize("command", [BLUE, GREEN], ids=["with an id", "without"])
def test_a_successor_that_has_missed_a_term_learns_its_limit_from_the_acceptors(command):
    node = context()
    handler = lone_command_handler(LOG, node, MemoryStorage("demo", "p1"))
    handler.handle("p1", published(command))
    handler.handle("p1", published(SMALL))
    assert reasons(handler.handle("a1", pre_vote_reply(LOW))) == ["unknown: the value"]
    node.time.milliseconds += 60_000
    assert handler.handle("p1", Elected(FIRST, 0)).send_local == (Propose((SMALL,)),)


def test_an_acceptors_report_makes_no_refusal_final():
    handler = new_handler(settings=Settings(value_bytes=3))
    handler.handle("a1", pre_vote_reply(LOW))
    assert reasons(handler.handle("p1", published(BLUE))) == ["unknown: the value"]


def test_a_leader_that_lacks_slots_does_not_finally_refuse_what_may_be_a_retry():
    handler = new_handler(settings=Settings(value_bytes=3))
    handler.handle("p1", Elected(FIRST, 1))
    assert reasons(handler.handle("p1", published(BLUE))) == ["unknown: the value"]
    assert reasons(handler.handle("p1", published(GREEN))) == ["the value has 7 by"]
    assert [each.message.kind for each in handler.handle("c", submit(BLUE)).send] == [OutcomeKind.REDIRECT]
