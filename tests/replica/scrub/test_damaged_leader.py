"""A leader gives way to a node that keeps asking for its damaged row."""

import pytest

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.leadership import TakeOver
from redpaxos.protocol.messages.local import StepDown
from redpaxos.protocol.messages.wire import AskChosen
from redpaxos.protocol.store.damage import Damage
from redpaxos.protocol.store.records import Repaired, Truncated
from redpaxos.protocol.values import Command
from tests.helpers.node_context import FIRST
from tests.replica.requests.append_leader import Leader

ROW = Damage("learned", LOG, 1)


@pytest.fixture
def leader():
    node = Leader()
    node.propose(Command("a", b"1"))
    node.propose(Command("b", b"2"))
    return node


def damage(leader):
    assert leader.store.flip_bit(ROW)
    assert leader.receive(AskChosen(ROW.slot), "p2") == []


def takeover_seconds(leader, slot=ROW.slot):
    """Ask for a slot once a second, and return the seconds in which the leader asks the node to take over."""
    seconds = []
    for second in range(30):
        if TakeOver(FIRST) in leader.receive(AskChosen(slot), "p2"):
            seconds.append(second)
        leader.context.time.milliseconds += 1000
    return seconds


def test_the_wait_before_each_takeover_doubles(leader):
    damage(leader)
    assert takeover_seconds(leader) == [2, 4, 8, 16]


def test_a_node_that_needs_another_slot_does_not_take_over(leader):
    damage(leader)
    assert takeover_seconds(leader, ROW.slot + 1) == []


def test_a_former_leader_asks_for_no_takeover(leader):
    damage(leader)
    leader.receive(StepDown())
    assert takeover_seconds(leader) == []


@pytest.mark.parametrize("is_repaired", [True, False])
def test_a_repaired_or_truncated_row_causes_no_takeover(leader, is_repaired):
    (row,) = leader.store.learned(LOG, ROW.slot, 0)
    repaired = Repaired(LOG, row.slot, row.ballot, row.value, row.first_revision, row.command_count, row.notes)
    damage(leader)
    leader.store.write([repaired if is_repaired else Truncated(LOG, ROW.slot + 1)], sync=True)
    assert takeover_seconds(leader) == []
