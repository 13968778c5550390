"""Delayed values on real servers and disks: transports, failovers, wipes and monitoring."""

import json
from contextlib import ExitStack, closing
from datetime import UTC, datetime, timedelta
from functools import partial

import pytest
import redis
import time_machine

import redpaxos
from redpaxos.actors import Acceptor, Proposer
from redpaxos.testing import LocalCluster
from redpaxos.testing.inbox import Inbox
from tests.helpers.cluster import DEADLINE_SECONDS, eventually
from tests.helpers.monitored_nodes import metric
from tests.helpers.nats_server import EXAMPLES, NatsServer
from tests.helpers.packs import readable_content
from tests.helpers.reply_channel import answer_to
from tests.helpers.servers import RedisServer, free_port

pytestmark = [pytest.mark.slow, pytest.mark.server]

HOUR = 3600


@pytest.fixture(params=["fakeredis", "Redis Cluster", pytest.param("NATS", marks=pytest.mark.needs("nats-server"))])
def transport(request, tmp_path, monkeypatch):
    with ExitStack() as stack:
        if request.param == "NATS":
            monkeypatch.syspath_prepend(EXAMPLES)
            broker = stack.enter_context(closing(NatsServer(tmp_path)))
            broker.start()
            yield broker.url
        elif request.param == "Redis Cluster":
            buses = [free_port(), free_port()]
            start = partial(RedisServer, "--cluster-enabled", "yes", "--cluster-port")
            shards = [stack.enter_context(start(str(bus))) for bus in buses]
            for shard, slots in zip(shards, ((0, 8191), (8192, 16383)), strict=True):
                shard.cli("CLUSTER", "ADDSLOTSRANGE", *slots)
            shards[0].cli("CLUSTER", "MEET", "127.0.0.1", shards[1].port, buses[1])
            eventually(lambda: all(b"cluster_state:ok" in shard.cli("CLUSTER", "INFO") for shard in shards))
            yield stack.enter_context(redis.RedisCluster("127.0.0.1", shards[0].port))
        else:
            yield request.param


def test_values_survive_their_leader_on_every_transport(transport):
    with time_machine.travel(datetime.now(UTC)) as clock, LocalCluster(transport) as nodes:
        client = nodes.connect(timeout=DEADLINE_SECONDS)
        for name, hours in (("second", 2), ("cancelled", 1), ("first", 1), ("later", 9)):
            client.propose(name, id=name, stream="mails", delay=hours * HOUR)
        with closing(nodes.open_transport()) as publisher:
            replies = Inbox()
            publisher.subscribe(f"redpaxos:{nodes.name}:reply:me", replies.deliver)

            def has_status(status, **request):
                publisher.publish(f"redpaxos:{nodes.name}:propose", json.dumps(request | {"reply": "me"}).encode())
                return status in [json.loads(payload).get("status") for payload in replies.payloads]

            eventually(lambda: has_status("waiting", id="third", value="third", delay_ms=3000 * HOUR))
            eventually(lambda: has_status("cancelled", cancel="cancelled"))
        nodes.stop(nodes.leader())
        nodes.leader()
        assert list(client.log()) == []
        clock.shift(4 * HOUR)
        eventually(lambda: client.lookup("third").status == "committed")
        assert [entry.value for entry in client.log()] == ["first", "second", "third"]


def test_role_actors_append_later_and_cancel(redpaxos_network):
    network = redpaxos_network
    with time_machine.travel(datetime.now(UTC)) as clock:
        acceptors = [Acceptor.start(network, number, [1, 2, 3]) for number in (1, 2, 3)]
        proposer = Proposer.start(network, 1, acceptors)
        network.leader()
        at = datetime.now(UTC) + timedelta(days=1)
        assert proposer.append("tea", id="tea", at=at, timeout=DEADLINE_SECONDS).status == "waiting"
        delayed = proposer.proxy().append("cake", stream="orders", delay=2 * 24 * HOUR, timeout=DEADLINE_SECONDS).get()
        with pytest.raises(redpaxos.IdWaitingError):
            proposer.append("tea", id="tea", timeout=DEADLINE_SECONDS)
        assert proposer.proxy().cancel("tea", timeout=DEADLINE_SECONDS).get()
        with pytest.raises(redpaxos.IdCancelledError):
            proposer.append("tea", id="tea", delay=1, timeout=DEADLINE_SECONDS)
        clock.shift(timedelta(days=3))
        assert network.chosen().items() >= {"revision": 1, "id": delayed.id, "stream": "orders"}.items()


def test_a_published_lookup_and_the_metrics_show_a_waiting_value(cluster):
    cluster.start(options=["--http", "127.0.0.1:0"])
    waiting = answer_to(cluster, id="mail", value=1, delay_ms=1000 * HOUR)
    assert answer_to(cluster, lookup="mail").items() >= {"status": "waiting", "due": waiting["due"]}.items()
    for node in cluster.proposers:
        eventually(lambda node=node: metric(cluster, node, "delayed_values") == 1)
        assert metric(cluster, node, "delayed_bytes") > 0
        assert metric(cluster, node, "delayed_overdue_seconds") == 0


def test_no_file_has_a_value_after_its_erasure_and_a_wipe(cluster):
    def found():
        files = (file for node in cluster.roles for file in cluster.data_directory(node).rglob("*") if file.is_file())
        content = b"".join(map(readable_content, files))
        return {name for name in names if f"PRIVATE {name}".encode() in content}

    names = {"waiting", "cancelled", "released", "refused", "kept"}
    cluster.start()
    with redpaxos.connect(cluster.url, cluster=cluster.name) as client:
        propose = partial(client.propose, timeout=DEADLINE_SECONDS)
        for name in ("waiting", "cancelled", "kept"):
            propose(f"PRIVATE {name}", id=name, stream="ann" if name == "waiting" else "bob", delay=HOUR)
        propose("PRIVATE released", id="released", stream="ann", delay=0)
        with pytest.raises(redpaxos.IdWaitingError):
            propose("PRIVATE refused", id="kept", stream="bob")
        eventually(lambda: client.lookup("released", timeout=DEADLINE_SECONDS).status == "committed")
        assert found() == names
        assert client.cancel("cancelled", timeout=DEADLINE_SECONDS)
        assert client.stream("ann").erase(timeout=DEADLINE_SECONDS) == 2
        assert "PRIVATE" not in repr(list(client.slots(timeout=DEADLINE_SECONDS))).replace("PRIVATE refused", "")
        client.wipe(timeout=2 * DEADLINE_SECONDS)
        cluster.kill(*cluster.roles)
        assert found() == {"kept"}
        cluster.start()
        assert client.lookup("kept", timeout=DEADLINE_SECONDS).status == "waiting"
