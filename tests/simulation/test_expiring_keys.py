"""Simulated clients write keys with a TTL, in new clusters and on logs that are too old for such keys."""

from random import Random

import pytest

from redpaxos.protocol.releases import FIRST_RELEASE
from redpaxos.simulation.runs.simulation import run
from redpaxos.simulation.scenarios.swarm import draw_any
from redpaxos.simulation.scenarios.targeted.ephemeral_keys import expiring, keeping
from redpaxos.simulation.scenarios.targeted.upgrades import on_old_log
from tests.verification.mutations.catalogue.all import BY_NAME
from tests.verification.mutations.mutant import mutated

# Few runs last until a key expires. This seed's run does, so searches that need an expiry start there.
A_KEY_ENDS = 31
# In this seed's run, a write preserves a running TTL.
A_TIME_IS_KEPT = 4


def runs(first):
    for seed in range(first, first + 200):
        plan = expiring(draw_any(Random(seed), seed), Random(seed))
        yield run(plan=plan if seed % 2 else on_old_log(plan, FIRST_RELEASE))


@pytest.mark.parametrize("first", [A_KEY_ENDS, pytest.param(0, marks=pytest.mark.prove)])
def test_keys_expire_but_never_early(first):
    for result in runs(first):
        assert result.violation is None, result.report()
        if result.log.reference.ephemeral.expired_count:
            return
    raise AssertionError("no key has ended")


@pytest.mark.parametrize(
    ("mutant", "invariant", "first"),
    [
        ("the new command is executed before the slot that the log names", "releases", 0),
        ("a time to live counts from the beginning of the log", "ephemeral", A_KEY_ENDS),
    ],
)
def test_a_mutant_is_found(mutant, invariant, first):
    """Runs clusters until one exposes the mutant."""
    with mutated(BY_NAME[mutant]):
        assert next(result.violation for result in runs(first) if result.violation).invariant == invariant


def keeping_runs(first):
    for seed in range(first, first + 200):
        rng = Random(seed)
        plan = keeping(expiring(draw_any(Random(seed), seed), rng), rng)
        yield run(plan=plan if seed % 2 else on_old_log(plan, FIRST_RELEASE))


@pytest.mark.prove
def test_ttls_are_preserved_and_reported_correctly():
    for result in keeping_runs(0):
        assert result.violation is None, result.report()


@pytest.mark.slow
def test_a_ttl_that_is_not_preserved_is_found():
    """Runs clusters until one exposes the mutant."""
    with mutated(BY_NAME["a write that is to keep its key's time starts it again"]):
        violation = next(result.violation for result in keeping_runs(A_TIME_IS_KEPT) if result.violation)
    assert violation.invariant in ("leases", "ephemeral")
