"""Reprs, timeouts and wrong keywords help a developer to debug, and show no secret."""

import pytest

import redpaxos
import redpaxos.asyncio
from redpaxos.admin.members.steps import MemberCommand
from redpaxos.cli.options import Cluster
from redpaxos.client import Client
from redpaxos.client.environment import Target
from redpaxos.node.config import NodeConfig
from redpaxos.once import once
from redpaxos.redis.lock import Lock as DropIn
from redpaxos.testing import LocalCluster
from tests.helpers.servers import free_port


@pytest.fixture
def client(cable):
    with Client(cable, "test") as client:
        yield client


def test_a_repr_shows_the_state_without_the_cluster(client, cable):
    lock = client.lock("shown", ttl=600)
    assert repr(lock) == f"<Lock 'shown', not held, ttl 600 s, cluster 'test' at {id(lock):#x}>"
    lock.acquire()
    cable.is_cut = True
    assert f"held with token {lock.token}," in repr(lock)
    assert repr(redpaxos.asyncio.Client(client)).startswith(f"<async Client {client.name}, open, cluster 'test'")
    cable.is_cut = False
    client.close()
    assert "lost with token" in repr(lock)
    assert ", closed," in repr(client)


def test_each_part_of_a_client_has_a_repr_without_secrets(client):
    client.queue("part").put("hunter2")
    drop_in = DropIn(None, "part/drop-in", cluster=client)
    drop_in.acquire(token="hunter2")
    parts = [
        getattr(client, kind)("part") for kind in ("read_write_lock", "queue", "counter", "ids", "party", "machine")
    ]
    parts += [client.semaphore("part", 2), client.barrier("part", 2), client.lead("part", repr), drop_in]
    assert all("'part" in repr(part) for part in parts)
    for part in (*parts, client.kv, client.queue("part").get()):
        assert "cluster 'test'" in repr(part)
        assert "hunter2" not in repr(part)
        assert "object at" in repr(object.__new__(type(part)))  # As after a failed constructor.


def test_a_client_is_rejected_as_the_key_of_a_job(client):
    with pytest.raises(redpaxos.RejectedError, match="address"):
        once(client, key="job/{owner}")(lambda owner: None)(client)


@pytest.mark.slow
def test_a_timeout_names_the_server_without_its_password():
    address = f"127.0.0.1:{free_port()}"
    with redpaxos.connect(f"redis://ann:hunter2@{address}", cluster="shop", secret=b"hunter2" * 5) as client:
        with pytest.raises(redpaxos.NotDoneError) as raised:
            client.kv.get("a", timeout=0.01)
        for text in (str(raised.value), repr(client), repr(client.lock("job"))):
            assert f"cluster 'shop' on {address}" in text
            assert "hunter2" not in text


@pytest.mark.slow
def test_each_timeout_names_the_cluster_and_the_server():
    with LocalCluster("fakeredis", name="shop") as nodes:
        client = nodes.connect()
        held = client.lock("held")
        held.acquire()
        nodes.cut_off(client)
        calls = [(client.kv.put, "a", "1"), (client.kv.get, "a"), (client.propose, 1), (client.decide, "a", 1)]
        calls += [(client.end_revision,), (client.trim, 1), (client.transfer_lead, "n2"), (client.forget, "a")]
        calls += [(held.holds,), (held.release,), (client.lock("job").acquire, 1), (client.counter("a").add,)]
        for call, *arguments in calls:
            with pytest.raises(redpaxos.RedpaxosError, match=r"\(cluster 'shop' on fakeredis\)"):
                call(*arguments, timeout=0.02)
        nodes.reconnect(client)


@pytest.mark.parametrize(
    "call",
    [
        lambda client: client.lock("a", expire=5),
        lambda client: client.semaphore("a", 2, expire=5),
        lambda client: client.read_write_lock("a", expire=5),
        lambda client: client.lock("a").acquire(expire=5),
        lambda client: client.lead("a", repr, expire=5),
        lambda client: client.queue("a").get(expire=5),
        lambda _: once(key="a", expire=5),
    ],
)
def test_an_unknown_keyword_is_named(connect, call):
    with pytest.raises(TypeError, match="unexpected keyword argument 'expire'"):
        call(connect())


@pytest.mark.parametrize("secret", [b"hunter2", (b"hunter2", b"hunter3")])
def test_the_repr_of_a_configuration_hides_secrets(secret: bytes | tuple[bytes, bytes]) -> None:
    config = NodeConfig("n1", "demo", ("n1",), secret=secret)
    target = Target("redis://:hunter4@127.0.0.1", "demo", secret, 1.0, "")
    cluster = Cluster("demo", ("redis://:hunter4@127.0.0.1",), b"hunter2", second_secret=b"hunter3")
    for shown in (config, config.__rich_repr__(), target, cluster):
        assert "demo" in repr(shown)
        assert "hunter" not in repr(shown)


@pytest.mark.slow
def test_a_member_change_that_times_out_names_the_cluster_once():
    with LocalCluster() as nodes, nodes.connect() as client:
        nodes.cut_off(client)
        with pytest.raises(redpaxos.NotDoneError, match="no node responds") as raised:
            MemberCommand(client, 0.01).add(["n4", "n5"])
    assert str(raised.value).count("(cluster '") == 1
