"""A rule with two independent safeguards still holds in a healthy cluster if one of them is removed."""

from redpaxos.simulation.runs.simulation import run
from redpaxos.simulation.scenarios.plan import ClientPlan, NodePlan, Plan, Request

NAMES = ("n1", "n2", "n3")


def test_a_retried_command_is_executed_once() -> None:
    clients = (
        ClientPlan("c0", (Request(1.0, "propose", "", "same", b"0"),)),
        ClientPlan("c1", (Request(2.0, "propose", "", "same", b"0"),)),
    )
    plan = Plan(
        seed=1, nodes=tuple(map(NodePlan, NAMES)), members=NAMES, core=NAMES, clients=clients, chaos_seconds=3.0
    )
    result = run(plan=plan)
    assert result.violation is None, result.report()
    assert set(result.outcomes) == {"DONE"}
