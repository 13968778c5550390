"""`python -m tests.verification.prove.search 1000000 FILE`: explores this many states of two cases, in parallel.

The cases are a decree and a log of two slots, both with the real roles. After an interruption, it resumes with the
unfinished case. FILE holds the result of the other.
"""

import sys
from functools import partial
from pathlib import Path

import click

from tests.helpers.parts import Ended, work_off
from tests.simulation.exhaustive.case import DECREE, LOG_OF_TWO
from tests.simulation.exhaustive.search import search

CASES = {"a decree": DECREE, "a log of two slots": LOG_OF_TWO}


def look(name: str, state_count: int) -> Ended:
    """Search one case. A counterexample is reported with its sequence diagram."""
    result = search(
        CASES[name], states=state_count, saw=lambda count: click.echo(f"{name}: {count:,} of {state_count:,} states")
    )
    return Ended(str(result), result.counterexample is not None)


def main() -> int:
    """Run the search, print the results, and fail if an invariant was violated."""
    state_count, kept = int(sys.argv[1]), Path(sys.argv[2])
    return int(
        work_off({f"{name}, {state_count:,} states": partial(look, name, state_count) for name in CASES}, kept) > 0
    )


if __name__ == "__main__":
    sys.exit(main())
