"""Simulated clusters are upgraded, stay mixed, trim their logs and forget decrees."""

from random import Random

import pytest

from redpaxos.paxos.storage.formats import RELEASE
from redpaxos.simulation.runs.simulation import run
from redpaxos.simulation.scenarios.swarm import draw_any
from redpaxos.simulation.scenarios.targeted.forgetting import forgetting
from redpaxos.simulation.scenarios.targeted.upgrades import upgrading
from tests.simulation.truncated_logs import truncated
from tests.verification.mutations.catalogue.all import BY_NAME
from tests.verification.mutations.mutant import mutated


def upgrades(seeds):
    return (run(plan=upgrading(draw_any(Random(seed), seed), Random(seed))) for seed in seeds)


@pytest.mark.slow
def test_some_upgrades_complete_and_some_stay_half_finished():
    """Simulates some twenty clusters, because most runs end before their upgrade does."""
    results = list(upgrades(range(21)))
    assert [result.report() for result in results if result.violation] == []
    releases = {result.log.reference.release for result in results}
    assert (min(releases), max(releases)) == (1, RELEASE)


@pytest.mark.slow
def test_finalizing_before_every_member_supports_the_release_is_found():
    """Simulates upgrades until one exposes the bug, starting from a seed that is known to do so."""
    with mutated(BY_NAME["a node offers a release that it lacks"]):
        assert any(result.violation and result.violation.invariant == "releases" for result in upgrades(range(25, 85)))


@pytest.mark.slow
def test_nodes_that_missed_trimmed_entries_converge_on_the_same_log():
    """Runs clusters until one has a node that needs the state of another while ids expire."""
    for seed in range(40):
        result = run(plan=forgetting(truncated(seed), Random(seed)))
        assert result.violation is None, result.report()
        if result.log.first_id_revision > 1 and result.fired["state lacked"]:
            return
    raise AssertionError("no run came so far")
