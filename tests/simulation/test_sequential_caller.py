"""With a sequential caller, frames take the fast paths and proposals go to a thrifty quorum."""

from collections import Counter

import pytest
from msgspec.structs import replace

from redpaxos.protocol.messages.codec import Envelope
from redpaxos.protocol.messages.wire import Accepted
from redpaxos.simulation.runs.simulation import run
from redpaxos.simulation.scenarios.fault_kinds import (
    AFTER,
    BEFORE,
    CLONED,
    ERROR,
    MEMORY_REVERTED,
    ON_FAST_PATH,
    OWN_VOTE,
    REVERTED,
    THRIFTY_PROPOSAL,
    THRIFTY_TIMEOUT,
    VISIT,
)
from redpaxos.simulation.scenarios.plan import Fault
from redpaxos.simulation.scenarios.swarm import draw, draw_sequential
from redpaxos.simulation.scenarios.targeted.sequential import BYSTANDER, LEADING, THRIFTY_MEMBER, copy_under_caller

SHORT_PATHS = {ON_FAST_PATH, OWN_VOTE, VISIT, THRIFTY_PROPOSAL}
HEALTHY = replace(copy_under_caller(0, CLONED, LEADING, 0.1), faults=())
AMID_THE_CALLS = 1.05


def checked_run(plan):
    result = run(plan=plan)
    assert result.violation is None, result.report()
    return result


@pytest.mark.slow
def test_one_caller_takes_every_fast_path_under_faults():
    fired = Counter()
    # Only about one seed in ten silences a partner while a proposal waits for it.
    for seed in range(60):
        fired.update(checked_run(draw_sequential(seed)).fired)
        if seed >= 3 and THRIFTY_TIMEOUT in fired:
            break
    assert set(fired) >= {*SHORT_PATHS, THRIFTY_TIMEOUT}


def test_ordinary_seeds_draw_one_caller_with_any_members_and_with_fast_paths_disabled():
    plans = [plan for plan in map(draw, range(300)) if any(client.name.startswith("caller") for client in plan.clients)]
    assert len(plans) > 40
    assert {len(plan.members) for plan in plans} == {1, 2, 3, 4, 5}
    assert {plan.offers_frames for plan in plans} == {True, False}
    assert {plan.settings.quorum_first for plan in plans} == {True, False}
    assert {plan.busy_chance for plan in plans} >= {0.0, 1.0}


@pytest.mark.parametrize(
    ("plan", "taken"),
    [
        pytest.param(HEALTHY, SHORT_PATHS, id="as in production"),
        pytest.param(replace(HEALTHY, offers_frames=False), {VISIT, THRIFTY_PROPOSAL}, id="a user's transport"),
        pytest.param(replace(HEALTHY, busy_chance=1.0), {THRIFTY_PROPOSAL}, id="busy actors"),
        pytest.param(
            replace(HEALTHY, settings=replace(HEALTHY.settings, quorum_first=False)),
            {ON_FAST_PATH, OWN_VOTE, VISIT},
            id="no partners",
        ),
    ],
)
@pytest.mark.slow
def test_a_plan_decides_which_fast_paths_are_taken(plan, taken):
    assert SHORT_PATHS & set(checked_run(plan).fired) == taken


def slots_voted_in(result, name):
    """Return the slots for which the trace shows that the leader got this member's vote."""
    envelopes = [
        what for _, who, what in result.trace.notes if who == f"{name} -> {LEADING}" and isinstance(what, Envelope)
    ]
    votes = [
        group_message.message
        for envelope in envelopes
        for group_message in envelope.messages
        if isinstance(group_message.message, Accepted)
    ]
    return {slot for vote in votes for slot in range(vote.first_slot, vote.last_slot + 1)}


def test_the_trace_shows_each_own_vote_of_the_leader_and_few_of_the_bystander():
    result = checked_run(HEALTHY)
    slots = set(range(result.log.chosen_through))
    assert result.fired[OWN_VOTE] > len(slots) / 3
    assert slots_voted_in(result, LEADING) == slots
    assert slots_voted_in(result, THRIFTY_MEMBER) == slots
    assert len(slots_voted_in(result, BYSTANDER)) < len(slots) / 2


@pytest.mark.slow
@pytest.mark.parametrize("name", [LEADING, THRIFTY_MEMBER])
@pytest.mark.parametrize("kind", [BEFORE, AFTER, ERROR, "power cut while sending", "pause"])
def test_a_voter_may_fail_between_two_operations_on_the_fast_path(kind, name):
    assert checked_run(replace(HEALTHY, faults=(Fault(AMID_THE_CALLS, kind, (name,), 0.1),))).fired[kind]


def test_a_slow_disk_keeps_the_own_vote_off_the_leaders_thread():
    """An unsynced write is fast on any disk, so it must not re-enable inline voting."""
    # Another node, whose disk is fast, must not lead even for a while.
    nodes = tuple(replace(node, priority=int(node.name == LEADING)) for node in HEALTHY.nodes)
    fired = checked_run(replace(HEALTHY, nodes=nodes, faults=(Fault(0.0, "slow disk", (LEADING,), 9.0, 0.004),))).fired
    assert fired[ON_FAST_PATH] > 20
    assert not fired[OWN_VOTE]


@pytest.mark.slow
@pytest.mark.parametrize("name", [LEADING, THRIFTY_MEMBER, BYSTANDER])
@pytest.mark.parametrize("kind", [REVERTED, MEMORY_REVERTED, CLONED])
def test_a_copy_of_any_member_stops_under_one_caller(kind, name):
    fired = checked_run(copy_under_caller(0, kind, name, 0.15)).fired
    assert fired["copy stopped"] == 1
    assert not fired["original stopped"]
    assert not fired["quorum without a witness"]


def test_a_reverted_leader_that_learns_its_forgotten_proposal_stops_as_a_stale_store():
    """No member has recorded the later votes of its acceptor yet, so only the chosen slot reveals the rollback."""
    # In most runs, rollback detection comes first.
    for seed in range(9, 60):
        plan = copy_under_caller(seed, MEMORY_REVERTED, LEADING, 0.02)
        result = checked_run(replace(plan, settings=replace(plan.settings, quorum_first=False)))
        if any("chosen with another value than proposed" in line for line in result.trace.lines()):
            break
    else:
        pytest.fail("no reverted leader has learned its forgotten proposal")
    assert result.fired["copy stopped"] == 1
