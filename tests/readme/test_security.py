"""The ACL of docs/security.md lets each user do its work, and speak for no other."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis
from redis.exceptions import NoPermissionError

import redpaxos
from redpaxos.node import Node, NodeConfig, disk_stores
from redpaxos.transport.open import open_transport
from tests.integration.cluster import Cluster, eventually
from tests.readme.pages import blocks
from tests.servers import RedisServer


@pytest.fixture(scope="module")
def guarded_server() -> Iterator[RedisServer]:
    """A server with the users of the page."""
    (example,) = blocks("docs/security.md")
    with RedisServer() as server:
        for command in example.text.splitlines():
            plain, *selectors = command.split(" (")
            server.cli(*plain.split(), *(f"({selector}" for selector in selectors))
        yield server


@pytest.mark.server
@pytest.mark.parametrize(
    ("user", "channel", "allowed"),
    [
        ("n1", "redpaxos:{demo.0}:learners:from:n1", True),
        ("n1", "redpaxos:{demo.0}:learners:from:n2", False),
        ("n1", "redpaxos:demo:chosen", True),
        ("app", "redpaxos:{demo.0}:proposers:from:client-1", True),
        ("app", "redpaxos:{demo.0}:learners:from:n1", False),
        ("door", "redpaxos:demo:propose", True),
        ("n1", "redpaxos:demo:reply:mine", True),
        ("door", "redpaxos:demo:reply:mine", False),
        ("door", "redpaxos:demo:chosen", False),
        ("door", "redpaxos:{demo.0}:learners:from:n1", False),
    ],
)
def test_the_acl_lets_each_user_speak_for_itself_and_for_nobody_else(
    guarded_server: RedisServer, user: str, channel: str, allowed: bool
) -> None:
    with redis.Redis.from_url(url_of(guarded_server, user)) as client:
        try:
            client.publish(channel, b"")
        except NoPermissionError:
            assert not allowed
        else:
            assert allowed


@pytest.mark.server
def test_a_node_and_a_client_work_under_the_acl(guarded_server: RedisServer, tmp_path: Path) -> None:
    config = NodeConfig("n1", "demo", ("n1",))
    node = Node(config, open_transport(url_of(guarded_server, "n1")), disk_stores(tmp_path, config))
    node.start()
    try:
        for user in ("app", "n1"):
            with redpaxos.connect(url_of(guarded_server, user), cluster="demo") as client:
                assert client.propose("Hello, Paxos!").value == "Hello, Paxos!"
    finally:
        node.stop()


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.processes
def test_a_node_without_the_rule_for_replies_chooses_values_and_replies_once_it_is_added(tmp_path: Path) -> None:
    rule = "&redpaxos:demo:reply:*"
    of_node, _, of_door = blocks("docs/security.md")[0].text.splitlines()
    with RedisServer() as server, Cluster(server, tmp_path, ["n1"], "demo", url=url_of(server, "n1")) as cluster:
        server.cli(*of_node.replace(rule, "").split())
        server.cli(*of_door.split())
        cluster.start()
        with cluster.client() as client:
            client.kv.put("ready", b"", timeout=60)
            eventually(lambda: {report["cluster_release"] >= 6 for report in client.status()} == {True})
        with redis.Redis.from_url(url_of(server, "door")) as door, door.pubsub() as answers:
            for channel in ("redpaxos:demo:chosen", "redpaxos:demo:reply:mine"):
                answers.subscribe(channel)
                assert answers.get_message(timeout=60)["type"] == "subscribe"
            for proposal in ({"value": 1, "reply": "mine"}, {"value": 2}):
                door.publish("redpaxos:demo:propose", json.dumps(proposal))
                assert json.loads(answers.get_message(timeout=60)["data"])["value"] == proposal["value"]
            server.cli("ACL", "SETUSER", "n1", f"(+publish {rule})")
            door.publish("redpaxos:demo:propose", '{"read": 1, "reply": "mine"}')
            page = json.loads(answers.get_message(timeout=60)["data"])
            assert [entry["value"] for entry in page["entries"]] == [1, 2]


def url_of(server: RedisServer, user: str) -> str:
    """The server's address for one of the users."""
    return server.url.replace("://", f"://{user}:SECRET-OF-{user.upper()}@")
