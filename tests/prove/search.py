"""`python -m tests.prove.search 1000000 FILE`: so many states of a decree with the real roles, and of a log of two
slots, side by side.

Stopped, it goes on with the case that has not ended; FILE has what came of the other.
"""

import sys
from functools import partial
from pathlib import Path

import click

from tests.parts import Ended, work_off
from tests.simulation.exhaustive.case import DECREE, LOG_OF_TWO
from tests.simulation.exhaustive.search import search

CASES = {"a decree": DECREE, "a log of two slots": LOG_OF_TWO}


def look(name: str, state_count: int) -> Ended:
    """Search one case; a counterexample is told with the ladder of what leads there."""
    result = search(
        CASES[name], states=state_count, saw=lambda count: click.echo(f"{name}: {count:,} of {state_count:,} states")
    )
    return Ended(str(result), result.counterexample is not None)


def main() -> int:
    """Search, say what was seen, and fail if a promise was broken."""
    state_count, kept = int(sys.argv[1]), Path(sys.argv[2])
    return int(
        work_off({f"{name}, {state_count:,} states": partial(look, name, state_count) for name in CASES}, kept) > 0
    )


if __name__ == "__main__":
    sys.exit(main())
