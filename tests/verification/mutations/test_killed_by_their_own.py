"""Every mutant is caught by the test that it names, and a pair is caught only if both mutants are applied."""

from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from tests.verification.mutations.catalogue.all import BY_NAME, EQUIVALENT, MUTANTS, PAIRS
from tests.verification.mutations.mutant import Mutant, Pair
from tests.verification.mutations.trials import Trial, trials

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]


@pytest.fixture(scope="module")
def complaint_on() -> Iterator[Trial]:
    """Return a function that tests a mutant. The first call takes seconds, because it collects all tests."""
    with trials() as trial:
        yield trial


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.name)
def test_a_mutant_is_caught_by_its_own_test(mutant: Mutant, complaint_on: Trial) -> None:
    """Takes as long as the test that it runs. The first case also waits for test collection."""
    assert complaint_on(mutant) == ""


@pytest.mark.parametrize("pair", PAIRS, ids=lambda pair: f"{pair.first.name} and {pair.second.name}")
def test_a_pair_of_mutants_is_caught_although_each_masks_the_other(pair: Pair, complaint_on: Trial) -> None:
    assert complaint_on(pair) == ""


def test_a_mutant_that_survives_its_test_is_reported(complaint_on: Trial) -> None:
    harmless = replace(EQUIVALENT[0], test=MUTANTS[0].test)
    assert "overlooks it" in complaint_on(harmless)


def test_a_mutant_that_fails_its_test_with_an_unknown_name_is_reported(complaint_on: Trial) -> None:
    misspelt = replace(BY_NAME["an acceptor accepts below its promise"], wrong="self.renamed")
    assert "a name that the code does not have" in complaint_on(misspelt)
