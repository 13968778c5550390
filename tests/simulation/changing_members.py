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

from redpaxos.simulation.runs.simulation import run
from redpaxos.simulation.scenarios.fault_kinds import ROW_FLIPPED
from redpaxos.simulation.scenarios.plan import Plan
from redpaxos.simulation.scenarios.swarm import draw
from redpaxos.simulation.scenarios.targeted.members import changing_members, replacing
from tests.parts import Ended
from tests.simulation.seeds import try_seeds
from tests.simulation.truncated_logs import without_short_horizon


def changing(seed: int, change: Callable[[Plan, Random], Plan] = replacing) -> Plan | None:
    """Return the plan of a seed with changing members, or None if it does not tolerate them."""
    plan, rng = draw(seed), Random(f"members {seed}")
    changed = change(plan, rng)
    if changed is plan:
        return None
    if rng.random() < 0.5:
        settings = replace(plan.settings, snapshot_bytes=1, kept_log_bytes=rng.choice((1, 200)))
        changed = replace(changed, settings=settings, limits=without_short_horizon(plan))
    if any(fault.kind == ROW_FLIPPED for fault in plan.faults):
        # A damaged vote may stop its node for good while another member is lost. That ends the quorum, so such a run
        # checks only safety.
        changed = replace(changed, calm_seconds=0.0)
    return changed


def try_some(first: int, end: int) -> Ended:
    """Run the seeds from `first` up to `end`."""
    plans = (changing(seed, change) for seed in range(first, end) for change in (replacing, changing_members))
    results = [run(plan=plan) for plan in plans if plan is not None]
    found = [result.report() for result in results if result.violation is not None]
    return Ended("\n".join([f"{len(results)} clusters, {len(found)} violations", *found]), is_wrong=bool(found))


if __name__ == "__main__":
    sys.exit(try_seeds(try_some))
