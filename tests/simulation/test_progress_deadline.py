"""The deadline for progress allows a node to give up a repair, but does not excuse a stall."""

import pytest
from msgspec.structs import replace

from redpaxos.protocol.settings import Settings
from redpaxos.simulation.runs.simulation import run
from redpaxos.simulation.scenarios.fault_kinds import ROW_FLIPPED, ROW_REPAIRED, STOPPED_BY_DAMAGE
from redpaxos.simulation.scenarios.plan import ClientPlan, Fault, NodePlan, Plan, Request

pytestmark = pytest.mark.slow

MEMBERS = ("n1", "n2", "n3")
# Only n1 learns the first slot, and then both its row and its vote are damaged. n3 returns, and finds only one vote.
PLAN = Plan(
    0,
    (NodePlan("n1"), NodePlan("n2", ("acceptor",)), NodePlan("n3")),
    MEMBERS,
    Settings(scrub_seconds=0.4, retry_seconds=0.1),
    clients=(ClientPlan("writer", (Request(1.0, "propose", id="first", value=b"1"),)),),
    faults=(Fault(0.0, "crash", ("n3",), 60.0), *[Fault(2.9, ROW_FLIPPED, ("n1",))] * 20),
    chaos_seconds=3.0,
    core=MEMBERS,
    calm_seconds=3.0,
    is_admitted=True,
    is_founded=True,
)
NO_TAKEOVER = ("redpaxos.replica.scrub.damaged_leader", "_WAIT_FACTOR", 1000)


def test_the_restarted_node_takes_over_before_the_leader_gives_up():
    result = run(plan=PLAN)
    assert result.violation is None, result.report()
    assert result.fired[ROW_REPAIRED]
    assert not result.fired[STOPPED_BY_DAMAGE]


def test_the_deadline_counts_from_the_stop_of_a_node_that_cannot_repair_a_row():
    result = run(plan=replace(PLAN, limits=(NO_TAKEOVER,)))
    assert result.violation is None, result.report()
    assert result.fired[STOPPED_BY_DAMAGE] == 1
    assert result.recovery_seconds > PLAN.calm_seconds


def test_a_node_that_never_gives_up_is_a_stall():
    result = run(
        plan=replace(PLAN, limits=(NO_TAKEOVER, ("redpaxos.replica.scrub.repair", "FAILED_ATTEMPT_COUNT", 1000)))
    )
    assert result.violation.invariant == "progress"
