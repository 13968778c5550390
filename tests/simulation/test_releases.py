"""Simulated clusters are upgraded, stay mixed, start on old logs, trim their logs and forget decrees."""

import sys
from random import Random

import pytest

from redpaxos.protocol.releases import OLDEST_RELEASE
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.simulation.checkers.invariants import OLD_BALLOT
from redpaxos.simulation.runs.simulation import run
from redpaxos.simulation.scenarios.swarm import draw_any
from redpaxos.simulation.scenarios.targeted.forgetting import forgetting
from redpaxos.simulation.scenarios.targeted.upgrades import OLD_RELEASES, on_old_log, upgrading
from tests.simulation.truncated_logs import truncated
from tests.verification.mutations.catalogue.all import BY_NAME
from tests.verification.mutations.mutant import mutated


@pytest.fixture
def older_release(monkeypatch):
    """Return the release at which upgrades begin. If only one release can run, let the one before it run too."""
    release = min(OLDEST_RELEASE, RELEASE - 1)
    for name, module in list(sys.modules.items()):
        if name.startswith("redpaxos.") and "OLDEST_RELEASE" in vars(module):
            monkeypatch.setattr(module, "OLDEST_RELEASE", release)
    return release


def upgrades(seeds):
    return (run(plan=upgrading(draw_any(Random(seed), seed), Random(seed))) for seed in seeds)


def old_logs(releases):
    return (run(plan=on_old_log(draw_any(Random(release), release), release)) for release in releases)


@pytest.mark.slow
def test_some_upgrades_complete_and_some_stay_half_finished(older_release):
    """Simulates some twenty clusters, because most runs end before their upgrade does."""
    results = list(upgrades(range(21)))
    assert [result.report() for result in results if result.violation] == []
    assert {result.log.reference.release for result in results if result.log.chosen_through} == {older_release, RELEASE}


@pytest.mark.slow
@pytest.mark.usefixtures("older_release")
def test_finalizing_before_every_member_supports_the_release_is_found():
    """Simulates upgrades until one exposes the bug, starting from a seed that is known to do so."""
    with mutated(BY_NAME["a node offers a release that it lacks"]):
        assert any(result.violation and result.violation.invariant == "releases" for result in upgrades(range(25, 85)))


@pytest.mark.slow
def test_a_log_of_every_old_release_is_replayed_and_upgraded():
    for result in old_logs(OLD_RELEASES):
        assert result.violation is None, result.report()
        assert result.log.slot(0).chosen_at == OLD_BALLOT
        assert result.log.reference.release >= OLDEST_RELEASE


@pytest.mark.slow
def test_nodes_that_missed_trimmed_entries_converge_on_the_same_log():
    """Runs clusters until one has a node that needs the state of another while ids expire."""
    for seed in range(40):
        result = run(plan=forgetting(truncated(seed), Random(seed)))
        assert result.violation is None, result.report()
        if result.log.first_id_revision > 1 and result.fired["state lacked"]:
            return
    raise AssertionError("no run came so far")
