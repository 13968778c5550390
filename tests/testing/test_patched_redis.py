"""Test clusters, actors and clients work while a test has replaced `redis.Redis`, and with other fake clients."""

import subprocess
import sys
from functools import partial
from unittest import mock

import fakeredis
import pytest
import redis

import redpaxos
from redpaxos.actors import Acceptor, Proposer, redis_network
from redpaxos.testing import LocalCluster

PATCH_BEFORE_IMPORTS = """
from unittest import mock
import redis

with mock.patch("redis.Redis") as patched, mock.patch("redis.StrictRedis"), mock.patch("redis.asyncio.Redis"):
    from redpaxos.testing import LocalCluster

    with LocalCluster(members=["n1"]) as nodes:
        assert nodes.connect(timeout=60).propose("tea").revision == 1
    assert redis.Redis is patched and not patched.called
"""


@pytest.mark.parametrize("wrap", [lambda make: mock.Mock(side_effect=make), partial], ids=["mock", "partial"])
def test_nodes_actors_and_clients_use_the_fake_that_a_patch_returns(wrap):
    make = partial(fakeredis.FakeRedis, server=fakeredis.FakeServer())
    with mock.patch("redis.Redis", wrap(make)):
        with LocalCluster(redis.Redis(), members=["n1"]) as nodes:
            redis.Redis().publish("redpaxos:test:propose", '{"value": "tea"}')
            nodes.chosen()
            assert [entry.value for entry in nodes.connect(timeout=60).log()] == ["tea"]
        network = redis_network(redis.Redis())
        with Acceptor.start(network, 1, [1]), Proposer.start(network, 1, [1]) as proposer:
            assert proposer.propose("blue", timeout=60).mine


@pytest.mark.slow
def test_a_patch_may_precede_the_first_import():
    subprocess.run([sys.executable, "-c", PATCH_BEFORE_IMPORTS], check=True)


@pytest.mark.parametrize("make", [fakeredis.FakeValkey, partial(fakeredis.FakeValkey.from_url, "valkey://127.0.0.1:1")])
def test_a_fake_valkey_carries_a_cluster(make):
    with make() as valkey, LocalCluster(valkey, members=["n1"]) as nodes:
        valkey.publish("redpaxos:test:propose", '{"value": "tea"}')
        assert nodes.chosen()["value"] == "tea"


@pytest.mark.parametrize("kind", [fakeredis.FakeAsyncRedis, fakeredis.FakeAsyncValkey])
def test_a_fake_asyncio_client_is_refused_as_a_real_one_is(kind):
    with pytest.raises(redpaxos.AddressError, match="asyncio: pass a FakeRedis with its server"):
        redpaxos.connect(kind(), cluster="test")
