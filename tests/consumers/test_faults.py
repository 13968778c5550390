"""All options together, in processes that are killed and frozen."""

import pytest

from tests.consumers.faults import part

pytestmark = [pytest.mark.prove, pytest.mark.server, pytest.mark.processes, pytest.mark.timeout(1200)]


def test_100000_entries_pass_the_checker_while_handlers_fail_and_hang_and_processes_die(capfd, record_property):
    ended = part(seed=1, entry_count=100_000)
    record_property("result", ended.text)
    assert not ended.is_wrong, ended
    logged = capfd.readouterr().err
    for fault in ("has parked", "one by one", "attempt 3 failed", "exceeded its time limit", "silent for its ttl"):
        assert fault in logged
    assert "a worker has ended with" not in logged
