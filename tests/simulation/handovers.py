"""Run planned handovers after a trim: `python -m tests.simulation.handovers 2000 [FILE [SEED]]`."""

import sys

from redpaxos.simulation.runs.simulation import Result, run
from redpaxos.simulation.scenarios.targeted.handovers import draw_handovers
from tests.helpers.parts import Ended
from tests.simulation.seeds import try_seeds


def run_handover(seed: int) -> Result:
    """Run the plan of a seed."""
    return run(plan=draw_handovers(seed))


def has_handed_over(result: Result) -> bool:
    """Return whether both proposers have added entries to a log that was trimmed."""
    return result.log.first_revision > 1 and {entry.ballot.node for entry in result.log.entries} == {"p1", "p2"}


def try_some(first: int, end: int) -> Ended:
    """Run the seeds from `first` up to `end`."""
    results = [run_handover(seed) for seed in range(first, end)]
    found = [result.report() for result in results if result.violation is not None]
    summary = f"{sum(map(has_handed_over, results))} handovers, {len(found)} violations"
    return Ended("\n".join([summary, *found]), is_wrong=bool(found))


if __name__ == "__main__":
    sys.exit(try_seeds(try_some))
