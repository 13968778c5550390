"""A leader that cannot run a replicated class gives the leadership to a node that can, and to no other."""

from unittest.mock import Mock

import pytest

from redpaxos.classes.missing import missing_class
from redpaxos.paxos.consensus.log_proposer import LogProposer
from redpaxos.paxos.election.leadership_transfer import LeadershipTransfer, NotTransferring, ProposingPaused
from redpaxos.paxos.election.transferee import Transferee
from redpaxos.protocol.effects import NOTHING, PROPOSERS, Send
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.leadership import AskReady, Ready
from redpaxos.protocol.messages.local import HEARTBEAT, Elected, Expired, JobDone
from redpaxos.protocol.messages.wire import Heartbeat
from redpaxos.protocol.values import ClassChange
from tests.classes.classes import Host
from tests.helpers.handlers import anonymous_copies
from tests.helpers.node_context import FIRST, context, empty_store
from tests.paxos.election.transfers import LEADER, READY, probe_of, reply
from tests.replica.requests.class_node import Node, Sum, Texts, add

Missing = missing_class("it is not installed")


def broken(names):
    return Mock(known_broken=lambda: frozenset(names), check_broken=lambda: frozenset(names))


def leader(classes):
    transfer = LeadershipTransfer(context(), LogProposer(LOG, context(), empty_store()), anonymous_copies(), classes)
    assert transfer.handle("p1", Expired(HEARTBEAT)) == NOTHING
    transfer.handle("p1", Elected(FIRST, 0))
    return transfer


def answer(transferee, *messages):
    number = probe_of(sum((transferee.handle("p2", message) for message in messages), NOTHING))
    return transferee.handle("a1", reply(number)) + transferee.handle("a2", reply(number))


def with_state(kind):
    node = Node(kind, may_transfer=True)
    node.execute(ClassChange(add(5, 1), Host(Sum).change("add", 5), node.executor.end_slot))
    return node


def test_a_leader_with_a_broken_class_keeps_leading_and_asking_until_a_node_is_ready():
    assert leader(broken("")).handle("p1", Expired(HEARTBEAT)) == NOTHING
    transfer = leader(broken("a"))
    sent = [transfer.handle("p1", Expired(HEARTBEAT)).send for _ in range(100)]
    assert sent[0] == sent[-1] == (Send(PROPOSERS, AskReady(FIRST, 0, ("a",), needs_room=True)),)
    assert sent.count(()) > 70
    transfer.handle("p3", Ready(FIRST, priority=0))
    assert transfer.phase == NotTransferring()
    transfer.handle("p2", Ready(FIRST))
    assert isinstance(transfer.phase, ProposingPaused)


@pytest.mark.parametrize(("here", "expected"), [("", READY), ("a", READY), ("ab", NOTHING), ("c", NOTHING)])
def test_only_a_node_that_runs_more_classes_answers_but_any_obeys_an_operator(here, expected):
    transferee = Transferee(context(), 0, broken(here))
    assert answer(transferee, AskReady(LEADER, 0, ("a", "b"))) == expected
    assert answer(transferee, AskReady(LEADER, 0)) == READY


@pytest.mark.parametrize("here", ["", "a"])
def test_a_node_with_a_broken_class_does_not_claim_the_leadership_by_priority(here):
    transferee = Transferee(context(priority=2), 0, broken(here))
    assert bool(answer(transferee, *[Heartbeat(LEADER, 0)] * 100).send) == (not here)


@pytest.mark.parametrize(("kind", "expected"), [(Sum, READY), (Texts, NOTHING), (Missing, NOTHING)])
def test_a_node_loads_the_state_once_before_it_answers(kind, expected):
    node = with_state(kind)
    transferee = Transferee(node.context, 0, node.classes)
    assert answer(transferee, AskReady(LEADER, 0, ("sum",))) == NOTHING
    node.execute()
    node.run()
    assert transferee.handle("p1", JobDone("sum", [], [])) == expected
    node.context.time.milliseconds += 10_000
    assert answer(transferee, AskReady(LEADER, 0, ("sum",))) == expected
    node.execute()
    assert not node.jobs


@pytest.mark.parametrize("kind", [Texts, Missing])
def test_a_new_leader_rejects_calls_only_if_nobody_has_taken_over_in_time(kind):
    node = with_state(kind).lead()
    node.call(add(1, 2))
    node.ask()
    assert (node.run(), node.answers) == ([], [None])
    node.context.time.milliseconds += 10_000
    node.execute()
    (rejection,) = node.run()
    assert rejection.call == add(1, 2)
