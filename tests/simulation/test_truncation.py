"""Clusters that keep almost no log lose no chosen value.

Nodes that missed truncated slots get the state of another node.
"""

from collections import Counter

import pytest

from redpaxos.simulation.runs.simulation import run
from redpaxos.simulation.scenarios.fault_kinds import SNAPSHOT_LOST
from tests.simulation.truncated_logs import LAYOUTS, trimmed, truncated
from tests.verification.mutations.catalogue.all import BY_NAME
from tests.verification.mutations.mutant import mutated


@pytest.mark.slow
def test_replicas_agree_after_truncation_and_lost_snapshots() -> None:
    """Simulates whole clusters, one for each seed."""
    fired: Counter[str] = Counter()
    for seed in range(12):
        result = run(plan=truncated(seed))
        assert result.violation is None, result.report()
        fired += result.fired
    assert fired["log truncated"] > 50
    assert min(fired["state lacked"], fired[SNAPSHOT_LOST]) > 0


@pytest.mark.slow
@pytest.mark.parametrize("layout", LAYOUTS)
def test_every_layout_truncates_and_trims_without_losing_anything(layout: str) -> None:
    results = [run(plan=trimmed(LAYOUTS.index(layout) + number * len(LAYOUTS))) for number in range(3)]
    assert [result.report() for result in results if result.violation is not None] == []
    assert sum(result.fired["log truncated"] for result in results) > 0


@pytest.mark.prove
@pytest.mark.parametrize(
    "name",
    [
        "a replica executes without the state that it executes on",
        "a learner skips slots that it is told of later",
        "an acceptor promises though it has dropped votes that the proposer needs",
    ],
)
def test_a_node_that_continues_without_the_state_is_found(name: str) -> None:
    with mutated(BY_NAME[name]):
        results = (run(plan=truncated(seed)) for seed in range(400))
        assert any(result.violation is not None for result in results)


@pytest.mark.slow
def test_an_append_is_not_retried_after_its_conflict_was_reported() -> None:
    """One packet names the leader, which wakes the retry, and reports a conflict whose condition comes true later."""
    result = run(plan=trimmed(166651321))
    assert result.violation is None, result.report()
