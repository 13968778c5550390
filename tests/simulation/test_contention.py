"""Clients add to one counter and claim the same keys, and their results are checked against a sum model."""

from random import Random

import pytest
from msgspec.structs import replace

from redpaxos.machines.kv.store import KeyValue
from redpaxos.protocol.messages.keys import Claimed
from redpaxos.simulation.runs.simulation import Simulation
from redpaxos.simulation.scenarios.targeted.contention import contending
from tests.recipes.simulation import plain_plan


def violations():
    plans = (contending(replace(plain_plan(seed), chaos_seconds=1.0), Random(seed)) for seed in range(4))
    return [result.report() for plan in plans if (result := Simulation(plan).run()).violation is not None]


def test_no_addition_and_no_claim_is_lost_or_counted_twice():
    assert violations() == []


def add_twice(add):
    return lambda store, command: add(store, replace(command, amount=2 * command.amount))


def report_the_first_version(claim):
    def wrong(store, command):
        claimed = claim(store, command)
        return Claimed(tuple(replace(one, item=replace(one.item, version=1)) for one in claimed.keys), claimed.revision)

    return wrong


@pytest.mark.parametrize(("method", "spoil"), [("_add", add_twice), ("_claim", report_the_first_version)])
@pytest.mark.slow
def test_the_model_finds_a_bug_that_all_replicas_share(monkeypatch, method, spoil):
    monkeypatch.setattr(KeyValue, method, spoil(vars(KeyValue)[method]))
    assert any("add(" in report for report in violations())
