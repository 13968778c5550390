"""Run seeds of the simulation of workers on all cores."""

import sys

from tests.helpers.parts import Ended
from tests.simulation.seeds import try_seeds
from tests.verification.workers.simulation import run_workers


def try_some(first, end):
    """Run the seeds from `first` up to `end`."""
    found = [f"seed {seed}: {violation}" for seed in range(first, end) if (violation := run_workers(seed).violation)]
    return Ended("\n".join([f"{end - first} consumers, {len(found)} violations", *found]), is_wrong=bool(found))


if __name__ == "__main__":
    sys.exit(try_seeds(try_some))
