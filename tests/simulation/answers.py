"""Run clusters whose proposers fall behind and take over: `python -m tests.simulation.answers 2000 [FILE [SEED]]`."""

import sys

from redpaxos.simulation.runs.simulation import Result, run
from redpaxos.simulation.scenarios.targeted.answers import draw_takeovers
from tests.helpers.parts import Ended
from tests.simulation.seeds import try_seeds


def run_takeovers(seed: int) -> Result:
    """Run the plan of a seed."""
    return run(plan=draw_takeovers(seed))


def try_some(first: int, end: int) -> Ended:
    """Run the seeds from `first` up to `end`."""
    results = [run_takeovers(seed) for seed in range(first, end)]
    found = [result.report() for result in results if result.violation is not None]
    summary = f"{sum(len(result.told) for result in results)} requests, {len(found)} violations"
    return Ended("\n".join([summary, *found]), is_wrong=bool(found))


if __name__ == "__main__":
    sys.exit(try_seeds(try_some))
