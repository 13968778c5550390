"""Run clusters with separate or mixed roles: `python -m tests.simulation.layouts 2000 [FILE]` runs this many.

Some proposers and learners run in memory, and they are replaced while the log is truncated. A run that was stopped
continues from FILE.
"""

import sys

from redpaxos.simulation.runs.simulation import run
from redpaxos.simulation.scenarios.fault_kinds import RETIRED
from redpaxos.simulation.scenarios.swarm import draw_layout
from tests.helpers.parts import Ended
from tests.simulation.seeds import try_seeds


def try_some(first: int, end: int) -> Ended:
    """Run the seeds from `first` up to `end`."""
    results = [run(plan=draw_layout(seed)) for seed in range(first, end)]
    found = [result.report() for result in results if result.violation is not None]
    retired_count = sum(result.fired[RETIRED] for result in results)
    summary = f"{retired_count} nodes were retired, {len(found)} violations"
    return Ended("\n".join([summary, *found]), is_wrong=bool(found))


if __name__ == "__main__":
    sys.exit(try_seeds(try_some))
