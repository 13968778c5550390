"""Real nodes whose disks are emptied under running clients, and nodes and clients that are given the cluster's id."""

import math
import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest

import redpaxos
from redpaxos.admin.health import Health
from redpaxos.cli.commands.log import follow_with_retries
from redpaxos.kv import Put
from tests.helpers.cluster import Cluster, eventually

pytestmark = [pytest.mark.server, pytest.mark.processes]


def id_of(cluster):
    with cluster.client() as client:
        eventually(lambda: bool(client.status() and client.cluster_id))
        return client.cluster_id


def line(cluster):
    with cluster.client() as client:
        return Health(client.reports(node="m1", timeout=0.2)).line


def despite_silence(call):
    """Retry a call that timed out on a slow machine."""
    for _ in range(30):
        try:
            return call()
        except redpaxos.OtherClusterError:
            raise
        except redpaxos.NotDoneError:
            continue
    return None


@pytest.mark.slow
def test_a_client_trusts_only_its_own_cluster_and_works_again_when_that_is_back(redis_server, tmp_path, cluster):
    """Starts a cluster three times, and waits for calls to time out."""
    with Cluster(redis_server, tmp_path / "one", ("n1",), cluster.name) as nodes:
        nodes.directory.mkdir()
        nodes.start()
        own = id_of(nodes)
        with (
            ThreadPoolExecutor(12) as threads,
            redpaxos.connect(redis_server.unix_url, cluster=nodes.name, timeout=1.0) as old,
        ):
            old.propose("first", timeout=30)
            held = old.lock("job", ttl=3)
            held.acquire(timeout=30)
            guard, lost = held.guard, held.lost
            watch, log = old.kv.watch("", 1000), old.log(2, follow=True)
            observer = threads.submit(despite_silence, lambda: list(old.lock("job").observe()))
            waiter = threads.submit(despite_silence, old.lock("job").acquire)
            eventually(lambda: len(held.claims()) >= 2)
            nodes.kill("n1")
            (nodes.directory / "n1").rename(nodes.directory / "kept")
            nodes.start()
            with nodes.client() as new:
                assert id_of(nodes) != own == old.cluster_id
                new.lock("job").acquire(timeout=30)
                with pytest.raises(
                    (redpaxos.OtherClusterError, redpaxos.OutcomeUnknownError), match="only another cluster"
                ):
                    old.kv.txn([guard], [Put("invoice", b"paid")], timeout=3)
                followed = follow_with_retries(
                    lambda first: old.log(first, follow=True), 2, lambda entry: entry.revision
                )
                endless = (
                    old.log(2, follow=True, timeout=math.inf),
                    old.slots(follow=True, timeout=math.inf),
                    old.observe("job", timeout=math.inf),
                    old.party("workers").observe(timeout=math.inf),
                )
                readers = [threads.submit(next, reader) for reader in (watch, log, followed, *endless)]
                readers.append(threads.submit(old.kv.watch, timeout=math.inf))
                for call in (threads.submit(old.kv.get, "invoice"), waiter, observer, *readers):
                    with pytest.raises(redpaxos.OtherClusterError, match=f"belongs to {own}"):
                        call.result(30)
                assert new.kv.get("invoice") is None
            assert lost.wait(30)
            nodes.kill("n1")
            shutil.rmtree(nodes.directory / "n1")
            (nodes.directory / "kept").rename(nodes.directory / "n1")
            nodes.start(options=["--cluster-id", own])
            assert old.propose("second", timeout=30).revision == 2


@pytest.mark.slow
def test_bootstrapping_nodes_wait_beside_an_existing_cluster_and_for_the_one_whose_id_they_were_given(
    redis_server, tmp_path, cluster
):
    """Starts nodes six times."""
    with (
        Cluster(redis_server, tmp_path, ("n1",), cluster.name) as first,
        Cluster(redis_server, tmp_path, ("m1",), cluster.name) as second,
    ):
        first.start()
        own = id_of(first)
        second.start()
        eventually(
            lambda: "m1 will not create a cluster, because one with this name already runs on n1" in line(second)
        )
        first.kill("n1")
        second.kill("m1")
        second.start()
        eventually(lambda: "m1 will not create a cluster, because it has detected one with this name" in line(second))
        assert "stop all nodes and then empty their data directories" in second.log("m1").read_text()
        second.kill("m1")
        shutil.rmtree(tmp_path / "m1")
        second.start()
        assert id_of(second) != own
        second.kill("m1")
        second.start(options=["--cluster-id", own])
        assert second.exit_code("m1") != 0
        assert f"expected {own}" in second.log("m1").read_text()
        shutil.rmtree(tmp_path / "m1")
        second.start(options=["--cluster-id", own])
        eventually(lambda: f"m1 will not create a cluster, because no cluster with its id {own}" in line(second))
