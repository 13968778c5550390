"""A leader requests fewer heartbeat responses only while all members respond promptly.

It still detects a lost quorum just as quickly.
"""

from collections import defaultdict
from random import Random

import pytest

from redpaxos.paxos.election.candidate import Candidate
from redpaxos.paxos.election.echo_requests import EchoRequests
from redpaxos.protocol.messages.local import HEARTBEAT, Elected, Expired
from redpaxos.protocol.messages.wire import Echo, Heartbeat
from tests.helpers.node_context import FIRST, MEMBERS, context


def wanted_echoes(delay_of, *, count=12):
    """Return whether each heartbeat of a leader wants an echo, until it resigns.

    `delay_of(member, number)` says how many further heartbeats pass before an echo arrives. None loses the echo.
    """
    leader = Candidate(context(), 0)
    effects = leader.handle("p1", Elected(FIRST, 0))
    arrivals = defaultdict(list)
    wanted = []
    for number in range(count):
        heartbeat = effects.send[0].message
        if type(heartbeat) is not Heartbeat:
            break
        wanted.append(heartbeat.wants_echo)
        for member in MEMBERS if heartbeat.wants_echo else ():
            delay = delay_of(member, number)
            if delay is not None:
                arrivals[number + delay].append((member, Echo(FIRST, heartbeat.bit)))
        for member, echo in arrivals.pop(number, ()):
            leader.handle(member, echo)
        effects = leader.handle("p1", Expired(HEARTBEAT))
    return wanted


def test_only_the_first_heartbeat_after_a_check_wants_an_echo_while_all_answer_promptly():
    assert wanted_echoes(lambda member, number: 0) == [True, False, False] * 4


def test_every_heartbeat_wants_an_echo_while_a_member_is_silent():
    assert wanted_echoes(lambda member, number: None if member == MEMBERS[0] else 0) == [True] * 12


def test_lost_echoes_are_asked_for_again_before_the_next_check():
    wanted = wanted_echoes(lambda member, number: None if number in (3, 4) else 0)
    assert wanted == [True, False, False, True, True, True, True, False, False, True, False, False]


@pytest.mark.parametrize("delay", range(1, 10))
def test_a_late_echo_is_never_mistaken_for_a_prompt_one(delay):
    chance = Random(delay)
    # The network slows down step by step, and then its delay fluctuates.
    wanted = wanted_echoes(lambda member, number: min(number // 6, delay + chance.randrange(2)), count=200)
    assert wanted[6:] == [True] * 194


@pytest.mark.parametrize("cut_at", range(3, 9))
def test_a_leader_without_a_quorum_resigns_at_the_same_heartbeat_as_if_every_heartbeat_wanted_an_echo(
    cut_at, monkeypatch
):
    def delay_of(member, number):
        return 0 if number < cut_at else None

    heartbeat_count = len(wanted_echoes(delay_of, count=30))
    monkeypatch.setattr(EchoRequests, "complete", lambda self, heartbeat, follows_check: heartbeat)
    assert wanted_echoes(delay_of, count=30) == [True] * heartbeat_count
    assert heartbeat_count < 30
