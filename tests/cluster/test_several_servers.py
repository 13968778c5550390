"""Real nodes over two real servers."""

import json
from contextlib import ExitStack, closing

import pytest
from click.testing import CliRunner

from redpaxos.cli import cli
from redpaxos.cli.demo.redis_server import EmbeddedServer
from redpaxos.transport.open import open_transport
from tests.cluster.server_faults import FAULTS, Stage
from tests.helpers.cluster import eventually
from tests.helpers.inbox import Inbox

pytestmark = [pytest.mark.server, pytest.mark.processes]


@pytest.fixture
def second():
    """Start Valkey from its wheel."""
    with EmbeddedServer() as running:
        yield running


@pytest.fixture
def client(cluster, server, second):
    cluster.url = f"{server.url} {second.url}"
    with cluster.connect([server.url, second.url], cluster="test") as connected:
        yield connected


def reach_all(client):
    reports = client.status()
    return len(reports) == 6 and not any(server["problem"] for report in reports for server in report["servers"])


def test_writes_and_a_lock_outlast_either_server(cluster, client, server, second):
    """Three nodes start, and connect again to a server that was down."""
    cluster.start_and_settle(client)
    with client.lock("job") as lock:
        for fault in (
            server.freeze,
            server.thaw,
            server.kill,
            server.start,
            lambda: eventually(lambda: reach_all(client)),
            second.close,
        ):
            fault()
            for number in range(5):
                client.kv.put("key", str(number), timeout=20)
        assert lock.holds()


def test_a_proposal_on_either_server_is_executed_once_and_announced_on_both(cluster, client, server, second):
    cluster.start_and_settle(client)
    eventually(lambda: reach_all(client))
    with closing(open_transport(server.url)) as here, closing(open_transport(second.url)) as there:
        inboxes = {here: Inbox(), there: Inbox()}
        for transport, inbox in inboxes.items():
            transport.subscribe("redpaxos:test:chosen", inbox.deliver)
        for count, transport in enumerate(inboxes, 1):
            transport.publish("redpaxos:test:propose", b'{"value": "refused without an id"}')
            transport.publish("redpaxos:test:propose", b'{"id": "%d", "value": "same"}' % count)
            for inbox in inboxes.values():
                inbox.wait_for(count, 20.0)
    shown = CliRunner().invoke(cli, ["log", "show", "--cluster", "test", "--redis", cluster.url])
    assert (shown.stdout.count('"same"'), shown.stdout.count("refused")) == (2, 0)


@pytest.mark.slow
def test_nodes_that_share_no_server_agree_through_one_that_has_both(cluster, client, server, second):
    """The first start needs a common server, so two nodes start twice."""
    cluster.start_and_settle(client)
    eventually(lambda: all(report.get("admitted", True) for report in client.status()))
    cluster.kill("n1", "n2")
    for node, url in (("n1", server.url), ("n2", second.url)):
        cluster.url = url
        cluster.start(node)

    def lead_by_way_of_n3(node):
        # Only n3 can hand over to both. A node that has just started may depose it once more, and then both steps are
        # repeated.
        for leader in ("n3", node):
            client.transfer_lead(leader)
            client.kv.put("leader", leader, timeout=20)

    for node in ("n1", "n2"):
        eventually(lambda node=node: lead_by_way_of_n3(node))


def test_status_shows_the_servers_however_they_are_named(cluster, server, tmp_path):
    urls = [f"unix://:S3cret@{tmp_path}/gone", server.url]
    cluster.url, cluster.members = " ".join(urls), ("n1",)
    with cluster.client() as client:
        cluster.start_and_settle(client)
    (tmp_path / "c.toml").write_text(f"redis = {json.dumps(urls)}")
    command = ["status", "--cluster", "test", "--timeout", "20"]
    for words in (["--redis", urls[1], "--redis", urls[0]], ["--config", f"{tmp_path}/c.toml"]):
        assert [line for line in CliRunner().invoke(cli, command + words).stdout.splitlines() if " redis " in line] == [
            f"n1 redis {tmp_path}/gone: unreachable: cannot connect: No such file or directory",
            f"n1 redis 127.0.0.1:{server.port}: active",
        ]
    shown = CliRunner().invoke(cli, [*command, "-o", "json"], env={"REDPAXOS_REDIS": cluster.url}).stdout
    assert [each["state"] for each in json.loads(shown)["nodes"][0]["servers"]] == ["unreachable", "carries"]
    assert "S3cret" not in shown + cluster.log("n1").read_text()


@pytest.mark.prove
def test_no_fault_of_a_server_loses_a_write_or_stops_the_beat(tmp_path):
    """Each fault happens four times under load."""
    with ExitStack() as stack:
        stage = Stage(stack, tmp_path, outstanding=16)
        for fault in FAULTS:
            stage.inject(fault)
        assert stage.is_beat_running()
        assert stage.lost_keys() == []
