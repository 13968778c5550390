"""Clients that act during a restore see and change nothing of it, in simulated clusters."""

from collections import Counter

import pytest

from redpaxos.simulation.scenarios.plan import LinkPlan, NodePlan, Plan
from redpaxos.simulation.scenarios.targeted.upgrades import upgraded
from tests.simulation.restores import RestoreSimulation, try_some

pytestmark = pytest.mark.slow
MEMBERS = ("n1", "n2", "n3")


def test_clients_wait_for_a_restore_on_slow_links():
    nodes = tuple(map(NodePlan, MEMBERS))
    fired = Counter()
    for seed in range(8):
        plan = Plan(seed, nodes, MEMBERS, links=LinkPlan(spread_seconds=0.02), chaos_seconds=6, core=MEMBERS)
        result = RestoreSimulation(upgraded(plan)).run()
        assert result.violation is None, result.report()
        fired += result.fired
    assert fired["restore started"] > fired["restore finished"] > 0
    assert fired["command skipped"]
    assert fired["read during the restore"]


def test_a_restore_finishes_under_every_fault():
    ended = try_some(0, 8)
    assert not ended.is_wrong, ended.text
