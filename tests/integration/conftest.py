"""Each test gets its own server and cluster. At the end, the history of its clients must be linearizable."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.histories import Chronicle
from tests.integration.cluster import Cluster
from tests.integration.group import Group
from tests.servers import RedisServer


@pytest.fixture
def server() -> Iterator[RedisServer]:
    """Start a server that the test may kill."""
    with RedisServer() as running:
        yield running


@pytest.fixture
def chronicle() -> Iterator[Chronicle]:
    """Return a history recorder that creates clients of one cluster. The history must be linearizable at the end."""
    made = Chronicle()
    yield made
    assert made.contradictions() == []


@pytest.fixture
def cluster(server: RedisServer, tmp_path: Path, chronicle: Chronicle) -> Iterator[Cluster]:
    """Return three members that are not started. The chronicle records all their clients."""
    with Cluster(server, tmp_path / "cluster", connect=chronicle.connect) as members:
        yield members


@pytest.fixture
def group(chronicle: Chronicle) -> Iterator[Group]:
    """Start three nodes in this process."""
    running = Group(chronicle)
    running.start()
    yield running
    running.stop()
