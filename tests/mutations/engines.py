"""The general engines, each against one mistake: what they find unaided, within a stated budget."""

import signal
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from redpaxos.simulation.runs.simulation import Result, run
from tests.mutations.catalogue import classes
from tests.mutations.catalogue.all import BY_NAME
from tests.mutations.mutant import Mutant, mutated
from tests.recipes.simulation import run as run_recipe
from tests.simulation.classes.running import run as run_classes
from tests.simulation.exhaustive.case import DECREE, FORGETFUL, LOG_OF_TWO
from tests.simulation.exhaustive.search import EndlessError, search

SEED_COUNT = 400
RECIPE_SEED_COUNT = 100
CLASS_SEED_COUNT = 200
STATE_COUNT = 100_000
# A run hangs if one seed, or the mean state of a search, takes this much processor time.
SEED_SECONDS = 60.0
STATE_SECONDS = 0.03
SHARES = (0.05, 1.0)
"""A small budget comes first: with a large one, the search stays long with cases that do not show the mistake."""
# One proposer may begin without phase 1.
FIRST = replace(DECREE, first_owners=("p1",))
CASES = (
    DECREE,
    FIRST,
    replace(DECREE, learners=("l1",), proposers_learn=True, rounds=1, crashes=0),
    LOG_OF_TWO,
    FORGETFUL,
)
SEARCHED = ("paxos.consensus.", "paxos.replica.replica", "paxos.replica.snapshots", "paxos.quorum")
"""The search plays these roles only, so what is wrong elsewhere is not looked for."""
CLIENTS = ("locks.", "once.", "recipes.")
"""Only the simulation of the recipes plays these."""
_OF_CLASSES = {mutant.name for mutant in classes.MUTANTS}
"""Only the simulation of replicated classes reaches these mistakes."""


class Finding(Struct, frozen=True):
    """What an engine came to: `found` is how the violation was told, empty when the budget was used up."""

    found: str
    # Seeds or states until it was found, or all that the budget allowed.
    count: int


class HungError(BaseException):
    """With the mistake a run did not end. It is no Exception, which a simulated node would take for its own failure."""


def simulate(seed_count: int = SEED_COUNT, run: Callable[[int], Result] = run) -> Finding:
    """Random clusters, seed after seed, until an invariant breaks."""
    for seed in range(seed_count):
        try:
            with _limited(SEED_SECONDS):
                violation = run(seed).violation
        except HungError:
            return Finding("it hangs", seed + 1)
        except Exception as error:
            return Finding(f"{type(error).__name__}: {error}", seed + 1)
        if violation is not None:
            return Finding(violation.invariant, seed + 1)
    return Finding("", seed_count)


def explore(state_count: int = STATE_COUNT) -> Finding:
    """Every schedule of some small cases, shortest first."""
    total = 0
    for case in CASES:
        try:
            with _limited(STATE_SECONDS * state_count):
                result = search(case, states=state_count)
        except HungError:
            return Finding("it hangs", total + 1)
        except EndlessError:
            # The mistake counts for ever, so there are too many states to search.
            continue
        except Exception as error:
            return Finding(f"{type(error).__name__}: {error}", total + 1)
        total += result.states
        if result.counterexample is not None:
            return Finding(result.counterexample.violation.split(":")[0], total)
    return Finding("", total)


ENGINES: dict[str, Callable[[int], Finding]] = {
    "simulation": simulate,
    "search": explore,
    "recipes": partial(simulate, run=run_recipe),
    "classes": partial(simulate, run=run_classes),
}
BUDGETS = {"simulation": SEED_COUNT, "search": STATE_COUNT, "recipes": RECIPE_SEED_COUNT, "classes": CLASS_SEED_COUNT}


def applies(engine: str, mutant: Mutant) -> bool:
    """Whether the engine plays the code that the mistake is in."""
    if engine == "classes" or mutant.name in _OF_CLASSES:
        return engine == "classes" and mutant.name in _OF_CLASSES
    if engine == "recipes" or mutant.module.startswith(CLIENTS):
        return engine == "recipes" and mutant.module.startswith(CLIENTS)
    return engine != "search" or mutant.module.startswith(SEARCHED)


def find(name: str, engine: str, shares: Iterable[float] = SHARES) -> str:
    """Let an engine look for a mistake with each share of its budget in turn. Return what it found, if anything."""
    for share in shares:
        with mutated(BY_NAME[name]):
            finding = ENGINES[engine](round(BUDGETS[engine] * share))
        if finding.found:
            return f"{finding.found} after {finding.count:,}"
    return ""


@contextmanager
def _limited(seconds: float) -> Iterator[None]:
    """Raise HungError if the block takes longer, by the processor's clock, so that a busy machine does not matter."""

    def stop(*_: Any) -> None:
        raise HungError

    before = signal.signal(signal.SIGVTALRM, stop)
    signal.setitimer(signal.ITIMER_VIRTUAL, seconds)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, before)
