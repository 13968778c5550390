"""Check the large cases of the model, or the named ones: python -m tests.verification.spec [--kept FILE] [NAME ...].

The last two have never been searched to completion; Rounds has over 30 million states. After an interruption, the
search skips the cases recorded in FILE, and resumes the current case from TLC's last checkpoint next to FILE.
"""

import argparse
import shutil
import time
from functools import partial
from pathlib import Path

import click

from tests.helpers.parts import Ended, work_off
from tests.verification.spec.tlc import LONG, SPEC, check

CASES = ("Seats", "SameNameTwice", "Newcomers", "Rounds", "Pages")
ENDING_CASE_COUNT = 3
"""The number of leading cases whose search ends. They grow in size, and the third takes half an hour on two cores."""
_MODULES = dict.fromkeys(CASES[:3], "Members")
_DAY_SECONDS = 24 * 3600.0


def main() -> int:
    """Check each case and print its number of states. Return 1 if a property is violated.

    The cases run sequentially, because TLC uses all cores.
    """
    parser = argparse.ArgumentParser(prog="python -m tests.verification.spec", description=__doc__)
    parser.add_argument("names", nargs="*", default=CASES)
    parser.add_argument("--kept", type=Path)
    arguments = parser.parse_args()
    parts = {
        name: partial(_search, name, str(arguments.kept.with_name(f"model-{name}")) if arguments.kept else "")
        for name in arguments.names
    }
    return int(work_off(parts, arguments.kept, in_turn=True) > 0)


def _search(name: str, kept: str = "") -> Ended:
    started = time.monotonic()
    config = (SPEC / f"{name}.cfg").read_text(encoding="utf-8")
    # TLC runs in another directory.
    checkpoints = Path(kept).absolute() if kept else None
    verdict = check(
        _MODULES.get(name, "RedPaxos"),
        config,
        java=LONG,
        timeout_seconds=_DAY_SECONDS,
        received=partial(_report, name),
        kept=checkpoints,
    )
    if kept:
        shutil.rmtree(kept)
    seconds = round(time.monotonic() - started)
    found = f"{verdict.distinct_count:,} distinct states in {seconds} s, {verdict.violated or 'no property'} violated"
    return Ended(f"{found}\n{verdict.output}" if verdict.violated else found, is_wrong=bool(verdict.violated))


def _report(name: str, line: str) -> None:
    if line.startswith("Progress"):
        click.echo(f"{name}: {line.strip()}")


if __name__ == "__main__":
    raise SystemExit(main())
