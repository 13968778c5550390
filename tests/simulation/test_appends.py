"""Simulated clusters keep the promises of conditional, batched and ordered appends."""

import json
from collections import Counter
from random import Random

import pytest
from msgspec.structs import replace

from redpaxos.protocol.settings import Settings
from redpaxos.simulation.runs.simulation import Simulation, run
from redpaxos.simulation.scenarios.plan import Fault, NodePlan, Plan
from redpaxos.simulation.scenarios.swarm import draw
from redpaxos.simulation.scenarios.targeted.appends import appending
from redpaxos.simulation.scenarios.targeted.forgetting import truncating
from tests.simulation.appends import coverage, plan_with_appends

NAMES = ("n1", "n2", "n3")


def without_faults(seed: int) -> Plan:
    """Return a plan in which only the clients' requests compete."""
    settings = Settings(heartbeat_seconds=0.1, election_timeout_seconds=0.2, election_jitter_seconds=0.05)
    nodes = tuple(map(NodePlan, NAMES))
    plan = Plan(seed, nodes, NAMES, settings, core=NAMES, chaos_seconds=3.0, is_admitted=True, is_founded=True)
    return appending(plan, Random(seed))


@pytest.mark.slow
def test_every_kind_of_append_is_executed_and_gets_a_correct_response():
    counts = Counter()
    for seed in range(12):
        result = run(plan=without_faults(seed))
        assert result.violation is None, result.report()
        counts += coverage(result)
    kinds = {"values", "if_last_revision", "after", "all three", "conditional without id", "conflict", "missing"}
    assert kinds <= set(counts)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_without_faults_each_published_append_gets_an_answer(seed):
    simulation = Simulation(without_faults(seed))
    inspect = simulation.network.inspect
    asked, answered = set(), set()

    def note(endpoint, channel, payload):
        if channel.endswith(":propose") and "reply" in (request := json.loads(payload)):
            asked.add(request["reply"])
        elif ":reply:" in channel:
            answered.add(channel.rpartition(":")[2])
        return inspect(endpoint, channel, payload)

    simulation.network.inspect = note
    assert simulation.run().violation is None
    assert asked
    assert answered == asked


@pytest.mark.slow
def test_appends_keep_their_promises_through_faults_trims_and_upgrades():
    counts = Counter()
    for seed in range(12):
        result = run(plan=plan_with_appends(seed))
        assert result.violation is None, result.report()
        counts += coverage(result)
    assert min(counts["conflict"], counts["missing"], counts["runs with expired ids"]) > 0


def test_the_general_search_draws_appends_too():
    verbs = {request.verb for plan in map(draw, range(60)) for client in plan.clients for request in client.requests}
    assert {"append", "door-append"} <= verbs


@pytest.mark.slow
@pytest.mark.parametrize(
    "seed", [100872, 100623], ids=["a new leader recovers refused copies", "a published append is cut short"]
)
def test_a_run_that_once_failed_keeps_all_invariants(seed):
    result = run(plan=plan_with_appends(seed))
    assert result.violation is None, result.report()


@pytest.mark.slow
def test_a_proposer_need_not_lead_while_the_only_copy_of_some_slots_is_stopped():
    layout = NodePlan("a1", ("acceptor",)), NodePlan("p1", ("proposer",)), NodePlan("p2", ("proposer",))
    plan = truncating(without_faults(0), Random(0), layout)
    simulation = Simulation(replace(plan, faults=(Fault(0.0, "crash", ("p2",), seconds=60.0),), core=("a1", "p2")))
    result = simulation.run()
    assert result.violation is None, result.report()
    assert not simulation.nemesis.must_progress
