"""Bits flip in the stores of real nodes, which repair them from each other."""

import shutil
from contextlib import closing

import pytest

from redpaxos.channels.names import Channels
from redpaxos.protocol.effects import EVERYONE
from redpaxos.protocol.messages.codec import Codec
from redpaxos.protocol.messages.wire import Heartbeat
from redpaxos.transport.open import open_transport
from tests.helpers.cluster import MEMBERS, Cluster, eventually
from tests.helpers.monitored_nodes import metric
from tests.helpers.readiness import run
from tests.helpers.servers import RedisServer

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.slow]

HTTP = ("--http", "127.0.0.1:0")
OLD = "an old entry"
LATER = list(range(20))


@pytest.fixture
def cluster(tmp_path):
    with RedisServer() as server, Cluster(server, tmp_path) as nodes:
        yield nodes


def fill(cluster, **settings):
    """Start the nodes, and let each vote for an old entry and learn it."""
    cluster.configure(quorum_first="false", audit_seconds=0.1, **settings)
    cluster.start(options=HTTP)
    with cluster.client() as client:
        cluster.settle(client)
        # Two acceptors are enough to choose a value. The third does not vote until it is admitted.
        eventually(lambda: sum(report.get("admitted", False) for report in client.status()) == len(MEMBERS))
        client.propose(OLD, id="old", timeout=20)
        for value in LATER:
            client.propose(value, timeout=20)
        # An acceptor can repair a vote once a heartbeat has told it that the slot is chosen.
        await_heartbeat(cluster, chosen_through=len(LATER))
        # Redis delivers this request after that heartbeat.
        eventually(lambda: sum("promised" in report for report in client.status()) == len(MEMBERS))


def await_heartbeat(cluster, chosen_through):
    """Wait until the leader announces that all slots below this one are chosen."""
    codec, announced = Codec(cluster.name, b""), []

    def receive(channel, payload):
        messages = [item.message for item in codec.decode(payload, channel).messages]
        announced.extend(message.chosen_through for message in messages if isinstance(message, Heartbeat))

    with closing(open_transport(cluster.server.unix_url)) as transport:
        for node in MEMBERS:
            transport.subscribe(Channels(cluster.name).outgoing(EVERYONE, node), receive)
        eventually(lambda: max(announced, default=0) >= chosen_through)


def flip(cluster, node, store):
    with (cluster.data_directory(node) / f"{store}.sqlite3").open("r+b") as file:
        content = file.read()
        assert OLD.encode() in content
        file.seek(0)
        file.write(content.replace(OLD.encode(), b"cn old entry"))


def restart_damaged(cluster, node, *stores):
    assert cluster.terminate(node) == 0
    for store in stores:
        flip(cluster, node, store)
    cluster.log(node).unlink()
    cluster.start(node, options=HTTP)


def await_repairs(cluster, node, count):
    eventually(lambda: cluster.log(node).read_text().count("is repaired") == count)
    assert metric(cluster, node, "repaired_rows_total") == count
    assert metric(cluster, node, "damaged_rows") == 0


def values(client):
    return [entry.value for entry in client.log(timeout=20) if entry.value != "settled"]


def test_a_rolling_restart_with_latent_damage_on_two_idle_nodes_repairs_both(cluster):
    fill(cluster, scrub_seconds=2)
    for node in ("n1", "n2"):
        restart_damaged(cluster, node, "acceptor", "log")
    for node in ("n1", "n2"):
        await_repairs(cluster, node, 2)
    cluster.kill("n3")
    with cluster.client() as client:
        assert values(client) == [OLD, *LATER]


def test_a_running_idle_node_finds_a_flipped_bit(cluster):
    fill(cluster, scrub_seconds=2)
    restart_damaged(cluster, "n1")
    eventually(lambda: "serves http" in cluster.log("n1").read_text())
    eventually(lambda: metric(cluster, "n1", "log_last_revision") > len(LATER))
    flip(cluster, "n1", "acceptor")
    flip(cluster, "n1", "log")
    await_repairs(cluster, "n1", 2)


@pytest.mark.parametrize(("node", "change"), [("n3", ("replace",)), ("n4", ("add", "--force"))])
def test_a_new_member_gets_the_state_of_a_node_with_latent_damage(cluster, node, change):
    fill(cluster, scrub_seconds=0)
    restart_damaged(cluster, "n1", "acceptor", "log")
    if node in MEMBERS:
        cluster.kill(node)
        shutil.rmtree(cluster.data_directory(node))
    cluster.start(node, options=("--waits",))
    eventually(lambda: run(cluster, "member", *change, node, "--timeout", "15")[0] == 0)
    assert "the vote in slot" in cluster.log("n1").read_text()
    with cluster.client() as client:
        cluster.settle(client)
        cluster.kill("n2")
        client.propose("new", timeout=20)
        assert values(client) == [OLD, *LATER, "new"]


def test_a_node_that_cannot_replay_a_row_gets_its_state_back_after_the_repair(cluster):
    fill(cluster, scrub_seconds=0)
    assert cluster.terminate("n1") == 0
    (cluster.data_directory("n1") / "log.sqlite3-snapshot").unlink()
    flip(cluster, "n1", "log")
    cluster.start("n1")
    eventually(lambda: "is repaired" in cluster.log("n1").read_text())
    with cluster.client() as client:
        eventually(lambda: client.transfer_lead("n1"))
        assert client.propose(OLD, id="old", timeout=20).value == OLD
        assert values(client) == [OLD, *LATER]


def test_damage_is_reported_until_a_node_with_a_copy_is_back(cluster):
    fill(cluster, scrub_seconds=2)
    cluster.kill("n2", "n3")
    restart_damaged(cluster, "n1", "log")
    eventually(lambda: "is damaged" in cluster.log("n1").read_text())
    assert metric(cluster, "n1", "warning", kind="store_damaged") == 1
    cluster.start("n2")
    await_repairs(cluster, "n1", 1)


def test_a_row_that_is_damaged_on_every_node_stops_one(cluster):
    fill(cluster, scrub_seconds=2, retry_seconds=0.05)
    for node in MEMBERS:
        assert cluster.terminate(node) == 0
    for node in MEMBERS:
        flip(cluster, node, "log")
    cluster.start()
    eventually(lambda: any("no node has a copy" in cluster.log(node).read_text() for node in MEMBERS))
