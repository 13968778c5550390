"""Simulated clusters that clean up deleted keys slowly, so that cleanup overlaps with other activity.

Commands, reads, snapshots and crashes all encounter deleted keys awaiting cleanup.
"""

from itertools import count, islice
from unittest.mock import patch

import pytest

from redpaxos.machines.kv.store import KeyValue
from redpaxos.simulation.runs.simulation import run
from redpaxos.simulation.scenarios.limits import overridden
from redpaxos.simulation.scenarios.swarm import draw
from tests.simulation.prefix_deletions import deletes_a_prefix

SLOW_FREEING = (
    ("redpaxos.machines.kv.items", "_AT_ONCE_COUNT", 0),
    ("redpaxos.machines.kv.items", "_PER_PUT_COUNT", 0),
    ("redpaxos.replica.execution.replica", "_SLICE_COUNT", 1),
    ("redpaxos.replica.execution.replica", "_SLICE_PAUSE_SECONDS", 0.1),
    ("redpaxos.replica.execution.snapshots", "SNAPSHOT_LEFTOVER_COUNT", 1),
)


@pytest.mark.parametrize(
    "run_count",
    [pytest.param(4, marks=pytest.mark.slow), pytest.param(300, marks=[pytest.mark.prove, pytest.mark.timeout(0)])],
)
def test_deleted_keys_awaiting_cleanup_break_no_invariant(run_count: int) -> None:
    """Each run is a whole cluster with faults, and takes some tenths of a second."""
    with (
        overridden(SLOW_FREEING),
        patch.object(KeyValue, "free_leftovers", autospec=True, side_effect=KeyValue.free_leftovers) as free,
    ):
        for plan in islice(filter(deletes_a_prefix, map(draw, count())), run_count):
            result = run(plan=plan)
            assert result.violation is None, result.report()
    assert free.called
