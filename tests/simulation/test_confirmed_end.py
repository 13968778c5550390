"""The log end reported to a client equals the length of the log, even during a failover."""

from redpaxos.protocol.messages.wire import OutcomeKind
from redpaxos.simulation.runs.simulation import run
from redpaxos.simulation.scenarios.plan import ClientPlan, Fault, NodePlan, Plan, Request
from tests.verification.mutations.catalogue.all import BY_NAME
from tests.verification.mutations.mutant import mutated

NAMES = ("n1", "n2", "n3")

DEPOSED_LEADER = Plan(
    seed=1,
    nodes=(NodePlan("n1", priority=2), NodePlan("n2"), NodePlan("n3", priority=0)),
    members=NAMES,
    core=NAMES,
    clients=(
        ClientPlan("c1", (Request(0.5, "propose", "", "first", b"1"),)),
        ClientPlan("c2", (Request(3.0, "propose", "", "second", b"2", until_done=True),), "n2"),
        ClientPlan("c3", (Request(5.0, "end", timeout=0.3, node="n1"), Request(5.5, "end"))),
    ),
    faults=(Fault(2.0, "isolated", NAMES, 9.0),),
    chaos_seconds=6.0,
)
"""n1 is cut off from the other nodes, which choose a second value with n2 as their leader. Clients still reach n1."""


def test_a_deposed_leader_does_not_report_the_end_of_the_log():
    result = run(plan=DEPOSED_LEADER)
    assert result.violation is None
    ends = [(one.outcome, one.end_revision) for one in result.told if one.request.verb == "end"]
    assert ends == [(OutcomeKind.NOT_DONE, 0), (OutcomeKind.DONE, 3)]


def test_the_model_of_the_log_finds_an_end_that_no_quorum_has_confirmed():
    with mutated(BY_NAME["a leader tells the end of the log without a quorum"]):
        assert "length" in str(run(plan=DEPOSED_LEADER).violation)
