"""Run the general engines on the mutants that the ledger does not list for them, and record those that they catch.

`python -m tests.verification.prove.mutations --record` rechecks the entries, and records their seeds.
"""

from argparse import ArgumentParser
from functools import partial
from pathlib import Path

import click

from tests.helpers.parts import Ended, read_kept, work_off
from tests.verification.mutations import ledger as ledgers
from tests.verification.mutations.catalogue.all import MUTANTS
from tests.verification.mutations.engines import ENGINES, applies, find

NOT_FOUND = "not found"


def look(name: str, engine: str) -> Ended:
    """Run one engine against one mutant."""
    return Ended(find(name, engine) or NOT_FOUND)


def main() -> int:
    """Fill the gaps in the ledger, and return 1 if it has too few mutants."""
    parser = ArgumentParser(prog="python -m tests.verification.mutations", description=__doc__)
    parser.add_argument(
        "kept",
        type=Path,
        nargs="?",
        default=Path("proof/ledger.json"),
        metavar="file",
        help="where the progress is saved",
    )
    parser.add_argument("--only", default="", help="only the mutants whose name contains this")
    parser.add_argument(
        "--table", action="store_true", help="run nothing, and print all mutants with the engines that find them"
    )
    given = parser.parse_args()
    ledger = ledgers.read()
    if given.table:
        click.echo(ledgers.table(ledger))
        return 0
    parts = {
        f"{engine}: {mutant.name}": partial(look, mutant.name, engine)
        for engine in ENGINES
        for mutant in MUTANTS
        if given.only in mutant.name and applies(engine, mutant) and engine not in ledger.get(mutant.name, ())
    }
    work_off(parts, given.kept)
    for part, ended in read_kept(given.kept).items():
        if part in parts and ended.text != NOT_FOUND:
            name, engine = parts[part].args
            ledger.setdefault(name, {})[engine] = None
            ledger[name].pop(ledgers.OWN_TEST, None)
    ledgers.write(ledger)
    found_count = len(ledgers.found_by_engines(ledger))
    click.echo(
        f"the general engines find {found_count} of {len(MUTANTS)} mutants; the minimum is {ledgers.LEAST_FOUND}"
    )
    return int(found_count < ledgers.LEAST_FOUND)


if __name__ == "__main__":
    raise SystemExit(main())
