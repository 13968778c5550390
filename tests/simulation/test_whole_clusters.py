"""Whole clusters of the production actors keep every invariant under faults, whatever the seed."""

import hashlib
import os
import subprocess
import sys
from pathlib import Path

import pytest
from msgspec import json

from redpaxos.protocol.quorum import majority
from redpaxos.protocol.releases import OLDEST_RELEASE
from redpaxos.simulation.runs.campaign import SEEDS_PER_PART, Campaign, Totals, core_count
from redpaxos.simulation.runs.rounds import draw_rounds
from redpaxos.simulation.runs.simulation import run
from redpaxos.simulation.scenarios.fault_kinds import CONSEQUENCES, FAULTS
from redpaxos.simulation.scenarios.plan import ROUNDS, WALK, ClientPlan, NodePlan, Plan, Request
from redpaxos.simulation.scenarios.swarm import draw

pytestmark = pytest.mark.slow

SCHEDULES = [
    (ROUNDS, 4),
    pytest.param(WALK, 10, marks=pytest.mark.slow),
    pytest.param(WALK, 50, marks=pytest.mark.slow),
    pytest.param(ROUNDS, 20, marks=pytest.mark.slow),
]
"""How many seeds to run with each scheduler; `make prove` runs a million."""

FINGERPRINT = """
import hashlib
from redpaxos.simulation.scenarios.swarm import draw
from redpaxos.simulation.runs.rounds import draw_rounds
from redpaxos.simulation.runs.simulation import run
on_files = next(seed for seed in range(1000) if draw(seed).has_real_stores)
walks = [(seed, "walk") for seed in (3, 7, 20, 46, on_files)]
for seed, scheduler in (*walks, (3, "rounds"), (4, "rounds")):
    result = run(seed, scheduler=scheduler)
    print(seed, result.step_count, hashlib.sha256("\\n".join(result.trace.lines()).encode()).hexdigest())
"""


def summary_of(scheduler: str, run_count: int) -> Totals:
    """Run the first seeds on all cores."""
    campaign = Campaign(0, run_count, scheduler)
    assert sum(1 for _ in campaign.run_remaining(core_count())) == -(-run_count // SEEDS_PER_PART)
    return campaign.summary


@pytest.mark.timeout(300)
@pytest.mark.parametrize(("scheduler", "run_count"), SCHEDULES)
def test_no_invariant_breaks_and_the_core_progresses(scheduler: str, run_count: int) -> None:
    """Simulates whole clusters, one for each seed."""
    summary = summary_of(scheduler, run_count)
    assert summary.violations == {}
    assert summary.run_count == run_count
    assert summary.chosen_count > 4 * summary.run_count
    assert summary.packed_count > 0
    assert set(summary.fired) <= set(FAULTS) | set(CONSEQUENCES)


@pytest.mark.prove
@pytest.mark.timeout(900)
def test_every_kind_of_fault_takes_effect_and_every_outcome_occurs() -> None:
    summary = summary_of(WALK, 1000)
    assert [name for name in FAULTS if not summary.fired[name]] == []
    assert {"DONE", "NOT_DONE", "UNKNOWN", "UNDECIDED", "REJECTED"} <= set(summary.outcomes)


def test_the_same_seed_gives_the_same_trace_whatever_the_hash_seed() -> None:
    """Each hash seed needs an interpreter of its own."""
    prints = {
        subprocess.run(
            [sys.executable, "-c", FINGERPRINT],
            env={**os.environ, "PYTHONHASHSEED": hash_seed},
            check=True,
            capture_output=True,
        ).stdout
        for hash_seed in ("0", "4711")
    }
    assert len(prints) == 1


def test_the_same_seed_gives_the_same_trace_again_in_one_process() -> None:
    def fingerprint(seed: int) -> str:
        return hashlib.sha256("\n".join(run(seed).trace.lines()).encode()).hexdigest()

    assert [fingerprint(seed) for seed in (1, 2, 3)] == [fingerprint(seed) for seed in (1, 2, 3)]


def test_a_plan_can_be_written_and_read() -> None:
    for plan in (draw(12), draw_rounds(12)):
        assert run(plan=json.decode(json.encode(plan), type=Plan)).step_count == run(plan=plan).step_count


def test_callers_that_share_an_id_may_each_ask_as_often_as_one_alone():
    result = run(688510249)
    assert result.violation is None, result.report()


def test_a_slow_former_leader_catches_up_in_the_recovery_phase():
    """It has a backlog of messages, and would never work it off with one message a cycle."""
    plan = json.decode((Path(__file__).parent / "slow_former_leader.json").read_bytes(), type=Plan)
    assert run(plan=plan).violation is None


def test_a_leader_whose_window_exceeds_its_learners_horizon_makes_progress():
    """Its proposals were lost.

    Without their values, its learner would ask the acceptors for one slot after the other.
    """
    plan = json.decode((Path(__file__).parent / "window_beyond_horizon.json").read_bytes(), type=Plan)
    assert run(plan=plan).violation is None


def test_a_candidate_that_gave_up_too_early_does_not_depose_one_leader_after_the_other():
    """On slow links its Prepare deposed each leader, whose few heartbeats made it as impatient as before."""
    plan = json.decode((Path(__file__).parent / "impatient_candidates.json").read_bytes(), type=Plan)
    assert run(plan=plan).violation is None


def test_plans_can_be_run_and_their_cores_can_progress() -> None:
    for plan in (*map(draw, range(300)), *map(draw_rounds, range(100))):
        plan.settings.checked()
        assert all(node.release == OLDEST_RELEASE for node in plan.nodes if node.upgraded_at is not None)
        acceptors = [name for name in plan.core if name in plan.members]
        assert majority(plan.members).accepted(acceptors)
        assert any("proposer" in node.roles for node in plan.nodes if node.name in plan.core)


def test_proposals_have_different_values_in_no_order() -> None:
    sorted_count = 0
    for plan in (*map(draw, range(200)), *map(draw_rounds, range(50))):
        requests = [
            request for client in plan.clients for request in client.requests if request.verb in ("propose", "decide")
        ]
        asked = {request.value: (request.key, request.id) for request in requests}
        assert all(asked[request.value] == (request.key, request.id) for request in requests)
        sorted_count += len(asked) > 2 and list(asked) == sorted(asked)
    assert sorted_count < 10


def test_a_healthy_cluster_responds_immediately_and_in_one_order() -> None:
    names = ("n1", "n2", "n3")
    clients = tuple(
        ClientPlan(f"c{number}", tuple(Request(1.0, "propose", "", f"c{number}-{count}", b"1") for count in range(10)))
        for number in range(3)
    )
    plan = Plan(
        seed=5, nodes=tuple(map(NodePlan, names)), members=names, core=names, clients=clients, chaos_seconds=2.0
    )
    result = run(plan=plan)
    assert result.violation is None, result.report()
    assert result.outcomes == {"DONE": 34}
    assert result.recovery_seconds < 0.5


def test_a_stopped_campaign_in_one_process_finds_the_same_as_a_whole_one_in_two(tmp_path: Path) -> None:
    """Forty clusters are simulated."""
    whole, halted = Campaign(0, 20), Campaign(0, 20)
    for _ in whole.run_remaining(2):
        pass
    next(halted.run_remaining(1))
    halted.save(tmp_path / "runs.json")
    resumed = Campaign.load(tmp_path / "runs.json")
    assert resumed.next_seed == SEEDS_PER_PART
    for _ in resumed.run_remaining(1):
        pass
    assert resumed.summary == whole.summary


def test_a_file_without_a_campaign_is_reported(tmp_path: Path) -> None:
    (tmp_path / "runs.json").write_text("{}")
    with pytest.raises(ValueError, match=r"runs\.json"):
        Campaign.load(tmp_path / "runs.json")
