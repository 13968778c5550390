"""A leader gives entries the time of its own clock, unless the members' clocks contradict it."""

import pytest

from redpaxos.paxos.consensus.majority_clock import MajorityClock
from redpaxos.paxos.context import CycleTime
from redpaxos.protocol.ballot import END_SLOT, ZERO
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import HEARTBEAT, Expired, StartCampaign
from redpaxos.protocol.messages.wire import Accept, Accepted, Heartbeat, Probe, ProbeReply, Promise, Submit
from redpaxos.protocol.slots.batch import decode_batch
from redpaxos.replica.assembly import assemble_proposer
from redpaxos.replica.fast_path import LeaderFastPath
from tests.helpers.node_context import BLUE, FIRST, MEMBERS, RED, context, empty_store, end_cycle

START = 1_800_000_000_000
YEAR = 365 * 86_400_000
OWN_HEARTBEAT = Expired(HEARTBEAT)


class Node:
    """A proposer's clock. An *error* is the number of milliseconds by which a time is ahead of the true time."""

    def __init__(self, error=0, members=MEMBERS):
        self.time = CycleTime()
        self.set_clock(error)
        self.context = context(members=members, time=self.time)
        self.clock = MajorityClock(self.context)

    def set_clock(self, error):
        self.time.unix_milliseconds = START + self.time.milliseconds + error

    def wait(self, milliseconds):
        self.time.milliseconds += milliseconds
        self.time.unix_milliseconds += milliseconds

    def receive(self, member, probed_at, time, number=1):
        self.clock.handle(member, ProbeReply(self.context.first_number + number, False, ZERO, 0, 0, probed_at, time))

    def probe(self, *errors):
        """Receive replies from a1, a2 and so on. A member whose error is None does not reply."""
        self.wait(1)
        for number, error in enumerate(errors, 1):
            if error is not None:
                self.receive(f"a{number}", self.time.milliseconds, START + self.time.milliseconds + error)

    def polls_after(self, milliseconds, message=OWN_HEARTBEAT):
        self.wait(milliseconds)
        return bool(self.clock.handle("p1", message).send)

    @property
    def error(self):
        return self.clock.time_for_next_batch() - START - self.time.milliseconds


@pytest.mark.parametrize(
    ("own", "members", "expected"),
    [
        (1000, (0, 0, 0), 1000),
        (-1000, (0, 0, 0), -1000),
        (1001, (0, 0, 0), 0),
        (-1001, (0, 0, 0), 0),
        (YEAR, (YEAR, 0, 5), 5),
        (-YEAR, (-YEAR, 0, 5), 0),
        (7, (YEAR, -YEAR, 0), 7),
        (YEAR, (YEAR, 0, None), 0),
        (0, (0, -YEAR, None), -YEAR),
        (YEAR, (YEAR, YEAR, 0, 0), 0),
        (0, (YEAR, YEAR, None, None, None), 0),
        (YEAR, (0, None, None), 0),
        (0, (YEAR,), 0),
        (YEAR, (0,), 0),
        (0, (-2 * START,), -START - 501),
    ],
)
def test_the_time_is_one_that_a_majority_has_reached(own, members, expected):
    node = Node(own, tuple(f"a{number + 1}" for number in range(len(members))))
    node.probe(*members)
    node.wait(500)
    assert node.error == expected


def test_a_single_node_follows_its_clock_immediately_and_never_polls():
    node = Node(members=("p1",))
    node.receive("p1", 0, START)
    node.set_clock(YEAR)
    assert node.error == YEAR
    assert not node.polls_after(YEAR)


@pytest.mark.parametrize("read_at", [0, 30_000])
def test_a_slow_round_trip_does_not_contradict_a_correct_clock(read_at):
    node = Node()
    node.wait(30_000)
    for member in MEMBERS:
        node.receive(member, 0, START + read_at)
    assert node.error == 0


def test_replies_from_non_members_to_other_incarnations_and_to_earlier_probes_do_not_count():
    node = Node(YEAR)
    node.probe(YEAR, 0)
    node.receive("a4", 1, START + YEAR)
    node.receive("a3", 1, START + YEAR, number=-1)
    node.receive("a2", 0, START + YEAR)
    assert node.error == 0


def test_a_jump_forward_is_followed_once_a_majority_shows_it():
    node = Node()
    node.probe(0, 0, 0)
    node.set_clock(YEAR)
    assert node.error == 0
    assert node.polls_after(0)
    node.probe(YEAR, YEAR, 0)
    assert node.error == YEAR


def test_a_jump_back_is_followed_until_a_majority_contradicts_it():
    node = Node()
    node.probe(0, 0, 0)
    node.set_clock(-YEAR)
    assert node.error == -YEAR
    node.probe(-YEAR, 0, 0)
    assert node.error == 0


def test_clocks_that_are_ahead_one_after_another_are_no_majority():
    node = Node()
    node.probe(0, 0, YEAR)
    node.probe(YEAR, 0, None)
    assert node.error == 0


def test_the_last_reading_of_a_failed_member_outvotes_a_clock_that_is_behind():
    node = Node()
    node.probe(0, -YEAR, 0)
    node.probe(0, -YEAR, None)
    assert node.error == 0


@pytest.mark.parametrize(
    ("own", "message", "milliseconds"),
    [
        (0, OWN_HEARTBEAT, 60_000),
        (0, Heartbeat(FIRST, 0), 60_000),
        (YEAR, OWN_HEARTBEAT, 1000),
        (YEAR, Heartbeat(FIRST, 0), 10_000),
    ],
)
def test_polls_are_rare_while_a_majority_agrees(own, message, milliseconds):
    node = Node(own)
    node.probe(0, 0, YEAR)
    assert not node.polls_after(milliseconds - 1, message)
    assert not node.polls_after(1, Expired("another timer"))
    assert node.polls_after(0, message)
    assert not node.polls_after(0, message)


def test_an_unanswered_poll_is_repeated():
    node = Node()
    node.probe(0, 0, 0)
    assert node.polls_after(60_000)
    assert node.polls_after(1000)


def stepped(error=YEAR):
    """Return a node whose clock has just stepped, after all members have agreed with it."""
    node = Node()
    node.probe(0, 0, 0)
    node.wait(10)
    assert not node.clock.awaits_readings()
    node.set_clock(error)
    return node


@pytest.mark.parametrize("others", [0, YEAR])
def test_after_a_step_a_batch_waits_for_new_readings_of_a_majority(others):
    node = stepped()
    assert node.clock.awaits_readings()
    assert [len(node.clock.request_readings().send) for _ in range(2)] == [1, 0]
    node.receive("a1", 11, START + 11 + YEAR)
    assert node.clock.awaits_readings()
    node.receive("a2", 11, START + 11 + others)
    assert (node.clock.awaits_readings(), node.error) == (False, others)


def test_replies_from_before_a_step_neither_end_the_wait_nor_replace_the_poll():
    node = stepped()
    for member in MEMBERS:
        node.receive(member, 5, START + 5)
    assert node.clock.awaits_readings()
    assert node.clock.request_readings().send


def test_polls_continue_after_a_step_until_a_delay_can_start():
    node = stepped()
    assert node.clock.request_readings().send
    node.receive("a1", 11, START + 11 + YEAR)
    node.receive("a2", 5, START + 11 + YEAR)  # A late reply to a probe from before the step.
    assert node.clock.start_of_delay() is None
    assert node.polls_after(1000)


def test_a_step_back_delays_no_batch():
    assert not stepped(-YEAR).clock.awaits_readings()


def test_a_clock_that_keeps_stepping_delays_batches_only_for_a_second():
    node = stepped()
    waits = []
    for years in range(1, 5):
        node.set_clock(years * YEAR)
        waits.append(node.clock.awaits_readings())
        node.wait(500)
    assert (waits, node.error) == ([True, True, False, False], 0)


def test_a_step_is_measured_from_the_last_readings():
    node = stepped(-900)
    node.probe(-900, -900, -900)
    node.wait(1)
    node.set_clock(900)
    assert node.clock.awaits_readings()


def test_after_all_clocks_have_stepped_a_leader_polls_and_then_proposes_their_time():
    store, leader = empty_store(), context()
    leader.cluster_id.known = "0123456789abcdef"
    time = leader.time
    time.unix_milliseconds = START
    roles = assemble_proposer(leader, LOG, store)

    def receive(message, *sources):
        cycles = [end_cycle(store, roles, roles.handle(source, message)) for source in sources]
        return [send.message for effects in cycles for send in effects.send]

    def reading():
        return ProbeReply(leader.first_number + 1, True, ZERO, 0, 0, time.milliseconds, time.unix_milliseconds)

    receive(reading(), *MEMBERS)
    (prepare,) = receive(StartCampaign(ZERO), "p1")
    receive(Promise(prepare.ballot, 0, END_SLOT, ()), *MEMBERS)
    receive(Submit((RED,), 1, 1), "c")
    receive(Accepted(prepare.ballot, 0, 0), *MEMBERS)
    fast_path = LeaderFastPath(leader, roles)
    request = Submit((BLUE,), 2, 1)
    assert fast_path.fits("c", request)
    time.milliseconds += 1
    time.unix_milliseconds = START + YEAR
    assert not fast_path.fits("c", request)
    assert list(map(type, receive(request, "c") + receive(reading(), "a1"))) == [Probe]
    accepts = [message for message in receive(reading(), "a2") if isinstance(message, Accept)]
    assert {decode_batch(accept.value).time for accept in accepts} == {START + YEAR}


@pytest.mark.parametrize(
    ("own", "errors", "expected"),
    [
        (0, (0, 0, YEAR), 0),
        (YEAR, (YEAR, 0, 0), 0),
        (-5000, (-5000, 0, None), 0),
        (0, (0, 5000, None), 5000),
        (-YEAR, (-YEAR, 0), -YEAR),
    ],
)
def test_a_delay_starts_at_the_later_time_when_in_doubt(own, errors, expected):
    node = Node(own, MEMBERS[: len(errors)])
    node.probe(*errors)
    assert node.clock.start_of_delay() == START + node.time.milliseconds + expected


@pytest.mark.parametrize(("own", "other"), [(0, YEAR), (YEAR, 0), (-YEAR, 0), (0, -YEAR)])
def test_a_delay_waits_for_the_clock_that_decides_between_two_distant_times(own, other):
    node = Node(own)
    node.probe(own, other, None)
    assert node.clock.start_of_delay() is None
    node.wait(1000)
    node.probe(own, other, 0)
    assert node.clock.start_of_delay() == START + node.time.milliseconds


def test_a_delay_does_not_start_at_a_clock_that_alone_was_set_back():
    node = Node()
    node.probe(0, 0, 0)
    node.wait(10)
    node.set_clock(-YEAR)
    assert node.clock.start_of_delay() is None
    for member in MEMBERS:
        node.receive(member, 5, START + 5)
    assert node.clock.start_of_delay() is None
    node.probe(-YEAR, 0, 0)
    assert node.clock.start_of_delay() == START + node.time.milliseconds
