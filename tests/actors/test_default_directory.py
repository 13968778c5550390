"""Without `data_dir`, only the actors of a named cluster on a real server keep their state on disk."""

import errno
import os
import sys
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from uuid import uuid4

import fakeredis
import pytest
import redis

import redpaxos
from redpaxos.actors import Acceptor, Learner, Network, Proposer, memory_network, redis_network
from redpaxos.actors.cleanup import stopping_new_actors
from redpaxos.transport.memory import MemoryHub, MemoryTransport
from tests.helpers.cluster import DEADLINE_SECONDS as SECONDS

ROLES = (Acceptor, Proposer, Learner)


class Broker:
    """A custom transport, which does not say where its messages go."""

    def __init__(self, hub):
        self._endpoint = MemoryTransport(hub)

    def subscribe(self, channel, deliver):
        self._endpoint.subscribe(channel, deliver)

    def publish(self, channel, payload):
        self._endpoint.publish(channel, payload)

    def close(self):
        self._endpoint.close()


class Bus(Broker):
    is_in_process = True


def over_broker(cluster="shop"):
    return Network(partial(Broker, MemoryHub()), cluster)


@pytest.fixture(autouse=True)
def _in_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with stopping_new_actors():
        yield


def stores_after_starting(network):
    for role in ROLES:
        role.start(network, 1, [1])
    return sorted(map(str, Path().rglob("*.sqlite3")))


ON_DISK = ["redpaxos-data/a1/acceptor.sqlite3", "redpaxos-data/l1/log.sqlite3", "redpaxos-data/p1/log.sqlite3"]


@pytest.mark.server
@pytest.mark.parametrize("source", ["url", "client", "environment", "file"])
def test_each_way_to_name_a_real_server_and_a_cluster_gives_directories(redis_server, monkeypatch, source):
    url, cluster = redis_server.url, uuid4().hex
    if source == "environment":
        monkeypatch.setenv("REDPAXOS_REDIS", url)
        monkeypatch.setenv("REDPAXOS_CLUSTER", cluster)
    Path("config.toml").write_text(f'cluster = "{cluster}"\nredis = "{url}"')
    networks = {
        "url": lambda: redis_network(url, cluster=cluster),
        "client": lambda: redis_network(redis.Redis.from_url(url), cluster=cluster),
        "environment": redis_network,
        "file": lambda: redis_network(config="config.toml"),
    }
    assert stores_after_starting(networks[source]()) == ON_DISK


@pytest.mark.parametrize("cluster", ["shop", "textbook-shop"])
def test_a_custom_transport_is_assumed_to_have_a_server(cluster):
    assert stores_after_starting(over_broker(cluster)) == ON_DISK


def test_a_transport_that_a_url_selects_has_a_server(monkeypatch):
    hub = MemoryHub()

    class Transport(Broker):
        def __init__(self, url):
            super().__init__(hub)

    monkeypatch.setitem(sys.modules, "redpaxos_toy", SimpleNamespace(Transport=Transport))
    assert stores_after_starting(redis_network("toy://127.0.0.1:1", cluster="shop")) == ON_DISK


@pytest.mark.parametrize(
    "new_network",
    [
        pytest.param(lambda: memory_network(cluster="shop"), id="memory"),
        pytest.param(lambda: redis_network(fakeredis.FakeRedis(), cluster="shop"), id="fakeredis"),
        pytest.param(lambda: Network(partial(Bus, MemoryHub()), "shop"), id="custom and in this process"),
        pytest.param(lambda: Network(partial(Broker, MemoryHub())), id="unnamed"),
    ],
)
def test_a_cluster_that_ends_with_its_process_writes_no_file(new_network):
    stores_after_starting(new_network())
    assert list(Path().iterdir()) == []


@pytest.mark.server
class TestOnARealServer:
    @pytest.fixture
    def redpaxos_transport(self, redis_server):
        return redis_server.url

    def test_the_fixture_and_an_unnamed_network_write_no_file(self, redpaxos_network, redis_server):
        stores_after_starting(redpaxos_network)
        stores_after_starting(redis_network(redis_server.url))
        assert list(Path().iterdir()) == []

    def test_a_second_run_keeps_the_decree_the_log_and_the_order_of_tokens(self, redis_server):
        cluster = uuid4().hex

        def run(value):
            network = redis_network(redis_server.url, cluster=cluster)
            with ExitStack() as stack:
                _, proposer, _ = [stack.enter_context(role.start(network, 1, [1])) for role in ROLES]
                client = stack.enter_context(redpaxos.connect(redis_server.url, cluster=cluster, timeout=SECONDS))
                decided = proposer.propose(value, timeout=SECONDS).value
                proposer.append(value, timeout=SECONDS)
                with client.lock("printer") as lock:
                    return decided, [entry.value for entry in client.log()], lock.token

        *_, first_token = run("blue")
        decided, values, token = run("red")
        assert (decided, values) == ("blue", ["blue", "red"])
        assert token > first_token


def test_a_successor_takes_over_the_default_directory_in_a_hook():
    network, successors = over_broker(), []

    class Restarting(Acceptor):
        def on_stop(self):
            successors.append(Acceptor.start(network, 1, [1]))

    Restarting.start(network, 1, [1]).stop()
    assert successors[0].is_alive()


@pytest.mark.parametrize("role", ROLES)
@pytest.mark.parametrize("is_running", [True, False])
def test_the_directory_of_another_cluster_is_refused(role, is_running):
    other = role.start(over_broker("other"), 1, [1])
    if not is_running:
        other.stop()
    with pytest.raises(redpaxos.NodeFailedError, match=f"data_dir.*redpaxos-data/{other.name}"):
        role.start(over_broker(), 1, [1])


@pytest.mark.parametrize("role", ROLES)
def test_a_directory_that_cannot_be_created_is_refused(role):
    Path("redpaxos-data").touch()
    with pytest.raises(redpaxos.AddressError, match=r"data_dir: cannot use .*redpaxos-data"):
        role.start(over_broker(), 1, [1])


def test_a_read_only_directory_is_refused(monkeypatch):
    real_open = os.open

    # Permissions would not stop root.
    def open_read_only(path, flags, *args, **options):
        if "redpaxos-data" in str(path) and flags & os.O_CREAT:
            raise OSError(errno.EROFS, os.strerror(errno.EROFS))
        return real_open(path, flags, *args, **options)

    monkeypatch.setattr(os, "open", open_read_only)
    with pytest.raises(redpaxos.NodeFailedError, match=r"data_dir.*Read-only file system"):
        Acceptor.start(over_broker(), 1, [1])


def test_without_disk_stores_only_an_acceptor_is_refused(monkeypatch):
    for module in ("actors.network", "storage.system"):
        monkeypatch.setattr(f"redpaxos.{module}.HAS_DISK_STORES", False)
    network = over_broker()
    with pytest.raises(redpaxos.AddressError, match="needs Linux or macOS"):
        Acceptor.start(network, 1, [1])
    assert all(role.start(network, 1, [1]).report()["is_in_memory"] for role in (Proposer, Learner))
