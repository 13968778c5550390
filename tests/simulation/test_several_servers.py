"""Simulated clusters over two servers, which choose their paths with the production code."""

from itertools import product

import pytest

from redpaxos.protocol.groups import LOG
from redpaxos.simulation.runs.simulation import Simulation
from redpaxos.simulation.scenarios.fault_kinds import ONE_CUT_OFF, OUTAGES
from redpaxos.simulation.scenarios.plan import LEADER, ClientPlan, Fault, LinkPlan, NodePlan, Plan, Request
from redpaxos.transport.paths import Paths
from tests.simulation.link_graph_run import GraphRun, all_graphs, names_of
from tests.simulation.link_graphs import faults_under

NAMES = names_of(3)
SOME_OR_ALL = [9, pytest.param(1, marks=pytest.mark.prove)]


@pytest.mark.parametrize("step", SOME_OR_ALL)
@pytest.mark.slow
def test_the_graphs_of_three_nodes_over_two_servers(step):
    assert faults_under(3, list(all_graphs(3))[::step], server_count=2) == []


@pytest.mark.parametrize("step", SOME_OR_ALL)
@pytest.mark.parametrize("has_leader", [False, True])
@pytest.mark.slow
def test_whichever_servers_each_node_reaches_the_log_progresses_as_far_as_the_links_allow(step, has_leader):
    for seed, unreached in list(enumerate(product([(), (0,), (1,), (0, 1)], repeat=3)))[::step]:
        run = GraphRun(3, seed, server_count=2)
        if has_leader:
            run.settle()
        assert run.judge_reach(dict(zip(NAMES, unreached, strict=True))).fault == "", unreached


def longest_pause(kind):
    """Return the longest time between two responses to a busy client, while the first server has this fault."""
    requests = tuple(Request(1.0, "propose", "", f"id{number}", b"1") for number in range(60))
    fault = Fault(1.3, kind, (LEADER,) if kind == ONE_CUT_OFF else (), 5.0)
    links, clients = LinkPlan(delay_seconds=0.003, server_count=2), (ClientPlan("c1", requests),)
    plan = Plan(
        1,
        tuple(map(NodePlan, NAMES)),
        NAMES,
        links=links,
        clients=clients,
        faults=(fault,),
        calm_seconds=0.0,
        is_admitted=True,
    )
    simulation = Simulation(plan)
    world, counts = simulation.world, []
    for step in range(300):
        world.at(step / 100, lambda: counts.append(len(simulation.clients[0].told)))
    result = simulation.run()
    assert (result.violation, result.outcomes) == (None, {"DONE": 60})
    assert max(node.stores["log"].round_used(LOG) for node in simulation.nodes.values()) == 1
    return max(counts.count(count) for count in range(1, 60)) / 100


@pytest.mark.slow
@pytest.mark.parametrize("kind", OUTAGES)
def test_a_fault_of_the_busy_server_costs_no_election_and_no_retry(kind):
    assert longest_pause(kind) < 0.25


def test_paths_that_never_resend_are_found(monkeypatch):
    monkeypatch.setattr(Paths, "review", lambda paths, now: [])
    assert longest_pause("one server frozen") >= 0.25
