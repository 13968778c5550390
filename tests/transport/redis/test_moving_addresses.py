"""Test that a transport follows a Redis Cluster to new nodes, honours the settings of a user's client, and takes
Valkey's names.
"""

from contextlib import ExitStack, closing

import pytest
import redis
import valkey
import valkey.asyncio

from redpaxos.transport.base import TransportUrlError
from redpaxos.transport.open import open_transport
from redpaxos.transport.redis.threaded import ThreadedTransport
from redpaxos.transport.redis.urls import find_addresses
from tests.helpers.inbox import Inbox, publish_until_received, wait_until
from tests.helpers.proxy import Proxy
from tests.helpers.servers import RedisServer, Sentinel, free_port

pytestmark = pytest.mark.server


@pytest.fixture
def stack():
    with ExitStack() as made:
        yield made


def opened(stack, servers):
    return stack.enter_context(closing(open_transport(servers, wait_seconds=30)))


def assert_carries(transport):
    inbox = Inbox()
    transport.subscribe("x", inbox.deliver)
    publish_until_received(transport, "x", inbox, 20.0)


def cluster_node(stack):
    bus = free_port()
    node = stack.enter_context(
        RedisServer("--cluster-enabled", "yes", "--cluster-port", str(bus), "--cluster-announce-ip", "127.0.0.1")
    )
    node.bus = bus
    return node


def with_all_slots(node):
    node.cli("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
    return node


def address_in_use(transport):
    return [server.address for server in transport.stats().servers if not server.problem]


@pytest.mark.parametrize("kind", [redis.RedisCluster, valkey.ValkeyCluster])
def test_a_transport_follows_a_cluster_to_its_new_node_although_the_users_client_is_idle(stack, monkeypatch, kind):
    monkeypatch.setattr(ThreadedTransport, "server_check_seconds", 0.2)
    old, new = with_all_slots(cluster_node(stack)), with_all_slots(cluster_node(stack))
    transport = opened(stack, stack.enter_context(kind("127.0.0.1", old.port)))
    assert address_in_use(transport) == [f"127.0.0.1:{old.port}"]
    new.cli("CLUSTER", "SET-CONFIG-EPOCH", 5)  # The higher epoch wins the slots.
    old.cli("CLUSTER", "MEET", "127.0.0.1", new.port, new.bus)
    wait_until(lambda: address_in_use(transport) == [f"127.0.0.1:{new.port}"], "it moves", 30.0)
    old.kill()
    assert_carries(transport)


def test_a_transport_takes_the_node_that_the_users_client_has_found_after_all_known_ones_are_gone(stack):
    old, new = with_all_slots(cluster_node(stack)), with_all_slots(cluster_node(stack))
    seeds = [redis.cluster.ClusterNode("127.0.0.1", old.port)]
    client = stack.enter_context(redis.RedisCluster(startup_nodes=seeds))
    transport = opened(stack, client)
    old.kill()
    client.nodes_manager.startup_nodes["seed"] = redis.cluster.ClusterNode("127.0.0.1", new.port)
    wait_until(lambda: address_in_use(transport) == [f"127.0.0.1:{new.port}"], "it moves", 30.0)
    assert_carries(transport)


def test_the_address_remap_of_a_cluster_client_also_holds_after_a_reconnect(stack):
    node = with_all_slots(cluster_node(stack))
    proxy = stack.enter_context(Proxy(node))
    port = int(proxy.url.rpartition(":")[2])
    transport = opened(
        stack, stack.enter_context(redis.RedisCluster("127.0.0.1", port, address_remap=lambda _: ("127.0.0.1", port)))
    )
    proxy.drop(silently=False)
    wait_until(lambda: transport.stats().reconnects and transport.stats().connected, "it reconnects", 30.0)
    assert address_in_use(transport) == [f"127.0.0.1:{port}"]


@pytest.mark.needs("Linux")
def test_the_settings_of_a_sentinel_client_count_and_an_error_names_the_primary(stack):
    primary = stack.enter_context(RedisServer(address="127.0.0.2"))
    sentinels = [
        ("127.0.0.1", stack.enter_context(Sentinel(primary.port)).port)
    ]  # It names the primary's port on 127.0.0.1.
    assert (
        f"its primary 127.0.0.1:{primary.port}: cannot"
        in opened(stack, redis.Sentinel(sentinels).master_for("main")).stats().problem
    )
    assert_carries(opened(stack, redis.Sentinel(sentinels, force_master_ip="127.0.0.2").master_for("main")))
    doubting = redis.Sentinel(sentinels, force_master_ip="127.0.0.2", min_other_sentinels=1)
    assert (
        "fewer other Sentinels than min_other_sentinels=1" in opened(stack, doubting.master_for("main")).stats().problem
    )


def test_the_urls_and_clients_of_valkey_work(stack, server):
    server.cli("ACL", "SETUSER", "app", "on", ">word", "allcommands", "allchannels")
    sentinel, logins = stack.enter_context(Sentinel(server.port)), []

    def log_in(connection):
        logins.append(connection)
        connection.on_connect()

    for given in (
        f"valkey://app:word@127.0.0.1:{server.port}/0",
        valkey.Valkey(
            "127.0.0.1", server.port, username="app", password="word", decode_responses=True, valkey_connect_func=log_in
        ),
        valkey.Valkey(unix_socket_path=server.path),
        valkey.Sentinel([("127.0.0.1", sentinel.port)]).master_for("main"),
    ):
        assert_carries(opened(stack, given))
    assert logins


def test_valkey_keeps_its_tls():
    for given in ("valkeys://a:1?ssl_ca_certs=file", valkey.Valkey("a", 1, ssl=True, ssl_ca_certs="file")):
        [address] = find_addresses(given)
        assert (address.connection_class, address.settings["ssl_ca_certs"]) == (redis.SSLConnection, "file")
    assert [address.name for address in find_addresses("valkey://a:1 valkeys://b:2")] == ["a:1", "b:2"]


def test_what_cannot_be_copied_from_a_client_of_valkey_is_named():
    own = valkey.ConnectionPool(connection_class=type("Tunnel", (valkey.Connection,), {}))
    with pytest.raises(TransportUrlError, match="connection_class Tunnel: pass its URL"):
        find_addresses(valkey.Valkey(connection_pool=own))
    with pytest.raises(TransportUrlError, match=r"valkey\.asyncio: pass its URL or a valkey\.Valkey"):
        find_addresses(valkey.asyncio.Valkey())


@pytest.mark.slow
def test_failing_trial_connections_to_a_sentinels_primary_are_reported(stack, monkeypatch):
    monkeypatch.setattr(ThreadedTransport, "server_check_seconds", 0.2)
    primary = stack.enter_context(RedisServer())
    sentinel = stack.enter_context(Sentinel(primary.port))
    admin = stack.enter_context(redis.Redis.from_url(primary.url))
    transport = opened(stack, redis.Sentinel([("127.0.0.1", sentinel.port)]).master_for("main"))
    admin.config_set("requirepass", "changed")
    wait_until(lambda: "auth" in transport.stats().servers[0].connect_problem.lower(), "it reports the reason", 30.0)
    admin.config_set("requirepass", "")
    wait_until(lambda: not transport.stats().servers[0].connect_problem, "it reports the recovery", 30.0)


def test_one_address_has_one_order_unless_it_belongs_to_a_cluster(stack, redis_server):
    urls = (redis_server.url, with_all_slots(cluster_node(stack)).url)
    transports = [opened(stack, url) for url in urls]
    for each in transports:
        assert_carries(each)
    assert [each.has_one_order for each in transports] == [True, False]


def test_the_nodes_of_a_redis_cluster_count_as_one_server(stack, redis_server):
    node = with_all_slots(cluster_node(stack)).url
    lists = [redis_server.url], [node, node.replace("127.0.0.1", "localhost")], [redis_server.url, node]
    transports = [opened(stack, urls) for urls in lists]
    for each in transports:
        assert_carries(each)
    wait_until(lambda: transports[2].has_several_servers, "it has reached the server outside the cluster", 30.0)
    assert [each.has_several_servers for each in transports] == [False, False, True]
