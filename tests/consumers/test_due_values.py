"""A run without `follow` handles the delayed values that are due when it starts."""

from datetime import UTC, datetime, timedelta

import pytest
import time_machine

from redpaxos.protocol.effects import NOTHING
from redpaxos.replica.requests.delays import DelayHandler
from redpaxos.testing import LocalCluster

DAY = timedelta(days=1)


@pytest.mark.parametrize("members", [["n1"], ["n1", "n2", "n3"]], ids=["one node", "three nodes"])
def test_a_run_handles_what_is_due_and_waits_for_nothing_else(members):
    with (
        time_machine.travel(datetime(2100, 1, 1, tzinfo=UTC)) as clock,
        LocalCluster("memory", members=members) as nodes,
    ):
        client = nodes.connect(timeout=60)
        client.propose("later", delay=1000 * DAY)
        for count in (1, 1, 300):
            rows = client.propose_each({"value": number, "delay": DAY} for number in range(count + 1))
            assert client.cancel(rows[-1].id)
            clock.shift(3 * DAY)
            handled = []
            client.consumer("mailer").run(handled.append, follow=False)
            assert [entry.value for entry in handled] == list(range(count))


@pytest.mark.slow
def test_a_leader_that_appends_nothing_does_not_block_the_other_entries(monkeypatch, caplog):
    monkeypatch.setattr(DelayHandler, "_begin_round", lambda _: NOTHING)
    with LocalCluster("memory", members=["n1"]) as nodes:
        nodes.connect(timeout=60).propose_each([{"value": "due", "delay": 0}, {"value": "now"}])
        handled = []
        nodes.connect(timeout=3).consumer("mailer").run(handled.append, follow=False)
    assert [entry.value for entry in handled] == ["now"]
    assert "leaves out delayed values that are due" in caplog.text
