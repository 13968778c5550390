"""The ACL of docs/security.md lets each user do its work, and speak for no other."""

import hashlib
import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
import redis
from redis.exceptions import NoPermissionError

import redpaxos
from redpaxos.node import Node, NodeConfig, disk_stores
from redpaxos.protocol.effects import EVERYONE, PROPOSERS
from redpaxos.transport.open import open_transport
from tests.helpers.cluster import Cluster
from tests.helpers.servers import RedisServer
from tests.project.manual.pages import ROOT, blocks

LINES = blocks("docs/security.md")[0].text


def run_lines(server: RedisServer, lines: str) -> None:
    """Send each line as redis-cli does, split at spaces."""
    for line in lines.splitlines():
        server.cli(*line.split())


@pytest.fixture(scope="module")
def guarded_server() -> Iterator[RedisServer]:
    """A server with the users of the page."""
    with RedisServer() as server:
        run_lines(server, LINES)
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
def test_a_publisher_can_neither_erase_nor_wipe(guarded_server: RedisServer, tmp_path: Path) -> None:
    config = NodeConfig("n1", "demo", ("n1",))
    node = Node(config, open_transport(url_of(guarded_server, "n1")), disk_stores(tmp_path, config))
    door_url = url_of(guarded_server, "door")
    with ExitStack() as stack:
        node.start()
        stack.callback(node.stop)
        app = stack.enter_context(redpaxos.connect(url_of(guarded_server, "app"), cluster="demo", timeout=60))
        app.propose("kept")
        for call in (lambda client: client.erase([1]), lambda client: client.wipe(timeout=5)):
            with pytest.raises(redpaxos.RedpaxosError, match=r"(?i)permission|ACL"), ExitStack() as attempt:
                call(attempt.enter_context(redpaxos.connect(door_url, cluster="demo", timeout=5)))
        door = stack.enter_context(redis.Redis.from_url(door_url))
        for address in (PROPOSERS, EVERYONE):
            with pytest.raises(NoPermissionError):
                door.publish(f"redpaxos:{{demo.0}}:{address}:from:client-1", b"")
        answers = stack.enter_context(door.pubsub())
        answers.subscribe("redpaxos:demo:rejected")
        assert answers.get_message(timeout=60)["type"] == "subscribe"
        for field, value in {"erase": [1], "wipe": True}.items():
            door.publish("redpaxos:demo:propose", json.dumps({field: value}))
            assert field in json.loads(answers.get_message(timeout=60)["data"])["reason"]
        assert [entry.value for entry in app.log(needs_quorum=True)] == ["kept"]
        app.erase([1])
        assert app.wipe(timeout=60) == ["n1"]


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.processes
def test_a_node_without_the_rule_for_replies_chooses_values_and_replies_once_it_is_added(tmp_path: Path) -> None:
    rule = "&redpaxos:demo:reply:*"
    of_node, _, of_door = LINES.splitlines()
    with RedisServer() as server, Cluster(server, tmp_path, ["n1"], "demo", url=url_of(server, "n1")) as cluster:
        server.cli(*of_node.replace(rule, "").split())
        server.cli(*of_door.split())
        cluster.start()
        with cluster.client() as client:
            client.kv.put("ready", b"", timeout=60)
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


@pytest.mark.server
@pytest.mark.parametrize("default", ["resetchannels", "allchannels"])
def test_running_the_lines_again_replaces_passwords_and_rights(default: str) -> None:
    changed = LINES.replace("SECRET-OF", "NEW").replace(" &redpaxos:demo:reply:*", "").replace("demo", "other")
    with RedisServer("--acl-pubsub-default", default) as server:
        run_lines(server, LINES)
        run_lines(server, changed)
        for user in ("n1", "app", "door"):
            channel = "redpaxos:demo:propose" if user == "door" else "redpaxos:{demo.0}:proposers:from:client-1"
            with redis.Redis.from_url(url_of(server, user)) as client, pytest.raises(redis.AuthenticationError):
                client.publish(channel, b"")
            with redis.Redis.from_url(url_of(server, user).replace("SECRET-OF", "NEW")) as client:
                assert client.publish(channel.replace("demo", "other"), b"") == 0
                with pytest.raises(NoPermissionError):
                    client.publish(channel, b"")
        with redis.Redis.from_url(url_of(server, "door").replace("SECRET-OF", "NEW")) as door:
            for channel in ("redpaxos:demo:chosen", "redpaxos:demo:reply:mine", "redpaxos:other:reply:mine"):
                with pytest.raises(NoPermissionError):
                    door.execute_command("SUBSCRIBE", channel)


@pytest.mark.server
def test_a_json_client_can_set_its_name_ping_and_unsubscribe(guarded_server: RedisServer) -> None:
    with redis.Redis.from_url(url_of(guarded_server, "door"), client_name="shop") as door, door.pubsub() as answers:
        answers.subscribe("redpaxos:demo:chosen")
        assert answers.get_message(timeout=60)["type"] == "subscribe"
        answers.ping("alive")
        assert answers.get_message(timeout=60) is not None
        answers.unsubscribe()
        assert answers.get_message(timeout=60)["type"] == "unsubscribe"


@pytest.mark.needs("openssl")
def test_the_script_prints_the_users_of_the_page_and_keeps_their_passwords(tmp_path: Path) -> None:
    printed = acl_script(tmp_path, "demo", "n1").stdout
    assert acl_script(tmp_path, "demo", "n1").stdout == printed
    expected = LINES.replace("ACL SETUSER", "user")
    for file in tmp_path.iterdir():
        user, password = file.read_text().splitlines()
        assert re.fullmatch("[0-9a-f]{64}", password)
        assert file.stat().st_mode & 0o077 == 0
        expected = expected.replace(f">SECRET-OF-{user.upper()}", f"#{hashlib.sha256(password.encode()).hexdigest()}")
    default, admin, *users = printed.splitlines()
    assert (default, admin.split()[1], users) == ("user default reset off", "admin", expected.splitlines())


@pytest.mark.needs("openssl")
@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        (["demo"], "usage"),
        (["--prefix", "a-", "demo"], "usage"),
        (["--prefix", "a-", "demo", "n1"], "add --own-channels and sign the cluster's messages, or add --all-channels"),
        (["--own-channels", "--all-channels", "demo", "n1"], "use either"),
        (["--prefix", "a b", "demo", "n1"], "'a b' is not a name"),
        (["demo", "n3"], "n3.retiring must have two lines"),
        (["demo", "n1,n2"], "'n1,n2' is not a name"),
        (["*", "n1"], "'*' is not a name"),
        (["demo", "n1", "n1"], "taken: n1"),
        (["demo", "n1", "app:n1"], "taken: n1"),
        (["demo", "app:door"], "taken: door"),
        (["demo", "app:"], "'' is not a name"),
        (["demo", "app:../shop"], "'../shop' is not a name"),
        (["app:demo", "n1"], "'app:demo' is not a name"),
        (["demo", "admin"], "taken: admin"),
        (["demo", "n1", "n2"], "n2.login must have two lines"),
    ],
)
def test_the_script_prints_no_users_for_bad_input(tmp_path: Path, arguments: list[str], error: str) -> None:
    (tmp_path / "n2.login").write_text("only a password\n")
    (tmp_path / "n3.retiring").write_text("n1\nthe password of another user\n")
    result = acl_script(tmp_path, *arguments)
    assert (result.returncode, result.stdout) == (2, "")
    assert error in result.stderr


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.needs("openssl")
@pytest.mark.parametrize("option", ["--all-channels", "--own-channels"])
def test_two_clusters_share_a_server_and_cannot_publish_for_each_other(tmp_path: Path, option: str) -> None:
    (block,) = (block for block in blocks("docs/security.md") if "--prefix" in block.text)
    shutil.copy(ROOT / "docs/deploy/acl.sh", tmp_path)
    script = 'NAMES="n1 n2 n3"\n' + block.text.replace("--own-channels", option)
    subprocess.run(["sh", "-ec", script], cwd=tmp_path, check=True)
    # The fixture uses the default user until the server is up.
    acl_file = tmp_path / "loaded.acl"
    acl_file.touch()
    with RedisServer("--aclfile", str(acl_file)) as server, ExitStack() as stack:
        shutil.copy(tmp_path / "users.acl", acl_file)
        with redis.Redis.from_url(server.url, retry=None) as anonymous, suppress(redis.ConnectionError):
            anonymous.acl_load()

        def url(user: str) -> str:
            return server.url.replace("://", f"://{':'.join((tmp_path / f'{user}.login').read_text().split())}@")

        for cluster, prefix, other in (("main", "", "billing"), ("billing", "billing-", "main")):
            config = NodeConfig("n1", cluster, ("n1",))
            node = Node(config, open_transport(url(f"{prefix}n1")), disk_stores(tmp_path / cluster, config))
            node.start()
            stack.callback(node.stop)
            with redpaxos.connect(url(f"{prefix}app"), cluster=cluster, timeout=60) as client:
                assert client.propose(cluster).revision == 1
            for user in ("n1", "app", "door"):
                connection = stack.enter_context(redis.Redis.from_url(url(prefix + user)))
                internal = f"redpaxos:{{{other}.0}}:learners:from:"
                denied = [("PUBLISH", name, "") for name in (f"{internal}n1", f"redpaxos:{other}:propose")]
                if option == "--own-channels":
                    denied += [("SUBSCRIBE", name) for name in (internal, f"redpaxos:{other}:chosen", "news")]
                    denied += [("PSUBSCRIBE", "*")]
                for command in denied:
                    with pytest.raises(NoPermissionError):
                        connection.execute_command(*command)


@pytest.mark.needs("openssl")
def test_the_script_keeps_a_retiring_password_until_its_file_is_deleted(tmp_path: Path) -> None:
    def hashes() -> list[str]:
        (line,) = (line for line in acl_script(tmp_path, "demo", "n1").stdout.splitlines() if "user n1 " in line)
        return re.findall(r"#\w+", line)

    (old,) = hashes()
    (tmp_path / "n1.login").rename(tmp_path / "n1.retiring")
    new, kept = hashes()
    assert new != kept == old
    (tmp_path / "n1.retiring").unlink()
    assert hashes() == [new]


@pytest.mark.needs("openssl")
@pytest.mark.parametrize("options", [[], ["--own-channels"]])
def test_an_application_gets_its_own_password_and_only_the_rights_of_app(tmp_path: Path, options: list[str]) -> None:
    printed = acl_script(tmp_path, *options, "demo", "n1", "app:shop").stdout
    rights = dict(re.findall(r"user (\S+) reset on #\w+ (.*)", printed))
    assert rights["shop"] == rights["app"] != rights["n1"]
    user, password = (tmp_path / "shop.login").read_text().split()
    assert user == "shop"
    assert password not in (tmp_path / "app.login").read_text()


def acl_script(directory: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = ["sh", ROOT / "docs/deploy/acl.sh", *arguments]
    return subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)


def url_of(server: RedisServer, user: str) -> str:
    """The server's address for one of the users."""
    return server.url.replace("://", f"://{user}:SECRET-OF-{user.upper()}@")
