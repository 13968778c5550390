"""Run clusters under link graphs: `python -m tests.simulation.link_graphs 2000 [FILE]` tries this many of five nodes on
all cores.

A run that was stopped continues from FILE.
"""

import sys
from collections.abc import Iterable

from tests.helpers.parts import Ended
from tests.simulation.link_graph_run import Graph, GraphRun, some_graphs
from tests.simulation.seeds import try_seeds

_SIZE = 5


def faults_under(size: int, graphs: Iterable[Graph], first: int = 0, server_count: int = 1) -> list[str]:
    """Return what went wrong under these graphs, without and with a leader before the cut.

    The seeds count from `first`.
    """
    found = []
    for seed, graph in enumerate(graphs, first):
        for settles in (False, True):
            run = GraphRun(size, seed, server_count=server_count)
            if settles:
                run.settle()
            if fault := run.judge(graph).fault:
                found.append(f"seed {seed}, {'led' if settles else 'from the beginning'}: {fault}")
    return found


def try_some(first: int, end: int) -> Ended:
    """Run as many random graphs as there are numbers from `first` up to `end`."""
    found = faults_under(_SIZE, some_graphs(_SIZE, end - first, first), first)
    return Ended("\n".join(found) or "0 faults", is_wrong=bool(found))


if __name__ == "__main__":
    sys.exit(try_seeds(try_some, "graphs", part_count=20))
