"""Replays a mutant from the seed that is known to catch it, and searches for another seed if that one is stale."""

from collections.abc import Iterator
from typing import NamedTuple

from msgspec.structs import replace

from redpaxos.simulation.runs.simulation import plan_of, run
from tests.recipes.simulation import RECIPES
from tests.recipes.simulation import run as run_recipe
from tests.simulation.classes.running import run as run_classes
from tests.simulation.situations import SITUATIONS
from tests.simulation.situations import run as run_situation
from tests.verification.mutations.catalogue.all import BY_NAME
from tests.verification.mutations.engines import BUDGETS, CASES, FEATURES, STATE_COUNT, explore, simulate
from tests.verification.mutations.ledger import Ledger
from tests.verification.mutations.mutant import mutated

VARIANT_COUNT = 20
_RUNS = {
    "simulation": lambda number, variant: run(plan=replace(plan_of(number), seed=number + variant)),
    "recipes": lambda number, variant: run_recipe(number + variant * len(RECIPES)),
    "classes": lambda number, variant: run_classes(number + variant),
    "situations": lambda number, variant: run_situation(number + variant * len(SITUATIONS)),
    **{name: lambda number, variant, run=feature.run: run(number + variant) for name, feature in FEATURES.items()},
}


class Seed(NamedTuple):
    """One run of an engine. The engine `search` is not random, so its number is an index into `CASES`."""

    engine: str
    number: int
    # Variants have the same cluster and faults, or the same recipe, but other timing. For the classes and the
    # features, they are the following seeds.
    variant: int = 0


def known_seeds(name: str, ledger: Ledger) -> list[Seed]:
    """Return the seeds that the ledger records for a mutant."""
    return [Seed(engine, *seed) for engine, seed in ledger[name].items() if seed]


def violation_of(seed: Seed, state_count: int = STATE_COUNT) -> str:
    """Run one seed, and return its violation or an empty string."""
    if seed.engine == "search":
        return explore(state_count, [CASES[seed.number]]).found
    return simulate(1, lambda _: _RUNS[seed.engine](seed.number, seed.variant)).found


def candidates(name: str, ledger: Ledger, share: float) -> Iterator[Seed]:
    """Yield the seeds to try, the likeliest first, and finally this share of each engine's budget.

    Most changes of the code alter only the timing of a run, so the faults of a stale seed still suit the mutant. So may
    the faults that catch other mutants of its module.
    """
    known = known_seeds(name, ledger)
    yield from known
    for seed in known:
        if seed.engine in _RUNS:
            yield from (seed._replace(variant=variant) for variant in range(VARIANT_COUNT))
    simulators = [engine for engine in ledger[name] if engine in _RUNS]
    for other in ledger:
        if BY_NAME[other].module == BY_NAME[name].module:
            yield from (seed for seed in known_seeds(other, ledger) if seed.engine in simulators)
    for engine in simulators:
        yield from (Seed(engine, number) for number in range(round(BUDGETS[engine] * share)))
    if "search" in ledger[name]:
        yield from (Seed("search", number) for number in range(len(CASES)))


def catch(name: str, ledger: Ledger, share: float) -> tuple[Seed, str] | None:
    """Return the first candidate that catches the mutant, and its violation."""
    known = known_seeds(name, ledger)
    for seed in dict.fromkeys(candidates(name, ledger, share)):
        with mutated(BY_NAME[name]):
            violation = violation_of(seed, round(STATE_COUNT * (max(share, 1) if seed in known else share)))
        # A simulation that also fails without the mutant proves nothing.
        if violation and (seed.engine == "search" or not violation_of(seed)):
            return seed, violation
    return None
