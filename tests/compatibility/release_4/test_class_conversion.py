"""The logs of release 4 hold the calls of replicated classes. The upgrade converts them into stored state."""

import shutil
from pathlib import Path

import pytest

from redpaxos.admin.health import Health
from tests.compatibility.release_4.ledger import Ledger, Twins, options
from tests.helpers.cluster import MEMBERS, eventually

pytestmark = [pytest.mark.compatibility, pytest.mark.slow, pytest.mark.server, pytest.mark.processes]


@pytest.fixture(autouse=True)
def _nodes_find_the_classes(monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).parent))


def has_old_calls(client):
    slots = (slot for node in MEMBERS for slot in client.slots(node=node))
    return any(b"first" in body for slot in slots for action in slot.actions for body in getattr(action, "bodies", ()))


def test_each_call_counts_once_and_a_new_member_with_other_code_runs_no_old_call(start_on):
    cluster, client = start_on(4, "ledger", options())
    ledger = client.machine("ledger").proxy(Ledger, timeout=60)
    noted = ["first", *(f"old {number}" for number in range(20)), "new"]
    assert ledger.note("new") == len(noted)
    eventually(lambda: all(report.get("snapshot", 1) for report in client.status(timeout=5)))
    # The nodes truncate as soon as they have learned of each other's snapshots.
    eventually(lambda: not has_old_calls(client))
    leader = cluster.leader(client)
    cluster.kill(leader)
    shutil.rmtree(cluster.data_directory(leader))
    cluster.start(leader, options=(*options("Mended"), "--rejoins"))
    eventually(lambda: not Health(client.status(timeout=5)).why_unhealthy(leader))
    cluster.await_settled()
    client.transfer_lead(leader)
    assert ledger.all() == dict.fromkeys(noted, 1)
    assert ledger.note("last") == -len(noted) - 1
    assert "received the state before slot" in cluster.log(leader).read_text()
    assert cluster.ended() == {}


def test_a_state_that_cannot_be_stored_continues_as_before_and_is_reported(start_on):
    """The sample has one call of `share()`."""
    _, client = start_on(4, "twins", options())
    twins = client.machine("twins").proxy(Twins, timeout=60)
    assert [twins.add(1), twins.add(2)] == [1, 2]
    (warning,) = (one.text for one in Health(client.status()).early_warnings() if one.kind == "class_impaired")
    assert warning.startswith("its class 'twins' still runs on every node")
