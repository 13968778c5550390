"""Simulated clusters that compact after every removal, so that faults coincide with snapshots and truncations."""

from itertools import count, islice
from unittest.mock import patch

import pytest

from redpaxos.machines.kv.store import KeyValue
from redpaxos.simulation.runs.simulation import run
from redpaxos.simulation.scenarios.limits import overridden
from redpaxos.simulation.scenarios.swarm import draw
from tests.simulation.prefix_deletions import deletes_a_prefix

EAGER_COMPACTION = (
    ("redpaxos.replica.execution.compaction", "_LOST_BYTES", 1),
    ("redpaxos.replica.execution.compaction", "_WAIT_MILLISECONDS", 0),
)


@pytest.mark.parametrize(
    "run_count",
    [pytest.param(4, marks=pytest.mark.slow), pytest.param(300, marks=[pytest.mark.prove, pytest.mark.timeout(0)])],
)
def test_compactions_break_no_invariant(run_count):
    """Each run is a whole cluster with faults, and takes some tenths of a second."""
    with (
        overridden(EAGER_COMPACTION),
        patch.object(KeyValue, "compact", autospec=True, side_effect=KeyValue.compact) as compact,
    ):
        for number, plan in enumerate(islice(filter(deletes_a_prefix, map(draw, count())), run_count + 20), 1):
            result = run(plan=plan)
            assert result.violation is None, result.report()
            if number >= run_count and compact.called:  # The first few runs may all lack a compaction.
                break
    assert compact.called
