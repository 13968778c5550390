"""Run clusters with changing members: `python -m tests.simulation.changing_members 2000 [FILE]` runs this many seeds on
all cores.

Each seed runs once with new members, and once with members that are removed or come back. Half of them keep almost no
log, so that nodes need the state of another one. Seeds whose plan does not tolerate changes are left out. A run that
was stopped continues from FILE.
"""

import sys
from collections.abc import Callable
from random import Random

from msgspec.structs import replace

from redpaxos.simulation.runs.simulation import Result, Simulation, run
from redpaxos.simulation.scenarios.fault_kinds import STOPPED_BY_DAMAGE
from redpaxos.simulation.scenarios.plan import Plan
from redpaxos.simulation.scenarios.swarm import draw_general
from redpaxos.simulation.scenarios.targeted.members import changing_members, replacing
from tests.helpers.parts import Ended
from tests.simulation.seeds import try_seeds
from tests.simulation.truncated_logs import without_short_horizon


def changing(seed: int, change: Callable[[Plan, Random], Plan] = replacing) -> Plan | None:
    """Return the plan of a seed with changing members, or None if it does not tolerate them."""
    plan, rng = draw_general(seed), Random(f"members {seed}")
    changed = change(plan, rng)
    if changed is plan:
        return None
    if rng.random() < 0.5:
        settings = replace(plan.settings, snapshot_bytes=1, kept_log_bytes=rng.choice((1, 200)))
        changed = replace(changed, settings=settings, limits=without_short_horizon(plan))
    return changed


def has_intact_quorum(simulation: Simulation) -> bool:
    """Return whether a quorum of the latest members has its votes, or can copy them from the members that do."""
    latest = max((node.membership for node in simulation.nodes.values()), key=lambda members: members.number)
    # An absent member has lost its disks, or was stopped by damage.
    present = [simulation.nodes[name] for name in latest.members if not simulation.nodes[name].is_absent]
    # The store of a node that is merely down cannot be read, and that is no excuse.
    intact = [node for node in present if node.is_admitted or not node.is_up]
    return latest.quorum.accepted(present if len(intact) >= latest.transfer_count else intact)


def run_changing(plan: Plan) -> Result:
    """Run a plan. If it stalls because damage has left no intact quorum, run it again without requiring progress."""
    simulation = Simulation(plan)
    result = simulation.run()
    has_stalled = result.violation is not None and result.violation.invariant == "progress"
    is_excused = has_stalled and result.fired[STOPPED_BY_DAMAGE] and not has_intact_quorum(simulation)
    return run(plan=replace(plan, calm_seconds=0.0)) if is_excused else result


def try_some(first: int, end: int) -> Ended:
    """Run the seeds from `first` up to `end`."""
    plans = (changing(seed, change) for seed in range(first, end) for change in (replacing, changing_members))
    results = [run_changing(plan) for plan in plans if plan is not None]
    found = [result.report() for result in results if result.violation is not None]
    return Ended("\n".join([f"{len(results)} clusters, {len(found)} violations", *found]), is_wrong=bool(found))


if __name__ == "__main__":
    sys.exit(try_seeds(try_some))
