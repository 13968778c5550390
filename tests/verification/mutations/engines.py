"""Runs the general engines against one mutant, without hints and within a fixed budget."""

import signal
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from redpaxos.simulation.runs.simulation import Result, run
from tests.recipes.simulation import run as run_recipe
from tests.simulation.answers import run_takeovers
from tests.simulation.bottlenecks import run_bottleneck
from tests.simulation.classes.running import run as run_classes
from tests.simulation.delays import run_delays
from tests.simulation.directed import backups, chains, clocks, erasures, producers, restores, sessions
from tests.simulation.erasures.running import run as run_erasures
from tests.simulation.exhaustive.case import DECREE, FORGETFUL, LOG_OF_TWO, Case
from tests.simulation.exhaustive.search import EndlessError, search
from tests.simulation.handovers import run_handover
from tests.simulation.models.missing_machines import missing_machines
from tests.simulation.models.record_quotas import record_quotas
from tests.simulation.models.restored_state import restored_state
from tests.simulation.models.verdict import Verdict
from tests.simulation.reduced_slots import run_checked
from tests.simulation.restores import run_on_slow_links
from tests.simulation.situations import SITUATIONS
from tests.simulation.situations import run as run_situation
from tests.simulation.stream_plans import plan_on_disk
from tests.simulation.wrong_clocks import ClockSimulation, plan_with_wrong_clocks
from tests.verification.mutations.catalogue import classes
from tests.verification.mutations.catalogue.all import BY_NAME
from tests.verification.mutations.mutant import Mutant, mutated
from tests.verification.workers.simulation import run_workers

SEED_COUNT = 400
RECIPE_SEED_COUNT = 100
CLASS_SEED_COUNT = 200
FEATURE_SEED_COUNT = 100
SITUATION_SEED_COUNT = 4 * len(SITUATIONS)
STATE_COUNT = 100_000
# A run counts as hung if one seed, or the average state of a search, takes this much CPU time.
SEED_SECONDS = 60.0
STATE_SECONDS = 0.03
SHARES = (0.05, 1.0)
"""A small budget comes first, because a large one spends a long time on cases that do not expose the mutant."""
# One proposer may begin without phase 1.
FIRST = replace(DECREE, first_owners=("p1",))
CASES = (
    DECREE,
    FIRST,
    replace(DECREE, learners=("l1",), proposers_learn=True, rounds=1, crashes=0),
    LOG_OF_TWO,
    FORGETFUL,
)
SEARCHED = ("paxos.consensus.", "replica.execution.replica", "replica.execution.snapshots", "protocol.quorum")
"""The search runs only these roles, so it skips mutants elsewhere."""
CLIENTS = ("locks.", "once.", "recipes.")
"""Only the simulation of the recipes runs these modules."""
_OF_CLASSES = {mutant.name for mutant in classes.MUTANTS}
"""Only simulations with a replicated class reach these mutants."""


class Feature(Struct, frozen=True):
    """An engine that simulates one feature, and the prefixes of the modules whose mutants it tries."""

    run: Callable[[int], Result | Verdict]
    modules: tuple[str, ...]
    seed_count: int = FEATURE_SEED_COUNT


def _by_name(*features: Feature) -> dict[str, Feature]:
    return {feature.run.__name__: feature for feature in features}


_CORE = ("protocol.", "machines.", "paxos.", "replica.")
_PAGES = "replica.requests.log_pages"
_WIPES = ("actors.cycles.wipe_driver", "replica.execution.wiper")
# The seeds of a directed run differ in little but their timing, so a few are enough.
_directed = partial(Feature, seed_count=24)
DIRECTED = _by_name(
    _directed(backups.overtaken_backups, ("admin.backup.", "replica.requests.backups")),
    _directed(chains.chains_beside_releases, ("replica.requests.commands", "rpc.each")),
    _directed(chains.chains_through_failovers, ("replica.requests.commands", "rpc.each")),
    _directed(clocks.unconfirmed_correction, ("paxos.consensus.majority_clock",)),
    _directed(erasures.erasure_lost_during_a_backup, ("admin.backup.",)),
    _directed(erasures.free_pages, (*_WIPES, "actors.storage.")),
    _directed(erasures.outdated_heartbeat, ("replica.execution.erasure_barrier",)),
    _directed(erasures.recovered_erasure, ("replica.execution.erasure_barrier",)),
    _directed(erasures.partly_trimmed_slot, ("protocol.slots.", "replica.execution.reducer")),
    _directed(erasures.poll_behind_a_trim, (_PAGES,)),
    _directed(erasures.poll_behind_an_erasure, (_PAGES,)),
    _directed(erasures.repairs_between_wipes, (*_WIPES, "replica.scrub.")),
    _directed(erasures.returning_learner, ("client.wiping",)),
    _directed(erasures.stale_reads, (_PAGES, "rpc.log_reader", "rpc.selection_reader")),
    _directed(erasures.unannounced_erasure, ("replica.execution.erasure_barrier",)),
    _directed(erasures.undeleted_votes, _WIPES),
    _directed(erasures.votes_beyond_the_log, _WIPES),
    _directed(producers.resumed_producers, ("rpc.producer",)),
    _directed(restores.poll_before_a_restore, (_PAGES,)),
    _directed(restores.restart_during_a_restore, ("replica.execution.executor",)),
    _directed(restores.stalled_restore, ("replica.requests.restore_gate",)),
    _directed(sessions.expiry_by_a_deposed_leader, ("replica.execution.executor",)),
)
MODELS = _by_name(
    Feature(missing_machines, ("replica.execution.", "machines.loading")),
    Feature(record_quotas, ("machines.kv.",)),
    Feature(restored_state, ("machines.kv.", "replica.execution.executor")),
)
FEATURES = {
    **DIRECTED,
    **MODELS,
    "answers": Feature(
        run_takeovers, ("replica.requests.", "replica.execution.replica", "rpc.merging"), seed_count=300
    ),
    "bottlenecks": Feature(run_bottleneck, ("protocol.retry",)),
    "clocks": Feature(
        lambda seed: ClockSimulation(plan_with_wrong_clocks(seed)).run(), ("paxos.consensus.majority_clock",)
    ),
    "delays": Feature(
        run_delays,
        ("replica.requests.delays", "replica.requests.id_lookups", "machines.kv.delays", "replica.execution.appender"),
    ),
    "erasures": Feature(run_erasures, (*_CORE, "actors.cycles.wipe_driver", "actors.storage.", "client.")),
    "handovers": Feature(
        run_handover,
        ("replica.requests.anonymous_copies", "replica.requests.bookmarks", "paxos.election.leadership_transfer"),
    ),
    "restores": Feature(run_on_slow_links, _CORE),
    "reduced": Feature(lambda seed: run_checked(seed)[0], _CORE),
    "streams": Feature(lambda seed: run(plan=plan_on_disk(seed)), (*_CORE, "actors.storage.")),
    "workers": Feature(run_workers, ("consumers.",), seed_count=1000),
}


class Finding(Struct, frozen=True):
    """An engine's result. `found` describes the violation, and is empty if the budget ran out."""

    found: str
    # The number of seeds or states until the violation, or the whole budget.
    count: int


class HungError(BaseException):
    """A mutated run did not terminate. This is not an Exception, which a simulated node would treat as its own."""


def simulate(seed_count: int = SEED_COUNT, run: Callable[[int], Result | Verdict] = run) -> Finding:
    """Simulate random clusters, seed by seed, until an invariant is violated."""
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


def explore(state_count: int = STATE_COUNT, cases: Iterable[Case] = CASES) -> Finding:
    """Explore every schedule of a few small cases, shortest first."""
    total = 0
    for case in cases:
        try:
            with _limited(STATE_SECONDS * state_count):
                result = search(case, states=state_count)
        except HungError:
            return Finding("it hangs", total + 1)
        except EndlessError:
            # The mutant counts without bound, so there are too many states to search.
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
    "situations": partial(simulate, run=run_situation),
    **{name: partial(simulate, run=feature.run) for name, feature in FEATURES.items()},
}
BUDGETS = {
    "simulation": SEED_COUNT,
    "search": STATE_COUNT,
    "recipes": RECIPE_SEED_COUNT,
    "classes": CLASS_SEED_COUNT,
    "situations": SITUATION_SEED_COUNT,
    **{name: feature.seed_count for name, feature in FEATURES.items()},
}


def applies(engine: str, mutant: Mutant) -> bool:
    """Return whether the engine runs the code that contains the mutant."""
    if engine in FEATURES:
        return mutant.module.startswith(FEATURES[engine].modules)
    if engine == "situations":
        return not mutant.module.startswith(CLIENTS)
    if engine == "classes" or mutant.name in _OF_CLASSES:
        return engine == "classes" and mutant.name in _OF_CLASSES
    if engine == "recipes" or mutant.module.startswith(CLIENTS):
        return engine == "recipes" and mutant.module.startswith(CLIENTS)
    return engine != "search" or mutant.module.startswith(SEARCHED)


def find(name: str, engine: str) -> str:
    """Run an engine against a mutant with each share of its budget in turn. Return the violation, if any."""
    for share in SHARES:
        with mutated(BY_NAME[name]):
            finding = ENGINES[engine](round(BUDGETS[engine] * share))
        if finding.found:
            return f"{finding.found} after {finding.count:,}"
    return ""


@contextmanager
def _limited(seconds: float) -> Iterator[None]:
    """Raise HungError if the block exceeds the limit. It counts CPU time, so a busy machine does not matter."""

    def stop(*_: Any) -> None:
        raise HungError

    before = signal.signal(signal.SIGVTALRM, stop)
    signal.setitimer(signal.ITIMER_VIRTUAL, seconds)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, before)
