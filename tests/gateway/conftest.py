"""Fixtures for the gateway: a cluster in this process, and gateways in front of it. Each starts a real server."""

from contextlib import ExitStack

import pytest

from redpaxos.testing import LocalCluster
from tests.gateway.gateways import ThreadGateway


@pytest.fixture(scope="module")
def cluster():
    with LocalCluster(transport="memory") as local:
        yield local


@pytest.fixture(scope="module")
def _two_gateways(cluster):
    with ThreadGateway(cluster.connect) as one, ThreadGateway(cluster.connect) as other, cluster.connect() as client:
        yield one, other, client


@pytest.fixture
def python(_two_gateways):
    """A Python client of the cluster, whose store is empty."""
    client = _two_gateways[2]
    client.kv.delete_prefix("")
    return client


@pytest.fixture
def gateway(_two_gateways, python):
    """A gateway without users that the module's tests share."""
    return _two_gateways[0]


@pytest.fixture
def other_gateway(_two_gateways, python):
    return _two_gateways[1]


@pytest.fixture
def start_gateway(cluster):
    """Start a gateway for this test alone: start_gateway(users_file=…)."""
    with ExitStack() as started:
        yield lambda connect=cluster.connect, **options: started.enter_context(ThreadGateway(connect, **options))
