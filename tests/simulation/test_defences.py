"""One rule with two independent guards: a healthy cluster keeps it, even without one of the guards."""

from redpaxos.simulation.runs.simulation import run
from redpaxos.simulation.scenarios.plan import ClientPlan, NodePlan, Plan, Request

NAMES = ("n1", "n2", "n3")


def test_a_command_that_is_asked_for_again_is_executed_once() -> None:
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
