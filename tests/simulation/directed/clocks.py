"""Correct the wall clocks while the leader gets no new readings."""

from msgspec.structs import replace

from redpaxos.simulation.scenarios.fault_kinds import WALL_CLOCK_SET
from redpaxos.simulation.scenarios.plan import ClientPlan, Fault, Request
from tests.simulation.directed.running import FULL_NODES, losing, quiet_plan
from tests.simulation.wrong_clocks import ClockSimulation

_CORRECTED_AT = 2.0


def unconfirmed_correction(seed):
    """All clocks are set back, and the replies to all later polls are lost."""
    plan = quiet_plan(seed, FULL_NODES)
    requests = tuple(Request(1 + number / 5, "propose", id=f"e{number}", value=b"0") for number in range(18))
    fault = Fault(_CORRECTED_AT, WALL_CLOCK_SET, plan.core, amount=-60)
    run = ClockSimulation(replace(plan, clients=(ClientPlan("writer", requests),), faults=(fault,), chaos_seconds=5.0))
    with losing(run.network, lambda source, target, kind: kind == "ProbeReply" and run.world.now >= _CORRECTED_AT):
        return run.run()
