"""make_default() points an application's own connect() at a test cluster."""

import asyncio

import fakeredis
import pytest

import redpaxos
import redpaxos.asyncio
from redpaxos import connect
from redpaxos.actors import Acceptor, Proposer
from redpaxos.client.shared import client_of
from redpaxos.redis.lock import Lock
from redpaxos.testing import LocalCluster
from redpaxos.testing.network import local_network

SECONDS = 60


def one_node():
    return LocalCluster("memory", members=["n1"])


def assert_not_redirected(**arguments):
    with pytest.raises(redpaxos.AddressError, match="no cluster name"):
        connect(**arguments)


def test_both_clients_reach_the_default_whatever_is_configured(monkeypatch, tmp_path):
    async def propose():
        async with redpaxos.asyncio.connect() as cluster:
            await cluster.propose("red", timeout=SECONDS)

    monkeypatch.setenv("REDPAXOS_CONFIG", str(tmp_path / "missing.toml"))
    with one_node() as nodes:
        nodes.make_default()
        connect().propose("blue", timeout=SECONDS)
        asyncio.run(propose())
        connect(cluster="shop", secret_file=tmp_path / "missing", timeout=SECONDS).propose("green")
        assert [nodes.chosen()["value"] for _ in range(3)] == ["blue", "red", "green"]


def test_the_latest_default_applies_until_it_is_closed_and_only_without_a_server():
    with one_node() as outer:
        assert_not_redirected()
        outer.make_default()
        with one_node() as inner:
            inner.make_default()
            connect(timeout=SECONDS).propose("inner")
            assert inner.chosen()["value"] == "inner"
        connect(timeout=SECONDS).propose("outer")
        assert outer.chosen()["value"] == "outer"
        assert_not_redirected(env={})
        assert_not_redirected(url=fakeredis.FakeRedis())
        assert_not_redirected(transport=outer.open_transport)
    assert_not_redirected()


def test_a_redirected_client_keeps_its_timeout_and_cluster_id_and_can_be_cut_off():
    with one_node() as nodes:
        nodes.make_default()
        with pytest.raises(redpaxos.RejectedError, match="timeout"):
            connect(timeout=-1)
        client = connect(timeout=SECONDS)
        client.propose("blue")
        other_id = "1" * len(client.cluster_id)
        assert connect(cluster_id=other_id).cluster_id == other_id
        nodes.cut_off(client)
        with pytest.raises(redpaxos.NotDoneError):
            client.kv.get("colour", timeout=0.1)


def test_shared_clients_follow_the_default_from_test_to_test():
    lock = Lock(fakeredis.FakeRedis(), "invoices", timeout=SECONDS)  # As if created at import time.
    for _ in range(2):
        with one_node() as nodes:
            nodes.make_default()
            assert client_of(None).propose("blue", timeout=SECONDS).revision == 1
            assert client_of(connect).propose("red", timeout=SECONDS).revision == 2
            with lock:
                assert not nodes.connect(timeout=SECONDS).lock("invoices").acquire(blocking=False)


def test_a_network_of_actors_can_be_the_default():
    with local_network("memory", None) as network:
        Acceptor.start(network, 1, [1])
        Proposer.start(network, 1, [1])
        assert_not_redirected()
        network.make_default()
        connect(timeout=SECONDS).propose("blue")
        assert network.chosen()["value"] == "blue"
    assert_not_redirected()
