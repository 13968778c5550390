"""Clients that act during a restore see and change nothing of it, in simulated clusters."""

from collections import Counter

import pytest

from tests.simulation.restores import run_on_slow_links, try_some

pytestmark = pytest.mark.slow


def test_clients_wait_for_a_restore_on_slow_links():
    fired = Counter()
    for seed in range(8):
        result = run_on_slow_links(seed)
        assert result.violation is None, result.report()
        fired += result.fired
    assert fired["restore started"] > fired["restore finished"] > 0
    assert fired["command skipped"]
    assert fired["read during the restore"]


def test_a_restore_finishes_under_every_fault():
    ended = try_some(0, 8)
    assert not ended.is_wrong, ended.text
