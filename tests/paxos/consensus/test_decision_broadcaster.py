"""The decision broadcaster: it sends the other learners what was decided at this node's ballot, and nothing else."""

import pytest

from redpaxos.paxos.consensus.decision_broadcaster import BROADCAST, UNSENT_BYTES, UNSENT_COUNT, DecisionBroadcaster
from redpaxos.paxos.context import CycleTime
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.effects import LEARNERS, NOTHING, CancelTimer, Effects, Send, StartTimer
from redpaxos.protocol.groups import LOG, decree_group
from redpaxos.protocol.messages.local import HEARTBEAT, Chosen, Deposed, Elected, Executed, Expired, SlotsAwaited
from redpaxos.protocol.messages.wire import Decided
from redpaxos.protocol.values import Command, Entry
from tests.helpers.node_context import BLUE, COMPETING_BALLOT, FIRST, SETTINGS, batch, context

SECOND = Ballot(2, "p1")
WAIT = Effects(timers=(StartTimer(BROADCAST, SETTINGS.commit_linger_seconds),))
WAIT_LONG = Effects(timers=(StartTimer(BROADCAST, SETTINGS.heartbeat_seconds),))


class Stage:
    """A decision broadcaster whose node leads with FIRST, and which has just sent a decision."""

    def __init__(self, group: str = LOG) -> None:
        self.time = CycleTime()
        self.broadcaster = DecisionBroadcaster(group, context("p1", time=self.time))
        self.time.milliseconds = 1000
        self.broadcaster.handle("p1", Elected(FIRST, 0))
        self.broadcast_at(1000)

    def choose(self, *slots: int, ballot: Ballot = FIRST) -> None:
        """Choose a value in each of these slots."""
        for slot in slots:
            assert self.broadcaster.handle("p1", Chosen(slot, ballot, batch(BLUE))) == NOTHING

    def broadcast_at(self, milliseconds: int) -> None:
        """Advance the clock to this time, and send a decision."""
        self.time.milliseconds = milliseconds
        self.choose(9)
        assert self.broadcaster.flush() == Effects(send=decided(9))


def decided(*slots: int, ballot: Ballot = FIRST) -> tuple[Send, ...]:
    """Return the messages that send these decisions to the other learners."""
    return tuple(Send(LEARNERS, Decided(ballot, slot, batch(BLUE))) for slot in slots)


@pytest.fixture
def stage() -> Stage:
    return Stage()


def test_without_decisions_nothing_is_sent(stage: Stage) -> None:
    assert stage.broadcaster.flush() == NOTHING


def test_a_node_that_never_led_sends_nothing() -> None:
    broadcaster = DecisionBroadcaster(LOG, context("p1"))
    assert broadcaster.flush() == NOTHING
    broadcaster.handle("p1", Chosen(0, COMPETING_BALLOT, batch(BLUE)))
    assert broadcaster.flush() == NOTHING


def test_a_decision_is_sent_immediately_unless_another_was_just_sent(stage: Stage) -> None:
    stage.choose(0)
    assert stage.broadcaster.flush() == WAIT
    stage.time.milliseconds = 1004
    assert stage.broadcaster.flush() == NOTHING
    stage.time.milliseconds = 1005
    assert stage.broadcaster.flush() == Effects(send=decided(0), timers=(CancelTimer(BROADCAST),))
    stage.time.milliseconds = 1010
    stage.choose(1)
    assert stage.broadcaster.flush() == Effects(send=decided(1))


def test_decisions_within_a_moment_are_sent_together(stage: Stage) -> None:
    stage.choose(0)
    assert stage.broadcaster.flush() == WAIT
    stage.choose(1)
    assert stage.broadcaster.flush() == NOTHING
    assert stage.broadcaster.handle("p1", Expired("retry")) == NOTHING
    assert stage.broadcaster.handle("p1", Expired(BROADCAST)) == Effects(send=decided(0, 1))
    assert stage.broadcaster.handle("p1", Expired(BROADCAST)) == NOTHING
    assert stage.broadcaster.flush() == NOTHING


def test_each_decision_is_sent_once(stage: Stage) -> None:
    stage.choose(0)
    stage.broadcaster.flush()
    stage.broadcaster.handle("p1", Expired(BROADCAST))
    stage.choose(1)
    assert stage.broadcaster.flush() == WAIT
    assert stage.broadcaster.handle("p1", Expired(BROADCAST)) == Effects(send=decided(1))


def test_decisions_at_another_ballot_are_not_sent(stage: Stage) -> None:
    stage.choose(0, 1, ballot=COMPETING_BALLOT)
    assert stage.broadcaster.flush() == NOTHING
    stage.choose(2)
    assert stage.broadcaster.flush() == WAIT
    assert stage.broadcaster.handle("p1", Expired(BROADCAST)) == Effects(send=decided(2))


def test_a_new_term_also_sends_decisions_of_the_term_before(stage: Stage) -> None:
    stage.choose(0)
    stage.broadcaster.handle("p1", Elected(SECOND, 1))
    stage.choose(1, ballot=SECOND)
    stage.choose(2)
    assert stage.broadcaster.flush() == WAIT
    assert stage.broadcaster.handle("p1", Expired(BROADCAST)).send == (*decided(0), *decided(1, ballot=SECOND))


def test_a_deposed_leader_still_sends_its_decisions(stage: Stage) -> None:
    assert stage.broadcaster.handle("p1", Deposed(COMPETING_BALLOT)) == NOTHING
    stage.choose(0)
    stage.broadcaster.flush()
    assert stage.broadcaster.handle("p1", Deposed(COMPETING_BALLOT)) == Effects(
        send=decided(0), timers=(CancelTimer(BROADCAST),)
    )


def test_the_outcome_of_a_decree_is_sent_immediately() -> None:
    stage = Stage(decree_group("colour"))
    stage.choose(0)
    assert stage.broadcaster.flush() == Effects(send=decided(0))
    assert stage.broadcaster.flush() == NOTHING


def test_waiting_decisions_are_sent_before_a_heartbeat(stage: Stage) -> None:
    assert stage.broadcaster.handle("p1", Expired(HEARTBEAT)) == NOTHING
    stage.choose(0)
    stage.broadcaster.flush()
    assert stage.broadcaster.handle("p1", Expired(HEARTBEAT)) == Effects(
        send=decided(0), timers=(CancelTimer(BROADCAST),)
    )


def test_a_decision_that_a_fresh_read_on_another_node_needs_is_sent_immediately(stage: Stage) -> None:
    stage.choose(0)
    assert stage.broadcaster.flush() == WAIT
    assert stage.broadcaster.handle("p1", SlotsAwaited(2)) == Effects(send=decided(0), timers=(CancelTimer(BROADCAST),))
    stage.choose(1)
    assert stage.broadcaster.flush() == Effects(send=decided(1))
    stage.choose(2)
    assert stage.broadcaster.flush() == WAIT, "only slots below 2 are awaited"


def test_a_large_value_is_sent_immediately(stage: Stage) -> None:
    long = batch(Command("", b"x" * UNSENT_BYTES))
    stage.choose(0)
    stage.broadcaster.handle("p1", Chosen(1, FIRST, long))
    assert stage.broadcaster.flush() == Effects(send=(*decided(0), Send(LEARNERS, Decided(FIRST, 1, long))))


def test_values_that_are_large_together_are_sent_immediately(stage: Stage) -> None:
    half = batch(Command("", b"x" * (UNSENT_BYTES // 2)))
    for first in (0, 2):
        stage.broadcaster.handle("p1", Chosen(first, FIRST, half))
        assert stage.broadcaster.flush() == WAIT
        stage.broadcaster.handle("p1", Chosen(first + 1, FIRST, half))
        assert len(stage.broadcaster.flush().send) == 2


def test_the_number_of_decisions_held_back_is_bounded(stage: Stage) -> None:
    stage.choose(*range(UNSENT_COUNT - 1))
    assert stage.broadcaster.flush() == WAIT
    stage.choose(UNSENT_COUNT - 1)
    assert stage.broadcaster.flush().send == decided(*range(UNSENT_COUNT))


def test_decisions_that_no_other_node_awaits_are_held_back_for_a_heartbeat(stage: Stage) -> None:
    stage.broadcast_at(6000)
    stage.choose(0)
    assert stage.broadcaster.flush() == WAIT_LONG
    stage.time.milliseconds += round(1000 * SETTINGS.heartbeat_seconds) - 1
    assert stage.broadcaster.flush() == NOTHING
    stage.time.milliseconds += 1
    assert stage.broadcaster.flush() == Effects(send=decided(0), timers=(CancelTimer(BROADCAST),))


@pytest.mark.parametrize(("milliseconds", "wait"), [(14_999, WAIT), (15_000, WAIT_LONG)])
@pytest.mark.parametrize("reason", [SlotsAwaited(0), Elected(FIRST, 0)])
def test_the_pause_is_short_for_five_seconds_after_other_nodes_may_have_readers(
    stage: Stage, reason, milliseconds, wait
) -> None:
    stage.time.milliseconds = 10_000
    stage.broadcaster.handle("p1", reason)
    stage.broadcast_at(milliseconds)
    stage.choose(0)
    assert stage.broadcaster.flush() == wait


def test_a_request_for_digests_shortens_the_pause_once_and_an_entry_does_not(stage: Stage) -> None:
    stage.broadcast_at(6000)
    stage.choose(0)
    with_entry = Executed(0, FIRST, (Entry(1, 0, FIRST, "", b"1"),))
    assert stage.broadcaster.handle("p1", with_entry) + stage.broadcaster.flush() == WAIT_LONG
    stage.choose(1)
    assert stage.broadcaster.handle("p1", Executed(1, FIRST, (), digest=7)) + stage.broadcaster.flush() == WAIT
    stage.time.milliseconds += 1
    assert stage.broadcaster.flush() == NOTHING
    assert stage.broadcaster.handle("p1", Expired(BROADCAST)) == Effects(send=decided(0, 1))
    stage.choose(2)
    assert stage.broadcaster.flush() == WAIT_LONG
