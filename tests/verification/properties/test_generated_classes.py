"""A replicated class behaves like a plain object, or rejects the call for a documented reason."""

import lzma
from collections import Counter

import pytest
from msgspec.msgpack import decode

from redpaxos.protocol.store.formats import RELEASE
from tests.helpers.stores import SAMPLES
from tests.verification.properties.classes.comparing import AUDIT, CALLS, Comparison, draw, failure_of, report
from tests.verification.properties.classes.sources import TABLES

pytestmark = pytest.mark.timeout(300)

SEEDS = range(200)
# This many steps ran in release 5 before it saved the sample.
FIRST_STEP_COUNT = 16
# A known difference between the releases: this seed deletes an attribute that `__post_init__` derives. Release 5 stores
# no deletion marker, so this release derives it again.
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


@pytest.mark.slow
def test_rows_that_release_5_stored_load_with_all_their_attributes():
    """The sample has the saved comparison of each seed that release 5 passed, so `draw()` must keep its results."""
    stored = decode(lzma.decompress((SAMPLES / "release_5/generated_classes.msgpack.xz").read_bytes()))
    assert len(stored) > len(SEEDS) / 10
    for seed, saved in stored.items():
        design, steps = draw(seed)
        error = failure_of(design, steps[FIRST_STEP_COUNT:], RELEASE, saved)
        assert (error is not None) == (seed == DELETING_SEED), f"seed {seed}: {design}: {error}"
