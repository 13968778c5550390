"""After a planned handover, the new leader proposes exactly the proposals without an id that are left."""

import pytest
from msgspec.structs import replace

from redpaxos.protocol.command_checks import outline_of
from redpaxos.protocol.messages.leadership import Resigned, TakeOver
from redpaxos.protocol.messages.local import Following
from redpaxos.protocol.values import Append, Command, Part, Trim
from redpaxos.replica.requests.early_decisions import values_checksum
from tests.helpers.node_context import BLUE, COMPETING_BALLOT
from tests.replica.requests.command_handlers import Proposer

SHAPES = {
    "value": lambda value: Command("", value),
    "batch": lambda value: Append("", (value, b"0"), True),
    "stream": lambda value: Append("", (value,), parts=(Part("ann", 1),)),
    "after": lambda value: Append("", (value,), after=BLUE.id),
}


@pytest.fixture(params=SHAPES)
def commands(request):
    return [SHAPES[request.param](b"%d" % number) for number in range(1, 6)]


@pytest.fixture
def node():
    follower = Proposer("p2")
    follower.execute(BLUE)
    return follower


def publish(node, commands):
    for command in commands:
        node.publish(command)


def execute_trimmed(node, commands):
    for command in commands:
        node.execute(outline_of(command), Trim(node.replica.next_revision + len(command.values), 1))


def take_over(node, last=None, *, has_drained=False):
    node.receive(TakeOver(COMPETING_BALLOT, values_checksum(last) if last else 0, has_drained), "p2")
    node.lead()
    return node.proposed


@pytest.mark.parametrize("names_last", [True, False], ids=["this version", "earlier leader"])
def test_copies_that_are_newer_than_the_trimmed_commands_are_proposed(node, commands, names_last):
    publish(node, commands[2:4])
    execute_trimmed(node, commands[:2])
    publish(node, commands[4:])
    assert take_over(node, commands[1] if names_last else None) == commands[2:]
    assert node.answers() == []


def test_copies_up_to_the_leaders_last_trimmed_decision_are_not_proposed(node, commands):
    publish(node, commands[1:])
    execute_trimmed(node, commands[:3])
    assert take_over(node, commands[2]) == commands[3:]
    assert node.answers() == ["unknown"] * 2


def test_a_leader_that_resigns_names_its_last_decision_too(node, commands):
    publish(node, commands)
    execute_trimmed(node, commands[:3])
    node.receive(Resigned(COMPETING_BALLOT, last_checksum=values_checksum(commands[2])), "p2")
    node.receive(Following(""))
    node.lead()
    assert node.proposed == commands[3:]


def test_copies_before_a_decision_with_values_are_not_proposed(node, commands):
    publish(node, commands)
    execute_trimmed(node, commands[:2])
    node.execute(commands[2])
    assert take_over(node) == commands[3:]


def test_a_copy_that_arrives_after_its_decision_shows_that_the_earlier_ones_are_decided(node, commands):
    publish(node, commands[:1])
    execute_trimmed(node, commands[:1])
    node.execute(commands[1])
    node.execute(commands[2])
    publish(node, commands[1:])
    assert take_over(node) == commands[3:]


def test_an_older_entry_with_a_new_copys_value_drops_no_other_copy(node, commands):
    publish(node, commands[1:])
    execute_trimmed(node, commands[:1])
    node.execute(commands[4])
    node.execute(commands[1])
    assert take_over(node, commands[1]) == commands[2:4]


def test_equal_values_are_proposed_once_each(node, commands):
    publish(node, commands[:1] * 4)
    execute_trimmed(node, commands[:1] * 9)
    node.execute(commands[0])
    assert take_over(node, commands[0]) == commands[:1] * 3


def test_one_repeated_value_doubles_no_copy_that_the_leader_has_committed(node, commands):
    publish(node, [*commands, commands[0]])
    execute_trimmed(node, commands)
    node.execute(commands[0])
    publish(node, later := commands[1:2])
    assert take_over(node, commands[0], has_drained=True) == later


def test_a_leader_that_ran_out_of_time_loses_no_equal_value(node, commands):
    publish(node, commands[:1] * 5)
    execute_trimmed(node, commands[:1])
    assert take_over(node, commands[0]) == commands[:1] * 4


def test_a_late_copy_of_the_last_trimmed_decision_shows_that_the_earlier_ones_are_decided(node, commands):
    publish(node, commands[:2])
    execute_trimmed(node, commands[:3])
    publish(node, commands[2:3])
    assert set(take_over(node, commands[2])).isdisjoint(commands[:2])


def test_a_full_queue_doubles_no_copy_that_the_leader_has_committed(node, commands, monkeypatch):
    monkeypatch.setattr("redpaxos.replica.requests.commands._ANONYMOUS_COUNT", 3)
    publish(node, commands)
    execute_trimmed(node, commands[:4])
    node.execute(commands[4])
    assert take_over(node, commands[4], has_drained=True) == []


def test_copies_that_have_waited_for_the_start_are_sorted_out_alike(node, commands):
    node.handler.expects_delayed_proposals = True
    execute_trimmed(node, commands[:2])
    publish(node, commands)
    assert take_over(node, commands[1]) == commands[2:]


def test_a_long_catch_up_makes_the_successor_drop_no_new_proposal(node, commands):
    node.execute(*(Command("", b'"%d"' % number) for number in range(10_001)))
    publish(node, commands[:2])
    take_over(node)
    publish(node, commands[2:])
    assert node.proposed == commands


def test_a_proposal_that_may_be_decided_is_not_finally_refused_for_its_size():
    node = Proposer(value_bytes=4)
    node.handler.expects_delayed_proposals = True
    execute_trimmed(node, [large := Command("", b"12345")])
    node.lead()
    node.publish(large)
    assert node.answers() == ["unknown"]


def test_a_handover_to_another_node_does_not_count_at_a_later_failover(node, commands):
    node.receive(Resigned(COMPETING_BALLOT), "p2")
    node.receive(Following("p3"))
    publish(node, commands)
    execute_trimmed(node, commands[:1])
    node.lead()
    assert node.proposed == []


@pytest.mark.parametrize(
    "append", [Append("", (b"1",), if_last_revision=3), Append("", (b"1",), parts=(Part("ann", 1, 1),))]
)
def test_a_refused_conditional_append_is_not_proposed_after_a_planned_handover(node, append):
    node.publish(append)
    node.execute(outline_of(append), Trim(1, 1))
    node.publish(later := replace(append, if_last_revision=4))
    assert take_over(node) == [later]
