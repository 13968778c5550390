"""The only proposer left was down for long, and only one acceptor knows the slots chosen meanwhile.

The log still makes progress.
"""

import pytest

from redpaxos.simulation.runs.simulation import run
from redpaxos.simulation.scenarios.limits import overridden
from redpaxos.simulation.scenarios.plan import ClientPlan, Fault, NodePlan, Plan, Request

ACCEPTORS = ("a1", "a2", "a3")
SLOT_COUNT = 400

MISSED = Plan(
    seed=1,
    nodes=(
        *(NodePlan(name, ("acceptor",)) for name in ACCEPTORS),
        NodePlan("p1", ("proposer",)),
        NodePlan("p2", ("proposer",)),
    ),
    members=ACCEPTORS,
    clients=(ClientPlan("c", tuple(Request(1.0, "propose", "", f"id{number}", b"0") for number in range(SLOT_COUNT))),),
    faults=(Fault(0.8, "crash", ("a2", "p2"), 60.0),),
    chaos_seconds=8.0,
    core=("a1", "a2", "p2"),
)


@pytest.mark.slow
def test_a_proposer_that_missed_more_than_one_page_of_votes_can_lead() -> None:
    # With this limit each page of votes has only one slot, as if the votes were large.
    with overridden((("redpaxos.paxos.consensus.acceptor", "_PAGE_BYTES", 1),)):
        result = run(plan=MISSED)
    assert result.violation is None, result.report()
    assert result.chosen_count > SLOT_COUNT
    assert result.recovery_seconds > 1.0, "the proposer was not far behind"
