"""Real nodes that Redis rejects: "is up", the log, `/ready` and `health` all show it, and show the recovery."""

import pytest

from tests.helpers.cluster import MEMBERS, Cluster, eventually
from tests.helpers.monitored_nodes import ask
from tests.helpers.readiness import HTTP, await_ready, run
from tests.helpers.servers import RedisServer

pytestmark = [pytest.mark.server, pytest.mark.processes, pytest.mark.slow]

# A node checks its permissions every 10 s, and logs warnings every 5 s.
DEADLINE_SECONDS = 60.0
DENIED = "Redis denies its messages on"


def set_acl(server, *, cluster="test", password="pw", subscribe="allchannels", chosen=True):
    json_channels = f"&redpaxos:{cluster}:*" if chosen else ""
    publish = f"(+publish &redpaxos:{{{cluster}.0}}:* &redpaxos:heartbeat:* {json_channels})"
    rules = ("reset", "on", f">{password}", "+client|reply", publish, f"(+subscribe +psubscribe {subscribe})")
    server.cli("ACL", "SETUSER", "node", *rules)


@pytest.fixture
def cluster(tmp_path):
    with RedisServer() as server, Cluster(server, tmp_path, url=server.url.replace("://", "://node:pw@")) as cluster:
        yield cluster


def await_log(cluster, node, text):
    eventually(lambda: text in cluster.log(node).read_text(), DEADLINE_SECONDS)


def await_not_ready(cluster, node, why):
    await_log(cluster, node, "serves http")
    eventually(lambda: why in ask(cluster, node, "/ready")[1], DEADLINE_SECONDS)
    assert ask(cluster, node, "/ready")[0] == 503


def await_recovery(cluster):
    with cluster.client() as client:
        cluster.settle(client)
    await_ready(cluster, *cluster.members)
    eventually(lambda: run(cluster, "health")[0] == 0)
    for node in cluster.members:
        await_log(cluster, node, "is up")


@pytest.mark.parametrize(
    ("bad_acl", "why"),
    [({"cluster": "old"}, DENIED), ({"password": "other"}, "invalid username-password")],
    ids=["publish", "password"],
)
def test_nodes_that_are_all_rejected_are_not_up_until_the_acl_is_corrected(cluster, bad_acl, why):
    set_acl(cluster.server, **bad_acl)
    cluster.start(options=HTTP, settles=False)
    for node in MEMBERS:
        await_not_ready(cluster, node, why)
        await_log(cluster, node, why)
        assert "is up" not in cluster.log(node).read_text()
    assert run(cluster, "health", "--timeout", "0.3")[0] == 4
    set_acl(cluster.server)
    await_recovery(cluster)


@pytest.mark.parametrize(
    ("bad_acl", "why"),
    [({"cluster": "old"}, DENIED), ({"subscribe": "&redpaxos:heartbeat:*"}, "refuses the subscription")],
    ids=["publish", "subscribe"],
)
def test_a_single_node_is_not_ready_while_a_changed_acl_rejects_it(cluster, bad_acl, why):
    set_acl(cluster.server)
    cluster.members = ("n1",)
    cluster.start(options=HTTP)
    await_recovery(cluster)
    set_acl(cluster.server, **bad_acl)
    await_not_ready(cluster, "n1", why)
    await_log(cluster, "n1", why)
    assert run(cluster, "health", "--timeout", "0.3")[0] == 4
    set_acl(cluster.server)
    await_recovery(cluster)
    assert "admitted by 0" not in cluster.log("n1").read_text()


def test_a_node_that_may_not_announce_entries_warns_but_stays_ready(cluster):
    set_acl(cluster.server, chosen=False)
    cluster.members = ("n1",)
    cluster.start(options=HTTP)
    await_recovery(cluster)
    warning = f"{DENIED} redpaxos:test:chosen at "
    await_log(cluster, "n1", warning)
    eventually(lambda: warning in run(cluster, "status")[1])
    await_ready(cluster, "n1")
