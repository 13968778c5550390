"""Simulated clusters hide and wipe the erased values, and keep all others."""

from collections import Counter

import pytest
from msgspec.structs import replace

from redpaxos.protocol.effects import NOTHING
from redpaxos.replica.execution.truncation import Truncation
from redpaxos.replica.scrub.damaged_leader import DamagedLeader
from redpaxos.replica.scrub.repair import Repair
from redpaxos.simulation.scenarios.fault_kinds import REMOVED, REPLACED, ROW_REPAIRED
from tests.simulation.directed.erasures import damage_after_an_interrupted_wipe, row_of_the_only_learner
from tests.simulation.erasures.plans import KINDS, plan_with_erasures
from tests.simulation.erasures.running import ErasureSimulation, run

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

EVENTS = {
    *(f"hidden in {path}" for path in ("LogPage", "SelectedPage", "SlotsPage", "BackupPage", "Outcome", "JSON text")),
    *(f"wiped slot {how}" for how in ("purged", "learned", "repaired")),
    "wipe begun during the faults",
    "wipe with an absent node",
    "flipped erasure found",
    "value searched for",
    "crash",
    "state lacked",
    "unsynced writes torn",
    ROW_REPAIRED,
    REPLACED,
    REMOVED,
}


def test_only_erased_values_go():
    """Run each kind of fault in both layouts, and then more seeds until every event has occurred."""
    fired = Counter()
    for seed in range(120):
        result = run(seed)
        assert result.violation is None, result.report()
        assert result.fired["value erased"]
        assert result.fired["wipe finished"]
        fired += result.fired
        if seed + 1 >= 2 * len(KINDS) and fired.keys() >= EVENTS:
            return
    pytest.fail(f"no run had {EVENTS - fired.keys()}")


def test_headers_live_and_die_with_their_values():
    fired = Counter()
    for seed in range(2 * len(KINDS), 3 * len(KINDS)):
        result = run(seed)
        assert result.violation is None, result.report()
        fired += result.fired
    paths = "LogPage", "SelectedPage", "BackupPage", "Outcome", "JSON text"
    assert fired.keys() >= {f"headers in {path}" for path in paths}


class _CutOffAcceptor(ErasureSimulation):
    """A run with only one wipe, during which an acceptor does not hear that it may delete its votes."""

    def _wipe_at_random(self, client):
        pass

    def _hinder_wipe(self, client):
        self._cut_off("a1", 5.0)


def test_a_wipe_waits_for_an_acceptor_that_is_cut_off():
    plan = plan_with_erasures(len(KINDS))
    result = _CutOffAcceptor(replace(plan, faults=(), settings=replace(plan.settings, kept_log_bytes=1 << 20))).run()
    assert result.violation is None, result.report()
    assert result.fired["message into a cut link"]
    assert result.fired["value searched for"]


@pytest.mark.parametrize("seed", [0, 1], ids=["a damaged vote", "an absent voter"])
def test_the_others_recover_a_damaged_row_that_only_the_leader_has_learned(seed, monkeypatch):
    result = row_of_the_only_learner(seed)
    assert result.violation is None, result.report()
    assert result.fired[ROW_REPAIRED]
    monkeypatch.setattr(DamagedLeader, "_note_request", lambda *_: NOTHING)
    assert "still has the damaged row" in row_of_the_only_learner(seed).violation.text


def test_a_node_that_an_interrupted_wipe_has_missed_deletes_its_damaged_vote(monkeypatch):
    result = damage_after_an_interrupted_wipe(0)
    assert result.violation is None, result.report()
    monkeypatch.setattr(Truncation, "_reported_end", property(lambda _: 0, lambda *_: None), raising=False)
    assert "no node has a copy" in damage_after_an_interrupted_wipe(0).violation.text


def test_a_node_that_an_interrupted_wipe_has_missed_repairs_its_damaged_row(monkeypatch):
    result = damage_after_an_interrupted_wipe(1)
    assert result.violation is None, result.report()
    assert result.fired[ROW_REPAIRED]
    monkeypatch.setattr(Repair, "_request_truncation", lambda *_: NOTHING)
    assert "still has the damaged row" in damage_after_an_interrupted_wipe(1).violation.text


def test_a_watch_may_be_told_that_the_changes_before_a_wipe_are_lost():
    result = run(3204919)
    assert result.violation is None, result.report()
