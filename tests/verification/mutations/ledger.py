"""The ledger records which general engines catch which mutant. It is keyed by name, so it survives moved code."""

import json
from pathlib import Path

from redpaxos.simulation.runs.campaign import write_whole
from tests.verification.mutations.catalogue.all import BY_NAME, EQUIVALENT, MUTANTS, PAIRS

LEAST_FOUND = 45
"""The minimum number of mutants that the general engines must catch."""
LEDGER = Path(__file__).with_name("ledger.json")

Ledger = dict[str, dict[str, list[int] | None]]
"""The engines that catch each mutant, by its name.

One of the engines has the number and variant of a seed that catches the mutant, once a search has recorded it.
"""
OWN_TEST = "own test"
"""Stands in place of the engines if none catches a mutant. Such an entry is replayed by the test that the mutant names,
and does not count as found.
"""

HEAD = """# Mutants

Each row is a deliberate bug in one line of the real code. Its own test catches it (tests/verification/mutations).
The last column names the engines that catch it with their general checkers: {found} of {total} mutants.

| mutant | what it breaks | in | its own test | found by |
|---|---|---|---|---|
"""
PAIRS_HEAD = """
## Mutants that mask each other

Two defences guard one thing. The test catches the two mutants only together.

| one | and | why one alone does no harm | test |
|---|---|---|---|
"""
EQUIVALENT_HEAD = """
## Equivalent mutants

| change | in | why it breaks nothing |
|---|---|---|
"""


def read() -> Ledger:
    """Return the ledger, without the mutants that are no longer in the catalogue."""
    return {name: engines for name, engines in json.loads(LEDGER.read_text()).items() if name in BY_NAME}


def found_by_engines(ledger: Ledger) -> Ledger:
    """Return the entries of the mutants that a general checker catches."""
    return {name: engines for name, engines in ledger.items() if OWN_TEST not in engines}


def write(ledger: Ledger) -> None:
    """Save the ledger with one mutant per line."""
    lines = ",\n".join(
        f" {json.dumps(name)}: {json.dumps(engines, sort_keys=True)}" for name, engines in sorted(ledger.items())
    )
    write_whole(LEDGER, f"{{\n{lines}\n}}\n".encode())


def table(ledger: Ledger) -> str:
    """Return the catalogue and the ledger as tables in Markdown."""
    ledger = found_by_engines(ledger)
    rows = [HEAD.format(found=len(ledger), total=len(MUTANTS))]
    rows += [
        _row(one.name, one.breaks, f"`{one.function}`", f"`{_test(one.test)}`", ", ".join(ledger.get(one.name, ())))
        for one in MUTANTS
    ]
    rows.append(PAIRS_HEAD)
    rows += [_row(pair.first.name, pair.second.name, pair.because, f"`{_test(pair.test)}`") for pair in PAIRS]
    rows.append(EQUIVALENT_HEAD)
    rows += [
        _row(change.name, f"`{change.function}`", change.breaks.removeprefix("nothing: ")) for change in EQUIVALENT
    ]
    return "".join(rows)


def _row(*cells: str) -> str:
    return "| " + " | ".join(cell.replace("|", "\\|").replace("\n", " ") for cell in cells) + " |\n"


def _test(name: str) -> str:
    """Return the name of the schedule, or else of the test."""
    return name.partition("[")[2].removesuffix("]") or name.rpartition("::")[2]
