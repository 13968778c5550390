"""When a leader reports that its log is stalled. These tests fire the timers themselves, so no time passes."""

from redpaxos.event_loop.incoming.mailbox import LocalDelivery
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import Propose
from redpaxos.protocol.messages.wire import Accepted, Echo
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.values import Command
from tests.event_loop.leading_stage import BALLOT, leading

QUORUM = ("n2", "n3")


def propose(stage, name):
    stage.mailbox.put_local(LocalDelivery(LOG, Propose((Command(name, b"1"),))))
    stage.drain()


def reply(stage, message, nodes=QUORUM):
    for node in nodes:
        stage.play(node, message, target="n1", store="acceptor")


def stalled_slot_after(stage, seconds, responding=QUORUM):
    for _ in range(round(seconds / Settings().heartbeat_seconds)):
        reply(stage, Echo(BALLOT), responding)
        due, stage.timers.waiting = stage.timers.waiting, []
        for _, expire in due:
            expire()
        stage.drain()
    return stage.actor.report().get("stalled_slot")


def test_a_slot_without_a_majority_is_reported_from_ten_seconds_until_it_is_chosen():
    stage = leading()
    assert stalled_slot_after(stage, 11) is None
    propose(stage, "tea")
    reply(stage, Accepted(BALLOT, 0, 0), ["n2"])
    assert stalled_slot_after(stage, 10) is None
    assert stalled_slot_after(stage, 0.5) == 0
    reply(stage, Accepted(BALLOT, 0, 0), ["n3"])
    assert stalled_slot_after(stage, 0) is None


def test_a_busy_log_that_advances_without_one_acceptor_is_not_stalled():
    stage = leading()
    # Until the first slot has set the log's version, the leader proposes no other.
    propose(stage, "first")
    reply(stage, Accepted(BALLOT, 0, 0))
    for name in "abcd":
        propose(stage, name)
    for slot in range(1, 4):
        assert stalled_slot_after(stage, 6) is None
        reply(stage, Accepted(BALLOT, slot, slot))
    assert stalled_slot_after(stage, 11) == 4


def test_a_lost_quorum_is_not_reported_as_a_stall():
    stage = leading()
    propose(stage, "tea")
    assert stalled_slot_after(stage, 11, responding=["n2"]) is None
