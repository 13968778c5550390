"""Inject faults into real nodes, servers and clients for hours.

Run it as `python -m tests.verification.nemesis kills 2000 FILE SEED`.

Some engines need root. A round that finds something keeps its logs, stores and histories, and names their directory.

The scenarios are:
- `kills`: Nodes receive SIGKILL or SIGSTOP under conditional, batched and ordered appends.
- `crowd`: The same faults, with hundreds of writes in flight.
- `volumes`: Data directories are reverted, cloned, moved or wiped.
- `namesakes`: Other nodes run under the members' names.
- `positions`: A random write or sync ends in EIO, ENOSPC or SIGKILL. It needs strace.
- `each-position`: Every write and sync fails, one at a time. It needs strace.
- `disks`: A disk fails in a running cluster. It needs strace.
- `full-disks`: A disk fills up. It needs root.
- `redis`: Redis is killed, flushed, frozen or unreachable. It needs root.
- `network`: Packets are lost, delayed or reordered. It needs root.
- `soak`: Mixed faults for hours, during which memory must grow by less than a quarter. It needs root.

With `--layout actors`, each acceptor, two proposers and a learner run as actor processes. That works for `kills`,
`crowd`, `disks`, `full-disks`, `redis` and `network`.
"""

import logging
import shutil
from argparse import ArgumentParser, RawDescriptionHelpFormatter
from functools import partial
from pathlib import Path
from tempfile import mkdtemp

from tests.helpers.cluster import ACTORS, LAYOUTS, NODES
from tests.helpers.parts import Ended, parse_arguments, spans, work_off
from tests.verification.nemesis.engines import ENGINES


def play(engine: str, number: int, seed: int, count: int, layout: str = NODES) -> Ended:
    """Play one round of an engine."""
    play_round = ENGINES[engine].play_on_actors if layout == ACTORS else ENGINES[engine].play
    assert play_round is not None
    directory = Path(mkdtemp(prefix="nemesis-"))
    try:
        done = play_round(number, seed, directory, count)
    except AssertionError as error:
        return Ended(f"{str(error).strip()}; everything is kept in {directory}", is_wrong=True)
    shutil.rmtree(directory)
    return Ended(done.summary)


def main() -> int:
    """Play rounds until the count is reached, and return 1 if any found something."""
    units = "\n".join(f"{name:>15}  {engine.unit}" for name, engine in ENGINES.items())
    parser = ArgumentParser(
        "python -m tests.verification.nemesis",
        None,
        __doc__,
        f"COUNT is:\n{units}",
        formatter_class=RawDescriptionHelpFormatter,
    )
    parser.add_argument("engine", choices=ENGINES)
    parser.add_argument("--layout", choices=LAYOUTS, default=NODES)
    given = parse_arguments(parser, 20)
    name, seed = given.engine, given.seed
    if given.layout == ACTORS and ENGINES[name].play_on_actors is None:
        parser.error(f"{name} runs only on nodes")
    parts = {
        f"{name} {first + 1:,} to {end:,} on {given.layout}, seed {seed + number}": partial(
            play, name, number, seed + number, end - first, given.layout
        )
        for number, (first, end) in enumerate(spans(given.count, ENGINES[name].round_size))
    }
    return int(work_off(parts, given.kept, in_turn=True) > 0)


if __name__ == "__main__":
    # Lost connections are expected here.
    logging.getLogger().addHandler(logging.NullHandler())
    raise SystemExit(main())
