"""The exhaustive search finds no violation in the real roles, reaches all states, and finds every mutant."""

from collections import Counter

import pytest
from msgspec.structs import replace

from redpaxos.paxos.consensus.decree_proposer import DecreeProposer, DecreeProposerMessage
from redpaxos.protocol.effects import Effects
from tests.simulation.exhaustive.actors import Actors
from tests.simulation.exhaustive.case import DECREE, FORGETFUL, LOG_OF_TWO, Case
from tests.simulation.exhaustive.network import Network, System
from tests.simulation.exhaustive.search import EndlessError, search
from tests.verification.mutations.catalogue.all import BY_NAME
from tests.verification.mutations.mutant import mutated

COUNTING = replace(DECREE, proposers_learn=True, rounds=1, crashes=0)
"""Two ballots, whose owners count votes and notify each other of decisions."""

WITH_LEARNER = replace(COUNTING, learners=("l1",))
"""The same with a learner that gets only decisions."""

FIRST = replace(DECREE, first_owners=("p1",))
"""One proposer may use its first ballot without phase 1, and may crash."""

AGREEMENT = frozenset(("agreement",))


@pytest.mark.slow
def test_no_schedule_of_a_decree_breaks_a_promise() -> None:
    """Paxos Made Simple, section 2.2: P1a and P2c hold, and only a single value is chosen; four ballots, one crash."""
    result = search(DECREE, states=5_000)
    assert result.counterexample is None
    assert result.states == 5_000
    assert result.depth >= 8


@pytest.mark.slow
def test_every_schedule_of_two_ballots_and_one_crash_is_searched() -> None:
    result = search(replace(DECREE, rounds=1), states=100_000)
    assert result.counterexample is None
    assert result.exhausted
    assert result.states > 5_000


@pytest.mark.prove
def test_every_schedule_of_proposers_that_learn_and_of_one_crash_is_searched() -> None:
    result = search(replace(COUNTING, crashes=1), states=100_000)
    assert result.counterexample is None
    assert result.exhausted
    assert result.states > 45_000


@pytest.mark.prove
def test_every_schedule_with_a_first_ballot_that_needs_no_phase_1_is_searched() -> None:
    result = search(FIRST, states=200_000)
    assert result.counterexample is None
    assert result.exhausted
    assert result.states > 80_000


def test_two_owners_of_a_first_ballot_would_be_found() -> None:
    result = search(replace(FIRST, first_owners=("p1", "p2")))
    assert result.counterexample is not None
    assert result.counterexample.violation.startswith("agreement: slot 0 has two chosen values")
    assert result.counterexample.event_count == 6


@pytest.mark.prove
def test_every_schedule_with_a_first_ballot_and_its_owner_on_any_stale_store_is_searched() -> None:
    """Two values may get votes at one ballot. Still only one can be chosen, and only a chosen one is learned."""
    result = search(FORGETFUL, states=100_000)
    assert result.counterexample is None
    assert result.exhausted
    assert result.states > 20_000


@pytest.mark.prove
def test_no_schedule_makes_a_learner_learn_an_undecided_value() -> None:
    result = search(WITH_LEARNER, states=100_000)
    assert result.counterexample is None
    assert result.exhausted
    assert result.states > 30_000


@pytest.mark.slow
def test_no_schedule_of_a_log_with_any_leader_breaks_a_promise() -> None:
    """Visits every state of the case."""
    result = search(LOG_OF_TWO, states=2_000)
    assert result.counterexample is None
    assert result.states == 2_000


# ---- the search can fail ---------------------------------------------------------------------------------------------

MUTANTS: list[tuple[str, Case, str, int]] = [
    ("an acceptor accepts below its promise", DECREE, "promise", 8),
    ("an acceptor accepts below its promise", replace(DECREE, checks=AGREEMENT), "agreement", 14),
    ("an acceptor keeps its promise in memory only", DECREE, "promise", 3),
    ("an acceptor keeps its promise in memory only", replace(DECREE, checks=AGREEMENT), "agreement", 15),
    ("an acceptor keeps its votes in memory only", DECREE, "agreement", 15),
    ("an Accept above the promise does not raise it", DECREE, "promise", 6),
    ("an acceptor promises one round to two proposers", DECREE, "promise", 4),
    ("an acceptor keeps its votes to itself", DECREE, "agreement", 14),
    ("a proposer takes the first vote that it hears of", replace(DECREE, crashes=0), "agreement", 21),
    ("a proposer does not listen to votes", DECREE, "agreement", 14),
    ("a proposer counts promises and not acceptors", DECREE, "agreement", 12),
    ("a proposer uses a round that is not on disk", DECREE, "one value a ballot", 9),
    ("a proposer is content with any promise", DECREE, "agreement", 10),
    ("a first ballot is used and not written down", FIRST, "one value a ballot", 3),
    ("a first ballot is used again", FIRST, "one value a ballot", 3),
    ("a learner believes one acceptor", COUNTING, "agreement", 7),
    ("a learner counts votes and not acceptors", COUNTING, "agreement", 8),
    ("a learner takes what is proposed beside it for chosen", COUNTING, "agreement", 7),
    ("a learner counts votes of a decree for another value", FORGETFUL, "agreement", 7),
    ("votes for two values at one ballot are taken for one", FORGETFUL, "agreement", 13),
    ("a learner takes what was decided at one ballot for a value of another", COUNTING, "the code stops itself", 15),
]


ROWS = [
    # A longer counterexample takes the search seconds. In `make test` the mutant's own test finds it.
    pytest.param(*row, id=f"{row[0]}-{row[2]}", marks=[pytest.mark.prove] if row[3] > 9 else [])
    for row in MUTANTS
]


@pytest.mark.parametrize(("mutant", "case", "check", "event_count"), ROWS)
@pytest.mark.slow
def test_a_mutant_has_a_shortest_counterexample(mutant: str, case: Case, check: str, event_count: int) -> None:
    with mutated(BY_NAME[mutant]):
        result = search(case, states=200_000)
    assert result.counterexample is not None
    assert result.counterexample.violation.startswith(f"{check}: ")
    assert result.counterexample.event_count == result.depth == event_count


def test_a_counterexample_is_drawn_as_a_sequence_diagram() -> None:
    with mutated(BY_NAME["an acceptor keeps its promise in memory only"]):
        result = search(DECREE)
    assert str(result).splitlines() == [
        "15 distinct states, every schedule of up to 3 events",
        "promise: the promise fell from 1.p1 to 0",
        "",
        " p1        p2        a1        a2        a3",
        "  |         |         |         |         |",
        "  * propose p1-1      |         |         |",
        "  |-- Prepare 1.p1 -->|         |         |",
        "  |         |         * crash, restart    |",
        "-- promise: the promise fell from 1.p1 to 0",
        "  |         |         |         |         |",
    ]


class CountsForever(DecreeProposer):
    """Counts all messages, without a bound."""

    received_count = 0

    def handle(self, source: str, message: DecreeProposerMessage) -> Effects:
        self.received_count += 1
        return super().handle(source, message)


def test_a_role_with_an_endless_counter_is_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("redpaxos.replica.assembly.DecreeProposer", CountsForever)
    with pytest.raises(EndlessError, match="proposer p1: 100 events without any effect"):
        search(DECREE)


# ---- the reductions hide nothing -------------------------------------------------------------------------------------


SMALL = [
    replace(DECREE, proposers=("p1",), rounds=2),
    replace(DECREE, acceptors=("a1",), rounds=1, crashes=1),
    replace(DECREE, acceptors=("a1",), learners=("l1",), rounds=1, crashes=0),
    replace(LOG_OF_TWO, acceptors=("a1",), rounds=1, crashes=0),
    replace(FORGETFUL, acceptors=("a1",), proposers=("p1",)),
]


@pytest.mark.parametrize(
    "case",
    [
        pytest.param(SMALL[0], id="one proposer", marks=pytest.mark.prove),
        pytest.param(SMALL[1], id="one acceptor"),
        pytest.param(SMALL[2], id="a learner"),
        pytest.param(SMALL[3], id="a log", marks=pytest.mark.prove),
        pytest.param(SMALL[4], id="an old copy"),
    ],
)
@pytest.mark.slow
def test_the_search_finds_as_many_facts_as_one_without_reductions(case: Case) -> None:
    """The facts are what the checks use: the values that actors voted for, proposed and learned."""
    plain, reduced = _facts_of_every_schedule(case), search(case, states=1_000_000)
    assert reduced.exhausted
    assert reduced.publicly_distinct == len(plain)


def _facts_of_every_schedule(case: Case) -> Counter[object]:
    """Count the publicly distinct systems in all schedules of single events. Only equal states are merged."""
    actors = Actors(case)
    network = Network(actors)
    first: System = (*(actors.first(name) for name in case.names()), case.crashes)
    known, waiting = {first}, [first]
    for system in waiting:
        for child in _every_next(system, actors, network):
            if child not in known:
                known.add(child)
                waiting.append(child)
    return Counter(_public(system, actors) for system in known)


def _every_next(system: System, actors: Actors, network: Network) -> list[System]:
    following = []
    for position in range(len(system) - 1):
        actor_state = actors.actor_states[system[position]]
        events = network.deliveries(network.waiting(system, position)) + [
            actors.event(event) for event in actor_state.own_events
        ]
        crashes = [actors.event(event) for event in actor_state.crash_events] if system[-1] else []
        for event, cost in [*((event, 0) for event in events), *((event, 1) for event in crashes)]:
            after = actors.step(system[position], event)
            if after is not None:
                following.append((*system[:position], after, *system[position + 1 : -1], system[-1] - cost))
    return following


def _public(system: System, actors: Actors) -> object:
    """Return what other actors can observe of this system, regardless of the order of the acceptors."""
    count = len(actors.case.acceptors)
    publics = [actors.actor_states[state].public for state in system[:-1]]
    return (*sorted(publics[:count]), *publics[count:])
