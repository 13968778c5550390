"""Fixtures for the port: a cluster in this process, and ports in front of it. Each port starts a real server."""

from contextlib import ExitStack

import pytest

from redpaxos.testing import LocalCluster
from tests.port.ports import ThreadPort


@pytest.fixture(scope="module")
def cluster():
    with LocalCluster(transport="memory") as local:
        yield local


@pytest.fixture(scope="module")
def _two_ports(cluster):
    with ThreadPort(cluster.connect) as one, ThreadPort(cluster.connect) as other, cluster.connect() as client:
        yield one, other, client


@pytest.fixture
def python(_two_ports):
    """A Python client of the cluster, whose store is empty."""
    client = _two_ports[2]
    client.kv.delete_prefix("")
    return client


@pytest.fixture
def port(_two_ports, python):
    """A port without users that the module's tests share."""
    return _two_ports[0]


@pytest.fixture
def other_port(_two_ports, python):
    return _two_ports[1]


@pytest.fixture
def start_port(cluster):
    """Start a port for this test alone: start_port(users_file=…)."""
    with ExitStack() as started:
        yield lambda connect=cluster.connect, **options: started.enter_context(ThreadPort(connect, **options))
