"""Run clusters with lost page writes and flipped bits: `python -m tests.simulation.damage 2000 [FILE [SEED]]`.

Many clusters also truncate or trim their logs, and some have production stores on real files.
"""

import sys
from collections import Counter
from random import Random

from msgspec.structs import replace

from redpaxos.simulation.runs.simulation import run
from redpaxos.simulation.scenarios.fault_kinds import KEY_FOUND, LATENT, PAGE_LOST, ROW_REPAIRED, STOPPED_BY_DAMAGE
from redpaxos.simulation.scenarios.plan import Plan
from redpaxos.simulation.scenarios.swarm import draw_any
from redpaxos.simulation.scenarios.targeted.appends import appending
from redpaxos.simulation.scenarios.targeted.damage import can_be_damaged, damaging
from redpaxos.simulation.scenarios.targeted.forgetting import forgetting, truncating
from redpaxos.simulation.scenarios.targeted.sequential import with_general_paths
from tests.helpers.parts import Ended
from tests.simulation.seeds import try_seeds
from tests.simulation.truncated_logs import without_short_horizon


def plan_with_damage(seed: int) -> Plan:
    """Return the plan of a seed."""
    rng = Random(f"only damage {seed}")
    plan = _draw_cluster(rng, seed)
    while not can_be_damaged(plan):
        plan = _draw_cluster(rng, seed)
    # Most runs have links on which enough is chosen to be damaged.
    if rng.random() < 0.8:
        links = replace(plan.links, loss=min(plan.links.loss, 0.1), spread_seconds=min(plan.links.spread_seconds, 0.05))
        plan = replace(plan, links=links)
    # An acceptor that records chosen slots immediately has more votes that can be repaired.
    stride = ("redpaxos.paxos.consensus.acceptor", "_WATERMARK_STRIDE", rng.choice((1, 3)))
    plan = damaging(replace(plan, limits=(*without_short_horizon(plan), stride)), rng)
    loses_page = any(fault.kind == PAGE_LOST for fault in plan.faults)
    return with_general_paths(replace(plan, has_real_stores=loses_page and rng.random() < 0.4))


def _draw_cluster(rng: Random, seed: int) -> Plan:
    plan = draw_any(rng, seed)
    for add in (truncating, forgetting, appending):
        if rng.random() < 0.35:
            plan = add(plan, rng)
    return plan


def try_some(first: int, end: int) -> Ended:
    """Run the seeds from `first` up to `end`."""
    fired: Counter[str] = Counter()
    found = []
    for seed in range(first, end):
        result = run(plan=plan_with_damage(seed))
        fired += result.fired
        if result.violation is not None:
            found.append(result.report())
    counts = (f"{name} {fired[name]}" for name in (*LATENT, ROW_REPAIRED, KEY_FOUND, STOPPED_BY_DAMAGE))
    return Ended("\n".join([f"{', '.join(counts)}, {len(found)} violations", *found]), is_wrong=bool(found))


if __name__ == "__main__":
    sys.exit(try_seeds(try_some))
