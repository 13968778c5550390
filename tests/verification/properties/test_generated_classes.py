"""A replicated class behaves like a plain object, or rejects the call for a documented reason."""

from collections import Counter

import pytest

from redpaxos.paxos.storage.formats import RELEASE
from tests.verification.properties.classes.comparing import AUDIT, CALLS, Comparison, draw, failure_of, report
from tests.verification.properties.classes.remote import run_in
from tests.verification.properties.classes.sources import TABLES

pytestmark = pytest.mark.timeout(300)

SEEDS = range(200)
# This many steps run in one release before the other takes over.
FIRST_STEP_COUNT = 16
# A known difference between the releases: this seed deletes an attribute that `__post_init__` derives. Release 5 stores
# no deletion marker, so this release derives it again. Release 5 in turn loads this release's marker as an attribute.
DELETING_SEED = 123


def counts_of(seed):
    design, steps = draw(seed)
    try:
        return Comparison(design, RELEASE).run(steps + AUDIT).counts
    except AssertionError:
        pytest.fail(report(seed, RELEASE))


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS[:8])
def test_each_call_is_equal_or_rejected(seed):
    assert counts_of(seed)["equal", "show"]


def test_the_seeds_cover_every_option():
    designs = [draw(seed)[0] for seed in SEEDS]
    assert [set(drawn) for drawn in zip(*designs, strict=True)] == [set(table) for table in TABLES]


@pytest.mark.slow
@pytest.mark.timeout(1200)
def test_no_call_differs_and_few_are_rejected():
    """Imports each generated class about ten times."""
    counts = sum(map(counts_of, SEEDS), Counter())
    assert all(counts["equal", name] > len(SEEDS) / 2 for name in CALLS), counts
    assert sum(counts["rejected", name] for name in CALLS) < counts.total() / 10, counts


@pytest.fixture(scope="module")
def outcomes_of_release_5(releases):
    return run_in(releases[5], {seed: (draw(seed)[1][:FIRST_STEP_COUNT] + AUDIT, None) for seed in SEEDS})


@pytest.fixture
def stored_by_release_5(outcomes_of_release_5):
    """The comparisons that release 5 passed, by seed."""
    stored = {seed: saved for seed, saved in outcomes_of_release_5.items() if not isinstance(saved, str)}
    assert len(stored) > len(SEEDS) / 10
    return stored


@pytest.mark.slow
def test_the_comparison_finds_the_lost_changes_of_release_5(outcomes_of_release_5):
    """Runs all seeds on the wheel of that release."""
    assert list(outcomes_of_release_5.values()).count("DifferenceError") >= 10


@pytest.mark.slow
def test_rows_that_release_5_stored_load_with_all_their_attributes(stored_by_release_5):
    """Continues dozens of comparisons."""
    for seed, saved in stored_by_release_5.items():
        design, steps = draw(seed)
        error = failure_of(design, steps[FIRST_STEP_COUNT:], RELEASE, saved)
        assert (error is not None) == (seed == DELETING_SEED), f"seed {seed}: {design}: {error}"


@pytest.mark.slow
def test_release_5_loads_what_this_release_stores_during_an_upgrade(stored_by_release_5, releases):
    """Runs dozens of comparisons in both releases."""
    tasks = {}
    for seed in stored_by_release_5:
        design, steps = draw(seed)
        tasks[seed] = AUDIT, Comparison(design, 5).run(steps[:FIRST_STEP_COUNT]).save()
    outcomes = run_in(releases[5], tasks)
    assert [seed for seed, outcome in outcomes.items() if isinstance(outcome, str)] == [DELETING_SEED]
