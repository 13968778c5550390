"""Print the time and bytes of runs with a bottleneck: `python -m tests.simulation.bottleneck_costs [SEED ...]`.

The default is the first seed of each kind. A run continues beyond its budget, to show by how much it misses.
"""

import sys
import time

import click
from msgspec.structs import replace

from redpaxos.simulation.runs.simulation import Simulation
from redpaxos.simulation.scenarios.targeted.bottlenecks import KINDS, draw_bottleneck
from tests.simulation.bottlenecks import kind_of_seed

_OVERRUN_FACTOR = 5


def describe(plan):
    """Run a plan, and return its costs as multiples of the ideal."""
    budget = plan.budget
    seconds = _OVERRUN_FACTOR * budget.limit_seconds
    generous = replace(budget, limit_seconds=seconds, limit_bytes=_OVERRUN_FACTOR * budget.limit_bytes, pause_seconds=0)
    began = time.process_time()
    simulation = Simulation(replace(plan, budget=generous, chaos_seconds=budget.at + seconds + 1.0))
    violation = simulation.run().violation
    checker = simulation.budget_checker
    misses = {
        "SLOW": checker.seconds > budget.limit_seconds,
        "FLOOD": checker.byte_count > budget.limit_bytes,
        "PAUSE": 0 < budget.pause_seconds < checker.longest_pause_seconds,
        "UNFINISHED": violation,
    }
    link = plan.bottlenecks[0]
    speed = f"{link.bytes_per_second / 125_000:.0f} Mbit/s, round trip {2000 * link.delay_seconds:.0f} ms"
    if link.message_seconds:
        speed = f"{link.message_seconds:.2f} s a message"
    return (
        f"{plan.seed} {kind_of_seed(plan.seed)} ({speed}, {len(plan.nodes)} nodes): "
        f"{' '.join(name for name, is_missed in misses.items() if is_missed) or 'ok'}, "
        f"time x{checker.seconds / budget.ideal_seconds:.2f}, bytes x{checker.byte_count / budget.ideal_bytes:.2f}, "
        f"pause {checker.longest_pause_seconds:.1f} s, CPU {time.process_time() - began:.1f} s\n"
        f"    {violation or checker.summary()}"
    )


if __name__ == "__main__":
    for seed in sys.argv[1:] or range(len(KINDS)):
        click.echo(describe(draw_bottleneck(int(seed))))
