"""Run clusters that truncate their logs often: `python -m tests.simulation.truncated_logs 2000 [FILE]` runs this many
on all cores.

Nodes are down so long that they need the state of another node, and they lose their snapshots. A run that was stopped
continues from FILE.
"""

import sys
from random import Random

from msgspec.structs import replace

from redpaxos.simulation.runs.simulation import run
from redpaxos.simulation.scenarios.plan import NodePlan, Plan
from redpaxos.simulation.scenarios.swarm import draw_any
from redpaxos.simulation.scenarios.targeted.appends import appending
from redpaxos.simulation.scenarios.targeted.forgetting import forgetting, truncating
from tests.helpers.parts import Ended
from tests.simulation.seeds import try_seeds

_ROLES = {"n": ("acceptor", "proposer", "learner"), "a": ("acceptor",), "p": ("proposer",), "l": ("learner",)}
LAYOUTS = ("n1", "a1 p1", "a1 a2 a3 p1 l1", "a1 a2 a3 p1 p2 l1", "a1 n1 n2", "a1 a2 n1 l1", "n1 n2 n3")


def trimmed(seed: int) -> Plan:
    """Return the plan of a seed in which one of the layouts truncates and trims a log of all kinds of append."""
    rng = Random(f"trimmed {seed}")
    plan = draw_any(rng, seed)
    layout = tuple(NodePlan(name, _ROLES[name[0]]) for name in LAYOUTS[seed % len(LAYOUTS)].split())
    plan = truncating(replace(plan, limits=without_short_horizon(plan), clients=()), rng, layout)
    return appending(forgetting(plan, rng), rng)


def truncated(seed: int) -> Plan:
    """Return the plan of a seed with almost no log kept."""
    rng = Random(f"truncated {seed}")
    plan = draw_any(rng, seed)
    return truncating(replace(plan, limits=without_short_horizon(plan)), rng)


def without_short_horizon(plan: Plan) -> tuple[tuple[str, str, int], ...]:
    """Return the plan's limits without the short horizon of learners.

    With it a learner that lost a whole window learns slot by slot, which takes longer than the recovery phase.
    """
    return tuple(limit for limit in plan.limits if limit[1] != "_HORIZON_SLOTS")


def try_some(first: int, end: int) -> Ended:
    """Run the seeds from `first` up to `end`."""
    results = [run(plan=draw(seed)) for seed in range(first, end) for draw in (truncated, trimmed)]
    found = [result.report() for result in results if result.violation is not None]
    given = sum(result.fired["state lacked"] for result in results)
    return Ended(
        "\n".join([f"{given} nodes got the state of another, {len(found)} violations", *found]), is_wrong=bool(found)
    )


if __name__ == "__main__":
    sys.exit(try_seeds(try_some))
