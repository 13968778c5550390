"""Run clusters with slow links and slow receivers: `python -m tests.simulation.bottlenecks 1000 [FILE [SEED]]`."""

import sys

from redpaxos.simulation.runs.simulation import run
from redpaxos.simulation.scenarios.targeted.bottlenecks import KINDS, draw_bottleneck
from tests.helpers.parts import Ended
from tests.simulation.seeds import try_seeds


def kind_of_seed(seed):
    return KINDS[seed % len(KINDS)].__name__


def run_bottleneck(seed):
    return run(plan=draw_bottleneck(seed))


def try_some(first, end):
    """Run the seeds from `first` up to `end`."""
    results = map(run_bottleneck, range(first, end))
    found = [f"{kind_of_seed(result.plan.seed)}, {result.report()}" for result in results if result.violation]
    return Ended("\n".join([f"{len(found)} violations", *found]), is_wrong=bool(found))


if __name__ == "__main__":
    sys.exit(try_seeds(try_some))
