"""Test a transport over several real servers, Sentinel, Redis Cluster and users' own clients."""

from contextlib import ExitStack, closing

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from redpaxos.transport.base import TransportDownError
from redpaxos.transport.open import open_transport
from redpaxos.transport.redis import heartbeat, link
from tests.helpers.inbox import Inbox, publish_until_received, wait_until
from tests.helpers.servers import RedisServer, Sentinel, free_port

pytestmark = pytest.mark.server


@pytest.fixture
def stack():
    with ExitStack() as made:
        yield made


def listening(stack, servers):
    """Return a transport that is connected to all its servers, and the inbox of its channel x."""
    inbox, transport = Inbox(), stack.enter_context(closing(open_transport(servers)))
    transport.subscribe("x", inbox.deliver)
    wait_until(lambda: not transport.stats().problem, "all servers are connected", 20.0)
    return transport, inbox


def test_a_frozen_server_with_a_full_socket_holds_up_nothing(stack, server, redis_server, monkeypatch):
    for name in ("SILENCE_SECONDS", "LOST_ECHO_SECONDS"):
        monkeypatch.setattr(heartbeat, name, 3600.0)
    monkeypatch.setattr(link, "BACKLOG_BYTES", 2_500_000)
    transport, inbox = listening(stack, [server.unix_url, redis_server.unix_url])
    server.freeze()
    for number in range(10):
        transport.publish("x", bytes(1_000_000))
        inbox.wait_for(number + 1)
    server.thaw()
    inbox.wait_for(13)
    transport.publish("x", b"end")
    assert len(inbox.wait_until(lambda deliveries: deliveries.count(("x", b"end")) == 2)) == 15


def test_a_server_that_refuses_is_named_and_the_other_is_used(stack, server, redis_server):
    server.cli("ACL", "SETUSER", "default", "resetchannels", "&redpaxos:heartbeat:*")
    inbox, transport = Inbox(), stack.enter_context(closing(open_transport([server.url, redis_server.url])))
    wait_until(lambda: not transport.stats().problem, "both are connected")
    transport.subscribe("x", inbox.deliver)
    wait_until(lambda: "refuses the subscription to 'x'" in transport.stats().servers[0].problem, "the refusal shows")
    publish_until_received(transport, "x", inbox)


def test_without_any_server_the_error_names_each(stack, tmp_path):
    transport = stack.enter_context(closing(open_transport(f"unix://{tmp_path}/a unix://{tmp_path}/b")))
    with pytest.raises(TransportDownError, match=r"/a: cannot connect: .*, and no connection to .*/b: cannot connect"):
        transport.publish("x", b"")


def test_a_users_client_gives_its_settings_and_stays_as_it_is(stack, server):
    server.cli("ACL", "SETUSER", "app", "on", ">pw", "allcommands", "allchannels", "allkeys")
    server.cli("ACL", "SETUSER", "default", "off")
    with redis.Redis(
        "127.0.0.1", server.port, 3, username="app", password="pw", decode_responses=True, protocol=3
    ) as client:
        client.set("mine", "kept")
        settings = dict(client.connection_pool.connection_kwargs)
        transport, inbox = listening(stack, client)
        transport.publish("x", b"\xff")
        assert inbox.wait_for(1) == [("x", b"\xff")]
        transport.close()
        assert (client.connection_pool.connection_kwargs, client.get("mine")) == (settings, "kept")


@pytest.mark.slow
@pytest.mark.parametrize("how", ["planned", pytest.param("killed", marks=pytest.mark.prove)])
def test_a_url_and_a_users_client_follow_a_sentinel_failover(stack, how):
    """Sentinel takes a second or two to promote the replica."""
    primary = stack.enter_context(RedisServer("--repl-diskless-sync-delay", "0"))
    replica = stack.enter_context(RedisServer("--replicaof", "127.0.0.1", str(primary.port)))
    wait_until(lambda: replica.cli("INFO", "replication")["master_link_status"] == "up", "the replica follows", 20.0)
    sentinel = stack.enter_context(Sentinel(primary.port, down_milliseconds=1000 if how == "killed" else 30_000))
    for each, user in ((primary, "app"), (replica, "app"), (sentinel, "watcher")):
        each.cli("ACL", "SETUSER", user, "on", f">{user}#pw", "allcommands", "allchannels")
    hosts = f"127.0.0.1:{free_port()},127.0.0.1:{sentinel.port}"
    _, inbox = listening(
        stack, f"sentinel://app:app%23pw@{hosts}/main?sentinel_username=watcher&sentinel_password=watcher%23pw"
    )
    transport, _ = listening(stack, redis.Sentinel([("127.0.0.1", sentinel.port)]).master_for("main"))
    wait_until(sentinel.knows_replica, "Sentinel knows the replica", 20.0)
    if how == "killed":
        primary.kill()
    else:
        sentinel.cli("SENTINEL", "FAILOVER", "main")
    # Sentinel closes all connections to the server that it promotes.
    observer = stack.enter_context(
        redis.Redis.from_url(replica.unix_url, retry=Retry(NoBackoff(), 3), retry_on_error=[redis.ConnectionError])
    )
    wait_until(lambda: observer.pubsub_numsub("x")[0][1] == 2, "both listen on the new primary", 30.0)
    publish_until_received(transport, "x", inbox)
    assert b"user=app" in replica.cli("CLIENT", "LIST")


def test_what_a_sentinel_refuses_is_explained_without_a_password(stack, redis_server, caplog):
    sentinel = stack.enter_context(Sentinel(redis_server.port))
    for rest, expected_text in (
        (f"{sentinel.port}/other", "it knows no service 'other'"),
        (
            f"{sentinel.port}/main?sentinel_username=u&sentinel_password=S3cret",
            "; check sentinel_username and sentinel_password",
        ),
        (f"{redis_server.port}/main", "the server has no command SENTINEL, which redpaxos needs"),
    ):
        with closing(open_transport(f"sentinel://:S3cret@127.0.0.1:{rest}")) as transport:
            assert transport.stats().problem.endswith(expected_text)
    assert "S3cret" not in caplog.text


@pytest.mark.slow
def test_a_redis_cluster_delivers_once_and_survives_the_loss_of_a_node(stack):
    """The nodes of a Redis Cluster take a second or two to meet."""
    buses = [free_port(), free_port()]
    nodes = [stack.enter_context(RedisServer("--cluster-enabled", "yes", "--cluster-port", str(bus))) for bus in buses]
    for node, slots in zip(nodes, ((0, 8191), (8192, 16383)), strict=True):
        node.cli("CLUSTER", "ADDSLOTSRANGE", *slots)
    nodes[0].cli("CLUSTER", "MEET", "127.0.0.1", nodes[1].port, buses[1])
    wait_until(
        lambda: all(b"slots_ok:16384" in node.cli("CLUSTER", "INFO") for node in nodes), "the nodes have met", 30.0
    )
    first, second = sorted(nodes, key=lambda node: node.port)
    transport, inbox = listening(stack, stack.enter_context(redis.RedisCluster("127.0.0.1", second.port)))
    _, other_inbox = listening(stack, second.url)
    wait_until(lambda: transport._paths.relays.announcing == (0,), "it sees the relay")  # noqa: SLF001 - nothing else shows it.
    second.cli("PUBLISH", "x", b"proposed")
    inbox.wait_for(1)
    transport.publish_together([("x", b"chosen"), ("x", b"end")])
    for each in (inbox, other_inbox):
        assert [payload for _, payload in each.wait_for(3)] == [b"proposed", b"chosen", b"end"]
    first.kill()
    publish_until_received(transport, "x", inbox)
