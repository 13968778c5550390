"""The general engines can detect bugs: they catch known mutants without hints."""

import time
from contextlib import suppress
from types import SimpleNamespace

import pytest

from redpaxos.simulation.runs.drawing import picture
from redpaxos.simulation.runs.minimize import Minimizer, plain_plans, size
from redpaxos.simulation.runs.simulation import Result, plan_of, run
from tests.verification.mutations import engines
from tests.verification.mutations.catalogue import answers, erasures
from tests.verification.mutations.catalogue.all import BY_NAME, MUTANTS
from tests.verification.mutations.ledger import LEAST_FOUND, OWN_TEST, found_by_engines, read, table
from tests.verification.mutations.mutant import Mutant, mutated

LEDGER = read()

BROKEN_BY = {
    "agreement": "a broadcaster tells the slot after the one that was decided",
    "ballots": "a broadcaster tells what was decided at another's ballot",
    "chosen is for ever": "a new leader fills slots that it has learned with NOOPs",
    "durable first": "an acceptor keeps its promise in memory only",
    "linearizability": "who is to look at a change again goes on behind it",
    "one log": "a replica counts repeated commands",
    "one state": "a session ends while it is used",
    "one value a ballot": "a proposer sends another value at the same ballot",
    "outcomes": "a learner believes one acceptor",
    "progress": "a responder never forgets a leader",
    "promises": "an acceptor promises below its promise",
}
"""One mutant per invariant, which the simulator catches within a few seeds. `make prove` covers the others."""


def broken(invariant: str, seed_count: int = 40) -> Result:
    """Return the first run that violates this invariant."""
    results = map(run, range(seed_count))
    return next(
        result for result in results if result.violation is not None and result.violation.invariant == invariant
    )


def test_the_general_engines_caught_most_mutants() -> None:
    assert len(found_by_engines(LEDGER)) >= LEAST_FOUND


def test_each_entry_of_the_ledger_has_either_engines_or_its_own_test():
    for name, entry in LEDGER.items():
        assert entry == {OWN_TEST: None} or entry.keys() <= engines.ENGINES.keys(), name


def test_an_engine_catches_the_mutant_of_each_rule_of_erasures():
    assert {mutant.name for mutant in erasures.MUTANTS} <= found_by_engines(LEDGER).keys()


def test_the_checker_of_answers_has_a_seed_for_each_guessed_answer():
    assert all(LEDGER[mutant.name]["answers"] for mutant in answers.MUTANTS)


def test_a_mutant_that_only_its_own_test_catches_does_not_count_as_found():
    assert table({MUTANTS[0].name: {OWN_TEST: None}}) == table({})


@pytest.mark.parametrize("name", [*engines.DIRECTED, *engines.MODELS])
@pytest.mark.slow
def test_a_directed_run_or_a_model_finds_no_violation_in_the_real_code(name):
    for seed in range(20 if name in engines.MODELS else 3):
        assert engines.FEATURES[name].run(seed).violation is None, f"seed {seed}"


@pytest.mark.parametrize("invariant", BROKEN_BY)
@pytest.mark.slow
def test_the_simulator_detects_that_a_mutant_breaks_an_invariant(invariant: str) -> None:
    with mutated(BY_NAME[BROKEN_BY[invariant]]):
        assert broken(invariant)


@pytest.mark.slow
def test_a_revision_that_is_assigned_twice_breaks_fencing() -> None:
    right = "self._revision = self._latest_revision"
    with mutated(
        Mutant("a revision is given twice", "KeyValue._execute_command", right, f"{right} - 1", "tokens only grow", "")
    ):
        assert broken("fencing")


@pytest.mark.slow
def test_one_endless_run_counts_as_a_hang_but_many_finite_runs_do_not(monkeypatch):
    def run_for(seconds):
        """Work like a simulated node, which treats every Exception as its own failure."""
        end = time.thread_time() + seconds
        while time.thread_time() < end:
            with suppress(Exception):
                sum(range(10_000))
        return SimpleNamespace(violation=None)

    monkeypatch.setattr(engines, "SEED_SECONDS", 0.2)
    assert engines.simulate(30, lambda seed: run_for(0.01)) == engines.Finding("", 30)
    assert engines.simulate(30, lambda seed: run_for(20 * seed)) == engines.Finding("it hangs", 2)


def test_the_table_has_every_mutant_of_the_catalogue():
    rows = table(LEDGER).splitlines()
    assert [mutant.name for mutant in MUTANTS if not any(row.startswith(f"| {mutant.name} |") for row in rows)] == []


@pytest.mark.slow
def test_the_plain_clusters_of_the_minimizer_have_no_violation_of_their_own():
    for plan in plain_plans(plan_of(0)):
        result = run(plan=plan)
        assert result.violation is None, result.report()
        assert result.carried
        assert not any("Marks" in kind for _, _, kind, _ in result.carried)


@pytest.mark.parametrize(
    ("invariant", "mutant", "run_count", "most"),
    [
        ("agreement", BROKEN_BY["agreement"], 50, (8, 20)),
        pytest.param("promises", "an acceptor accepts below its promise", 1000, (12, 40), marks=pytest.mark.prove),
    ],
)
@pytest.mark.slow
def test_a_failing_run_shrinks_to_a_handful_of_messages_and_still_fails(
    invariant: str, mutant: str, run_count: int, most: tuple[int, int]
) -> None:
    with mutated(BY_NAME[mutant]):
        small = Minimizer(broken(invariant), run_count=run_count).minimize()
        again = run(plan=small.plan)
    assert small.violation is not None
    assert small.violation.invariant == invariant
    assert size(small) <= most
    assert again.violation == small.violation
    assert invariant in picture(small)
