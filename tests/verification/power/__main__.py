"""Cut the power of whole clusters of real processes, and check that every acknowledged entry survives in order.

Run it as `python -m tests.verification.power [FAILURES [FILE [SEED]]]`. It needs 64-bit Linux with glibc, and a C
compiler. The seed determines the load and the damage, but not the timing of the processes.

A preloaded library records each node's writes and syncs. All nodes are killed under load or during recovery, and their
files lose some or all of the unsynced pages and sectors. The load uses streams and repeated ids, on full nodes, on
nodes with one role each, and on actor processes.
"""

import sys
from argparse import ArgumentParser
from functools import partial
from itertools import cycle, product

from tests.helpers.needs import is_there
from tests.helpers.parts import parse_arguments, spans, work_off
from tests.verification.power.failures import LAYOUTS, control, part

FAILURES_PER_CLUSTER = 10

if __name__ == "__main__":
    arguments = parse_arguments(ArgumentParser(description=__doc__), 120)
    if not (is_there("Linux") and is_there("cc")):
        sys.exit("power failures need Linux, and a C compiler named cc on the PATH")
    parts = {f"control, {layout}": partial(control, arguments.seed, layout, "journal") for layout in LAYOUTS}
    kinds = list(product(("journal", "sqlite"), LAYOUTS))
    # A short run also covers every kind of cluster.
    failure_count = min(FAILURES_PER_CLUSTER, max(1, arguments.count // len(kinds)))
    for (seed, end), (storage, layout) in zip(spans(arguments.count, failure_count, arguments.seed), cycle(kinds)):
        parts[f"seed {seed}, {layout}, {storage}, {end - seed} failures"] = partial(
            part, seed, layout, storage, end - seed
        )
    sys.exit(bool(work_off(parts, arguments.kept, in_turn=True)))
