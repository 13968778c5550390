"""`python -m tests.verification.prove.mutations 97 FILE`: checks that the general engines still catch the ledger's
mutants.
"""

from argparse import ArgumentParser
from functools import partial

import click

from tests.helpers.parts import Ended, parse_arguments, work_off
from tests.verification.mutations.engines import SHARES, find
from tests.verification.mutations.ledger import read

PATIENT_SHARES = (*SHARES, 4.0)
"""The last attempt gets four times the budget, because a seed produces a different run when the code changes."""


def find_again(name: str, *engines: str) -> Ended:
    """Run the engines that previously caught a mutant, until one catches it."""
    # Small budgets let the engines alternate. A single engine would only repeat its first seeds.
    shares = PATIENT_SHARES if len(engines) > 1 else PATIENT_SHARES[-1:]
    for share in shares:
        for engine in engines:
            if found := find(name, engine, [share]):
                return Ended(f"{engine}: {found}")
    return Ended(f"NOT FOUND ANY MORE by: {', '.join(engines)}", is_wrong=True)


def main() -> int:
    """Test the first mutants. Return 1 if one survived, or if the ledger has too few."""
    ledger = read()
    given = parse_arguments(
        ArgumentParser(prog="python -m tests.verification.prove.mutations", description=__doc__), len(ledger)
    )
    wrong_count = work_off(
        {name: partial(find_again, name, *ledger[name]) for name in list(ledger)[: given.count]}, given.kept
    )
    if len(ledger) < given.count:
        click.echo(f"there are {len(ledger)}, and {given.count} were asked for")
    return int(wrong_count > 0 or len(ledger) < given.count)


if __name__ == "__main__":
    raise SystemExit(main())
