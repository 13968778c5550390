"""Programs for 0.8.0 that give a node their own stores, or None for an option, behave as they did there."""

import pytest

import redpaxos
from redpaxos.node import STORAGES, Node, NodeConfig, disk_stores
from redpaxos.transport.memory import MemoryHub, MemoryTransport

pytestmark = pytest.mark.slow

CONFIG = NodeConfig("n1", "demo", ("n1",))
VALUES = [str(number) * 500 for number in range(100)]


def require_durable(make_storage):
    for version in (0, len(VALUES)):
        hub = MemoryHub()
        with Node(CONFIG, lambda hub=hub: MemoryTransport(hub), make_storage) as node, node.connect() as client:
            client.stream("orders").append(*VALUES, if_version=version, timeout=30)
            client.trim(version + 1)
            assert [entry.value for entry in client.stream("orders").read(version + 1)] == VALUES
            assert [entry.value for entry in client.log(version + 1, prefix="ord")] == VALUES


@pytest.mark.parametrize("kind", STORAGES)
def test_a_store_may_be_a_subclass(kind, tmp_path):
    written = []

    class Observed(STORAGES[kind]):
        def write(self, records, **options):
            written.extend(records)
            return super().write(records, **options)

    require_durable(lambda name: Observed.open(tmp_path / f"{name}.sqlite3", cluster="demo", node="n1"))
    assert written


def test_a_store_may_be_a_proxy(tmp_path):
    stores = disk_stores(tmp_path, CONFIG)

    class Proxy:
        def __init__(self, name):
            self._store = stores(name)

        def __getattr__(self, name):
            return getattr(self._store, name)

    require_durable(Proxy)


def test_the_secret_of_a_node_may_be_none(tmp_path):
    transport = MemoryTransport(MemoryHub())
    with redpaxos.serve(
        "n1", cluster="demo", members="n1", data_dir=tmp_path, transport=transport, secret=None
    ) as node:
        assert node.config.secret == b""
