"""A cluster of release 4 with a replicated class is upgraded node by node, while old and new proxies call it."""

import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from redpaxos.admin.health import Health
from redpaxos.paxos.storage.formats import RELEASE
from tests.compatibility.release_4.ledger import Ledger, Twins, options
from tests.helpers.cluster import MEMBERS, Cluster, eventually

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.slow]

OLD_PROXY = "from ledger import Ledger; ledger = client.machine('ledger').proxy(Ledger, timeout=60)"


@pytest.fixture
def cluster(redis_server, tmp_path, releases, monkeypatch):
    """A cluster of release 4 whose nodes and old clients find the module `ledger`."""
    folder = Path(releases[4].prefix[1].partition("=")[2])
    shutil.copy(Path(__file__).with_name("ledger.py"), folder)
    monkeypatch.setenv("PYTHONPATH", str(Path(__file__).parent))
    with Cluster(redis_server, tmp_path, name="classes", forks=False) as cluster:
        cluster.start(release=releases[4], options=options())
        yield cluster


def is_finalized(client):
    return [report["cluster_release"] for report in client.status()] == [RELEASE] * 6


def has_old_calls(client):
    slots = (slot for node in MEMBERS for slot in client.slots(node=node))
    return any(b"first" in body for slot in slots for action in slot.actions for body in getattr(action, "bodies", ()))


def upgrade(cluster, client, machines):
    for node in cluster.members:
        assert cluster.terminate(node) == 0
        cluster.start(node, options=machines)
        eventually(lambda node=node: not Health(client.status()).why_unhealthy(node), 60)
    eventually(lambda: is_finalized(client), 60)


def test_each_call_counts_once_and_a_new_member_with_other_code_runs_no_old_call(cluster, releases):
    """Starts eight nodes, one after the other."""
    stop = threading.Event()

    def keep_calling(prefix, note):
        noted = []
        while not stop.wait(0.01):
            noted.append(f"{prefix} {len(noted)}")
            note(noted[-1])
        return noted

    with cluster.client() as client, releases[4].client(cluster) as old, ThreadPoolExecutor() as pool:
        ledger = client.machine("ledger").proxy(Ledger, timeout=60)
        eventually(lambda: ledger.note("first"), 60)
        old(OLD_PROXY)
        callers = [
            pool.submit(keep_calling, "old", lambda name: old("ledger.note(name)", name=name)),
            pool.submit(keep_calling, "new", ledger.note),
        ]
        try:
            upgrade(cluster, client, options())
            eventually(lambda: all(report.get("snapshot", 1) for report in client.status()))
            # The nodes truncate as soon as they have learned of each other's snapshots.
            eventually(lambda: not has_old_calls(client))
            leader = cluster.leader(client)
            cluster.kill(leader)
            shutil.rmtree(cluster.data_directory(leader))
            cluster.start(leader, options=(*options("Mended"), "--rejoins"))
            eventually(lambda: not Health(client.status()).why_unhealthy(leader), 60)
        finally:
            stop.set()
        noted = ["first", *(name for caller in callers for name in caller.result())]
        cluster.await_settled()
        client.transfer_lead(leader, timeout=20)
        assert ledger.all() == dict.fromkeys(noted, 1)
        assert ledger.note("last") == -len(noted) - 1
        assert "received the state before slot" in cluster.log(leader).read_text()
        assert cluster.ended() == {}


def test_a_state_that_cannot_be_stored_continues_as_before_and_is_reported(cluster):
    """Starts six nodes, one after the other."""
    with cluster.client() as client:
        twins = client.machine("twins").proxy(Twins, timeout=60)
        eventually(twins.share, 60)
        upgrade(cluster, client, options())
        assert [twins.add(1), twins.add(2)] == [1, 2]
        (warning,) = (one.text for one in Health(client.status()).early_warnings() if one.kind == "class_impaired")
        assert warning.startswith("its class 'twins' still runs on every node")
