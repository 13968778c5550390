"""Simulated clusters exceed small quotas under faults, and all replicas reject the same writes."""

from itertools import islice

import pytest

from redpaxos.machines.kv.quota import Quota
from redpaxos.simulation.runs.simulation import Simulation
from redpaxos.simulation.scenarios.swarm import draw
from tests.verification.mutations.catalogue.all import BY_NAME
from tests.verification.mutations.mutant import mutated


def results_with_quotas(count):
    plans = (plan for plan in map(draw, range(5000)) if any(client.name == "quota" for client in plan.clients))
    return (Simulation(plan).run() for plan in islice(plans, count))


@pytest.mark.slow
def test_writes_that_a_quota_rejects_break_no_promise(monkeypatch):
    decisions = []
    admits = Quota.admits
    monkeypatch.setattr(Quota, "admits", lambda *arguments: decisions.append(admits(*arguments)) or decisions[-1])
    for result in results_with_quotas(20):
        assert result.violation is None, result.report()
        if not all(decisions):
            break
    assert not all(decisions)


@pytest.mark.slow
def test_the_simulator_finds_puts_that_exceed_the_quota():
    with mutated(BY_NAME["puts that are executed together pass the quota"]):
        assert any(result.violation for result in results_with_quotas(60))


@pytest.mark.slow
def test_records_that_their_limit_rejects_break_no_promise(monkeypatch):
    monkeypatch.setattr("redpaxos.machines.kv.quota.MIN_RECORD_LIMIT_BYTES", 300)
    decisions = []
    admits = Quota.admits_records
    monkeypatch.setattr(Quota, "admits_records", lambda *given: decisions.append(admits(*given)) or decisions[-1])
    for result in results_with_quotas(20):
        assert result.violation is None, result.report()
    assert not all(decisions)


@pytest.mark.slow
def test_the_simulator_finds_records_that_use_the_quota():
    with mutated(BY_NAME["records use the quota of the program's keys"]):
        assert any(result.violation for result in results_with_quotas(60))
