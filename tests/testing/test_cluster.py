"""The fixture `redpaxos_nodes`, used as a program's tests use it."""

import asyncio
from contextlib import ExitStack, suppress

import fakeredis
import pytest

import redpaxos.asyncio
from redpaxos import AddressError, NodeFailedError, RedpaxosError
from redpaxos.testing import LocalCluster
from redpaxos.transport.memory import MemoryHub, MemoryTransport
from tests.helpers.servers import free_port
from tests.helpers.stopwatch import within

pytest_plugins = ["redpaxos.simulation.pytest_plugin"]


class Total:
    total: int = 0

    def add(self, amount: int) -> int:
        self.total += amount
        return self.total


@pytest.fixture(params=["fakeredis", "memory", pytest.param("server", marks=pytest.mark.server)])
def anywhere(request):
    with LocalCluster(
        request.getfixturevalue("redis_server").url if request.param == "server" else request.param
    ) as nodes:
        yield nodes


@pytest.mark.prove
def test_a_cluster_is_ready_in_half_a_second():
    """The best of several tries counts, because a busy machine may slow any one of them down."""
    for _ in range(20):
        with suppress(AssertionError), ExitStack() as held:
            with within(0.5):
                held.enter_context(LocalCluster())
            return
    pytest.fail("no start took less than half a second")


def test_the_same_test_runs_over_every_transport(anywhere):
    cluster, first = anywhere.connect(timeout=60), anywhere.leader()
    anywhere.cut_off(first)
    assert anywhere.leader() != first
    assert cluster.propose("a").revision == 1
    anywhere.reconnect(first)
    assert next(cluster.log(node=first, follow=True)).value == "a"
    anywhere.publish({"value": "a", "id": "x", "colour": "blue"})
    assert "colour" in anywhere.rejected()["reason"]
    anywhere.publish({"value": "b", "id": "b"})
    assert next(answer for answer in iter(anywhere.chosen, None) if answer["id"] == "b")["revision"] == 2


@pytest.mark.parametrize("redpaxos_machines", [{"total": Total}])
def test_keys_and_machines_outlive_a_stop_of_all_nodes(redpaxos_nodes):
    cluster = redpaxos_nodes.connect(timeout=60)
    cluster.kv.put("colour", "blue")
    assert cluster.machine("total").proxy(Total).add(2) == 2
    for act in (redpaxos_nodes.stop, redpaxos_nodes.stop, redpaxos_nodes.start, redpaxos_nodes.start):
        for node in redpaxos_nodes.members:
            act(node)
    assert cluster.kv.get("colour").value == b"blue"
    assert cluster.machine("total").proxy(Total).add(3) == 5


def test_without_a_quorum_a_wait_ends_with_the_reason(redpaxos_nodes):
    redpaxos_nodes.stop("n1")
    redpaxos_nodes.cut_off("n2")
    for wait in (redpaxos_nodes.leader, redpaxos_nodes.chosen):
        with pytest.raises(TimeoutError, match="no quorum"):
            wait(timeout=0.01)
    with pytest.raises(ValueError, match="no node 'n4': choose among n1, n2, n3"):
        redpaxos_nodes.cut_off("n4")


def test_a_client_can_be_cut_off_alone(redpaxos_nodes):
    alice, bob = redpaxos_nodes.connect(), redpaxos_nodes.connect()
    redpaxos_nodes.cut_off(alice)
    with pytest.raises(RedpaxosError):
        alice.decide("colour", "red", timeout=0.05)
    assert bob.decide("colour", "blue").mine
    redpaxos_nodes.reconnect(alice)
    assert alice.decision("colour").value == "blue"


def test_a_program_connects_by_itself_to_the_tests_own_fakeredis_also_from_asyncio():
    async def read():
        async with redpaxos.asyncio.connect(transport=nodes.open_transport, cluster="test") as cluster:
            return (await cluster.kv.get("colour")).value

    redis = fakeredis.FakeRedis()
    with LocalCluster(redis) as nodes, redpaxos.connect(redis, cluster="test") as cluster:
        cluster.kv.put("colour", "blue")
        assert asyncio.run(read()) == b"blue"


@pytest.mark.parametrize("kind", ["fakeredis", pytest.param("server", marks=pytest.mark.server)])
def test_two_concurrent_clusters_share_nothing(kind, request):
    transport = request.getfixturevalue("redis_server").url if kind == "server" else kind
    with LocalCluster(transport) as one, LocalCluster(transport) as other:
        assert one.connect().decide("colour", "red").mine
        assert other.connect().decide("colour", "blue").mine


def test_the_end_leaves_no_thread_although_a_cut_off_client_holds_a_lock(watch_threads):
    threads = watch_threads()
    with LocalCluster() as nodes:
        cluster = nodes.connect()
        assert cluster.lock("invoices").acquire()
        nodes.cut_off(cluster)
    for thread in threads.running():
        thread.join(30)
        assert not thread.is_alive(), thread.name


def test_a_node_that_fails_fails_the_test():
    class Deaf(MemoryTransport):
        def subscribe(self, channel, deliver):
            if channel.endswith(":propose"):
                raise ZeroDivisionError("planted")
            super().subscribe(channel, deliver)

    hub = MemoryHub()
    with pytest.raises(NodeFailedError, match="planted"):
        LocalCluster(lambda: Deaf(hub))


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ({"transport": "fake"}, "there is no transport 'fake'"),
        ({"transport": object}, "object is not a transport"),
        ({"members": ()}, "member|acceptor"),
        ({"name": "a b"}, "not a valid name"),
        ({"machines": {"total": 7}}, "not a state machine"),
    ],
)
def test_a_wrong_argument_is_named(options, reason):
    with pytest.raises(AddressError, match=reason):
        LocalCluster(**options)


def test_a_server_that_is_not_there_is_named():
    port = free_port()
    with pytest.raises(AddressError, match=f"no connection to .*{port}"):
        LocalCluster(f"redis://127.0.0.1:{port}")
