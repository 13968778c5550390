"""`python -m tests.prove.mutations 97 FILE`: the general engines still find the planted mistakes that the
ledger names.
"""

from argparse import ArgumentParser
from functools import partial

import click

from tests.mutations.engines import SHARES, find
from tests.mutations.ledger import read
from tests.parts import Ended, parse_arguments, work_off

PATIENT_SHARES = (*SHARES, 4.0)
"""At last an engine gets four times its budget, because seeds mean other runs when the code changes."""


def find_again(name: str, *engines: str) -> Ended:
    """Let the engines that found a mistake look for it, until one finds it."""
    # Small budgets let the engines take turns. A single engine would only repeat its first seeds.
    shares = PATIENT_SHARES if len(engines) > 1 else PATIENT_SHARES[-1:]
    for share in shares:
        for engine in engines:
            if found := find(name, engine, [share]):
                return Ended(f"{engine}: {found}")
    return Ended(f"NOT FOUND ANY MORE by: {', '.join(engines)}", is_wrong=True)


def main() -> int:
    """Plant the first mistakes. Return 1 if one was overlooked, or if the ledger has too few."""
    ledger = read()
    given = parse_arguments(ArgumentParser(prog="python -m tests.prove.mutations", description=__doc__), len(ledger))
    wrong_count = work_off(
        {name: partial(find_again, name, *ledger[name]) for name in list(ledger)[: given.count]}, given.kept
    )
    if len(ledger) < given.count:
        click.echo(f"there are {len(ledger)}, and {given.count} were asked for")
    return int(wrong_count > 0 or len(ledger) < given.count)


if __name__ == "__main__":
    raise SystemExit(main())
