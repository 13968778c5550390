"""Run campaigns over seeds on all cores.

The command line gives the number of seeds, and optionally a file to continue from and the first seed.
"""

from argparse import ArgumentParser
from collections.abc import Callable
from functools import partial

from tests.helpers.parts import Ended, parse_arguments, spans, work_off


def try_seeds(try_some: Callable[[int, int], Ended], name: str = "seeds", part_count: int = 50) -> int:
    """Run as many seeds as the command line says, print the violations, and return 1 if there are any."""
    given = parse_arguments(ArgumentParser(description=f"Try COUNT {name}."), 100)
    # A short campaign needs small parts to keep all cores busy.
    part_count = min(part_count, max(1, given.count // 8))
    parts = {
        f"{name} {first} to {end - 1}": partial(try_some, first, end)
        for first, end in spans(given.count, part_count, given.seed)
    }
    return int(work_off(parts, given.kept) > 0)
