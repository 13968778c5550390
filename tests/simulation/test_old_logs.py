"""A node with a stale log detects that and causes no harm.

If a mutant lets it cause harm, the simulation finds the violation.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from random import Random

import pytest

from redpaxos.paxos.consensus.stale_stores import StaleStoreGuard
from redpaxos.paxos.rollback_detection.own_store import OwnStore
from redpaxos.protocol.ballot import Ballot
from redpaxos.simulation.checkers.invariants import Violation
from redpaxos.simulation.runs.simulation import Result, run
from redpaxos.simulation.scenarios.plan import Plan
from redpaxos.simulation.scenarios.swarm import draw_any
from redpaxos.simulation.scenarios.targeted.disks import (
    roll_back_first_ballot_owner,
    roll_back_in_duel,
    roll_back_proposer,
)
from tests.verification.mutations.catalogue.all import BY_NAME
from tests.verification.mutations.mutant import mutated

Draw = Callable[[Plan, Random], Plan]


def runs(draw: Draw, seeds: Iterable[int]) -> Iterable[Result]:
    """Yield the results of these plans."""
    for seed in seeds:
        rng = Random(f"forget {seed}")
        yield run(plan=draw(draw_any(rng, seed), rng))


def first_violation(draw: Draw, seeds: Iterable[int], *mutants: str) -> Violation | None:
    """Return the first violation of these plans with these mutants applied, or None."""
    with mutated(*(BY_NAME[mutant] for mutant in mutants)):
        return next((result.violation for result in runs(draw, seeds) if result.violation is not None), None)


def fired_without_harm() -> Counter[str]:
    """Simulate twenty clusters with stale logs, and return what has happened in them."""
    fired: Counter[str] = Counter()
    for result in runs(roll_back_proposer, range(20)):
        assert result.violation is None, result.report()
        fired.update(result.fired)
    assert fired["old log"] > 12
    return fired


@pytest.fixture
def without_witnesses(monkeypatch: pytest.MonkeyPatch) -> None:
    """Act as if no node had recorded the lost writes. Otherwise rollback detection nearly always comes first."""
    monkeypatch.setattr(OwnStore, "has_reached", lambda *_: True)


@pytest.mark.slow
def test_a_stale_log_does_no_harm_and_is_detected() -> None:
    assert fired_without_harm()["stranger refused"] > 12


@pytest.mark.slow
@pytest.mark.usefixtures("without_witnesses")
def test_a_stale_log_without_a_witness_does_no_harm_and_is_detected_by_its_ballots() -> None:
    assert fired_without_harm()["old log found out"] > 0


@pytest.mark.prove
@pytest.mark.usefixtures("without_witnesses")
def test_a_node_with_a_stale_log_may_stop_only_for_that_reason(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(self: StaleStoreGuard, ballot: Ballot, round_used: int) -> None:
        if ballot.node == self._node and ballot.round > round_used:
            raise ZeroDivisionError

    monkeypatch.setattr(StaleStoreGuard, "check_remembered", fail)
    violation = first_violation(roll_back_proposer, range(60))
    assert violation is not None
    assert "ZeroDivisionError" in violation.text


@pytest.mark.prove
@pytest.mark.usefixtures("without_witnesses")
def test_counting_a_vote_for_a_forgotten_value_decides_two_values() -> None:
    violation = first_violation(
        roll_back_first_ballot_owner, range(400), "a learner counts votes of a decree for another value"
    )
    assert violation is not None
    assert violation.invariant in {"agreement", "outcomes"}


@pytest.mark.prove
@pytest.mark.usefixtures("without_witnesses")
def test_leading_twice_at_one_ballot_breaks_the_log() -> None:
    guards_off = (
        "a campaign is below a ballot that was heard of",
        "a node goes on that forgot what it used",
        "a vote at a ballot that was not used yet is believed",
    )
    # In about one of a hundred of these plans a ballot is used again.
    violation = first_violation(roll_back_in_duel, range(500), *guards_off)
    assert violation is not None
    assert violation.invariant in {"ballots", "one value a ballot", "agreement", "one state", "outcomes"}
