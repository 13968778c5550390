"""examples/redpaxos_nats.py on a real nats-server. nats-py is imported late, because `make test` lacks it."""

import asyncio
import gc
import json
import re
import shlex
import shutil
import ssl
import subprocess
import time
from contextlib import ExitStack, closing, suppress
from functools import partial
from importlib import import_module

import pytest

import redpaxos
from redpaxos.admin.doctor import examine
from redpaxos.protocol.settings import Settings
from redpaxos.testing.contract import TransportContract
from redpaxos.testing.deadlines import run_within
from redpaxos.testing.inbox import Inbox
from redpaxos.transport.open import find_servers
from tests.helpers.cluster import ACTORS, DEADLINE_SECONDS, Cluster, eventually
from tests.helpers.load import Load, working
from tests.helpers.nats_server import NatsServer
from tests.helpers.ready_probe import has_answer
from tests.helpers.servers import free_port
from tests.project.examples.programs import ENVIRONMENT, EXAMPLES, run
from tests.project.manual.pages import blocks

pytestmark = [pytest.mark.slow, pytest.mark.needs("nats-server")]

NATS_LIMIT_BYTES = 1024 * 1024


@pytest.fixture
def broker(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(EXAMPLES)
    with closing(NatsServer(tmp_path)) as server:
        yield server


@pytest.fixture
def actors(broker):
    with broker.cluster(ACTORS) as cluster:
        yield Actors(cluster)


class Actors:
    """Six actor processes with their probes."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.ports = {name: free_port() for name in cluster.roles}
        for name in cluster.roles:
            self.start(name)

    def start(self, name, *options):
        self.cluster.start(name, options=["--http", f"127.0.0.1:{self.ports[name]}", *options])

    def await_probes(self, status, text=""):
        for port in self.ports.values():
            eventually(partial(has_answer, port, status, text))

    def ask(self, **request):
        """Publish a request with NATS's own client until it gets a definite answer."""
        return asyncio.run(ask(self.cluster.url, request))


async def ask(url, request, first=b""):
    async with asyncio.timeout(DEADLINE_SECONDS), await import_module("nats").connect(url) as client:
        name = f"r{client.client_id}"
        replies = await client.subscribe(f"redpaxos.test.reply.{name}")
        if first:
            await client.publish("redpaxos.test.propose", first)
        while True:
            await client.publish("redpaxos.test.propose", json.dumps(request | {"reply": name}).encode())
            await asyncio.sleep(0.5 if first else 0.1)
            with suppress(TimeoutError):
                answer = json.loads((await replies.next_msg()).data)
                if not answer.get("reason", "").startswith("unknown"):
                    return answer


def command(url, *words, code=0):
    done = run("env", f"PYTHONPATH={EXAMPLES}", f"REDPAXOS_REDIS={url}", "REDPAXOS_CLUSTER=test", "redpaxos", *words)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


class TestNats(TransportContract):
    @pytest.fixture
    def open_transport(self, broker):
        broker.start()
        return partial(import_module("redpaxos_nats").Transport, broker.url)


@pytest.mark.server
@pytest.mark.processes
def test_six_actors_survive_their_broker_and_are_restored_on_redis(actors, broker, redis_server, tmp_path):
    cluster = actors.cluster
    eventually(lambda: all("ConnectionRefusedError" in cluster.log(name).read_text() for name in cluster.roles))
    actors.await_probes(503)
    broker.start()
    actors.await_probes(200)
    assert actors.ask(id="1", value="first")["revision"] == 1

    # The largest message of NATS, and then the largest value of redpaxos.
    template = '{"id":"2","value":"%s"}'
    published = "x" * (NATS_LIMIT_BYTES - len(template % ""))
    proposal = (template % published).encode()
    eventually(lambda: asyncio.run(ask(broker.url, {"lookup": "2"}, proposal)).get("revision") == 2)
    largest = "y" * (Settings().value_bytes - len('""'))
    with redpaxos.connect(broker.url, cluster="test", timeout=DEADLINE_SECONDS) as client:
        assert client.propose(largest).revision == 3
        assert actors.ask(read=1, limit=10_000)["next_revision"] == 2
        assert "max_payload_bytes" in actors.ask(read=2)["reason"]

        broker.close()
        actors.await_probes(503, "it cannot reach the broker")
        broker.start()
        assert actors.ask(id="4", value="restarted")["revision"] == 4
        assert client.propose("same client").revision == 5
    actors.await_probes(200)
    eventually(lambda: "it recently lost a connection to the broker" in command(broker.url, "status"))

    cluster.kill("n3")
    shutil.rmtree(cluster.data_directory("n3"))
    actors.start("n3", "--waits")
    eventually(lambda: "member replace n3" in cluster.log("n3").read_text())
    command(broker.url, "member", "replace", "n3", "--timeout", "60")
    actors.await_probes(200)
    assert cluster.terminate("n1") == 0
    assert actors.ask(id="6", value="replaced")["revision"] == 6

    backup = str(tmp_path / "nats.backup")
    command(broker.url, "backup", backup, "--timeout", "60")
    cluster.close()
    with Cluster(redis_server, tmp_path / "redis", ["n1"], "from-nats") as restored:
        restored.start()
        eventually(lambda: command(restored.url, "health", "--cluster", restored.name))
        command(restored.url, "restore", backup, "--cluster", restored.name, "--timeout", "60")
        with redpaxos.connect(restored.url, cluster=restored.name, timeout=DEADLINE_SECONDS) as client:
            values = [entry.value for entry in client.log()]
    assert values == ["first", published, largest, "restarted", "same client", "replaced"]


@pytest.mark.prove
@pytest.mark.timeout(600)
def test_six_actors_survive_three_minutes_without_their_broker(actors, broker):
    broker.start()
    assert actors.ask(id="1", value="before")["revision"] == 1
    actors.await_probes(200)
    broker.close()
    for _ in range(18):
        time.sleep(10)
        actors.await_probes(503, "it cannot reach the broker")
    broker.start()
    assert actors.ask(id="2", value="after")["revision"] == 2
    actors.await_probes(200)
    assert [entry["value"] for entry in actors.ask(read=1)["entries"]] == ["before", "after"]


def test_an_instance_bounds_its_backlog_and_closes_after_its_broker_has_died(broker):
    broker.start()
    transport = import_module("redpaxos_nats").Transport(broker.url)
    broker.freeze()
    with pytest.raises(BufferError, match="too slow"):
        list(map(partial(transport.publish, "news"), [bytes(NATS_LIMIT_BYTES)] * 1000))
    eventually(lambda: "flush timeout" in str(transport.error))
    broker.close()
    run_within(DEADLINE_SECONDS, [transport.close])
    assert not transport.thread.is_alive()
    transport = None
    gc.collect()  # asyncio logs nats-py's failed task when it is freed, which must not happen in another test.


def test_doctor_tells_a_right_password_from_a_wrong_one_and_shows_neither(broker):
    broker.start("--user", "app", "--pass", "sesame")
    right = command(broker.url.replace("//", "//app:sesame@"), "doctor")
    wrong = command(broker.url.replace("//", "//app:sesame2@"), "doctor", code=4)
    assert "1,048,576 bytes arrive" in right
    assert "Authorization Violation" in wrong
    assert "sesame" not in right + wrong


@pytest.mark.processes
@pytest.mark.parametrize("fault", ["close", pytest.param("freeze", marks=pytest.mark.prove)])
def test_six_actors_on_three_servers_keep_writing_when_any_one_dies(broker, tmp_path, fault):
    with ExitStack() as stack:
        servers = [broker, *(stack.enter_context(closing(NatsServer(tmp_path))) for _ in range(2))]
        routes = {server: f"nats://127.0.0.1:{free_port()}" for server in servers}

        def start(server):
            server.start("--cluster_name", "c", "--cluster", routes[server], "--routes", ",".join(routes.values()))

        for server in servers:
            start(server)
        cluster = stack.enter_context(broker.cluster(ACTORS))
        for number, name in enumerate(cluster.roles):  # Each server gets two actors.
            cluster.url = ",".join(servers[(number + step) % 3].url for step in range(3))
            cluster.start(name)
        client = stack.enter_context(redpaxos.connect(cluster.url, cluster="test", timeout=DEADLINE_SECONDS))
        load = Load(client)
        with working(load.propose, load.add) as await_more:
            await_more(3)
            for server in servers:
                getattr(server, fault)()
                eventually(lambda: len(client.status(timeout=0.5)) == 6)
                await_more(10)
                command(cluster.url, "propose", "1", "--timeout", "60")
                server.close()
                start(server)
        load.require_nothing_lost(cluster)


def allow(broker, *, without=""):
    """Give the user the subjects that the manual lists, except those that contain `without`. Return its URL."""
    manual = (EXAMPLES.parent / "docs/transports.md").read_text()
    permissions = {"publish": [], "subscribe": []}
    for subjects, actions in re.findall(r"^\|.*\| (`redpaxos\..*) \| (.*) \|$", manual, re.MULTILINE):
        for action in actions.split(", "):
            names = re.findall(r"`(.+?)`", subjects)
            permissions[action] += [name for name in names if not without or without not in name]
    broker.configure(authorization={"users": [{"user": "app", "password": "sesame", "permissions": permissions}]})
    return broker.url.replace("//", "//app:sesame@")


def test_the_transport_takes_the_other_addresses_of_its_library(broker):
    broker.start()
    for address in ([broker.url], broker.url.removeprefix("nats://")):
        transport = import_module("redpaxos_nats").Transport(address)
        is_connected = transport.client.is_connected
        transport.close()
        assert is_connected


def channels_finding(url):
    return next(each for each in examine(find_servers(url)[0], "demo", "p1") if each.check == "channels")


@pytest.mark.parametrize(
    ("without", "verdict", "text"),
    [("", "ok", ""), ("propose", "warning", "redpaxos:demo:propose"), ("reply", "warning", "redpaxos:demo:reply:*")],
)
def test_doctor_names_a_denied_channel(broker, without, verdict, text):
    found = channels_finding(allow(broker, without=without))
    assert found.verdict == verdict
    assert text in found.text


@pytest.mark.prove
def test_doctor_finds_a_limit_on_subscriptions(broker):
    broker.configure(max_subscriptions=4)
    found = channels_finding(broker.url)
    assert found.verdict == "warning"
    assert "subscriptions" in found.text


def test_each_denied_subject_is_logged_once_and_a_subscription_returns_with_its_permission(broker, caplog, monkeypatch):
    monkeypatch.setattr("nats_warnings.RESUBSCRIBE_SECONDS", 0.1)
    monkeypatch.setattr("nats_warnings.REMEMBER_SECONDS", 3600)
    inbox = Inbox()
    pattern, channel = "redpaxos:{demo.0}:A1:*", "redpaxos:{demo.0}:A1:p1"
    with closing(import_module("redpaxos_nats").Transport(allow(broker))) as transport:
        transport.subscribe(pattern, inbox.deliver)
        allow(broker, without="{")
        eventually(lambda: transport.denied_by_broker == [pattern.lower()])
        for denied in (channel, channel, "other"):
            transport.publish(denied, b"lost")
        eventually(lambda: "other" in transport.denied_by_broker)
        allow(broker)
        eventually(lambda: transport.publish(channel, b"back") or set(inbox.payloads) == {b"back"})
        eventually(lambda: pattern.lower() not in transport.denied_by_broker)
    assert re.findall(r"NATS denies a (\w+) to '(.+)':", caplog.text) == [
        ("subscription", "redpaxos.{demo:0}.a1.>"),
        ("publish", "redpaxos.{demo:0}.a1.p1"),
        ("publish", "other"),
    ]


def test_a_slow_consumer_is_logged(broker, caplog):
    broker.start()
    with closing(import_module("redpaxos_nats").Transport(broker.url)) as transport:
        transport.client.subscribe = partial(transport.client.subscribe, pending_bytes_limit=10)
        transport.subscribe("news", Inbox().deliver)
        transport.publish("news", bytes(100))
        eventually(lambda: "NATS drops messages on 'news'" in caplog.text)


@pytest.mark.parametrize(
    ("options", "login"),
    [
        ("--user a@b --pass p@s/:,", "a%40b:p%40s%2F%3A%2C"),
        ("--user app --pass a,b%41", "app:a,b%41"),
        ("--auth to/ken", "to%2Fken"),
    ],
)
def test_a_login_is_decoded_and_serves_every_host(broker, tmp_path, options, login):
    broker.start(*options.split())
    hosts = f"127.0.0.1:{NatsServer(tmp_path).port},127.0.0.1:{broker.port}"  # The first server is down.
    connect = import_module("redpaxos_nats").Transport
    connect(f"nats://{login}@{hosts}").close()
    with pytest.raises(Exception, match="Authorization Violation"):
        connect(f"nats://{login}x@{hosts}")


@pytest.mark.needs("openssl")
def test_a_url_can_demand_tls_with_a_trusted_certificate(broker, tmp_path, monkeypatch):
    connect = import_module("redpaxos_nats").Transport
    url = broker.url.replace("nats:", "nats+tls:")
    broker.start()
    with pytest.raises(import_module("nats").errors.SecureConnWantedError):
        connect(url)
    with pytest.raises(ValueError, match="must begin with"):
        connect(url.replace("tls", "tsl"))
    broker.close()
    create = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=nats -addext subjectAltName=IP:127.0.0.1"
    subprocess.run([*create.split(), "-keyout", "key", "-out", "cert"], cwd=tmp_path, check=True, capture_output=True)
    broker.configure(tls={"cert_file": str(tmp_path / "cert"), "key_file": str(tmp_path / "key"), "timeout": 60})
    with pytest.raises(ssl.SSLCertVerificationError):
        connect(url)
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "cert"))
    connect(url).close()


def test_the_manual_runs_three_actors_on_nats(broker, tmp_path):
    broker.start()
    (tmp_path / "examples").symlink_to(EXAMPLES)
    (block,) = [each for each in blocks("docs/transports.md") if "nats://" in each.text]
    environment = dict(ENVIRONMENT)
    with ExitStack() as stack:
        processes = []
        for line in block.text.replace("nats://localhost:4222", broker.url).splitlines():
            words = shlex.split(line.strip("$ &"))
            if words[0] == "export":
                environment.update(word.split("=") for word in words[1:])
                continue
            process = subprocess.Popen(words, cwd=tmp_path, env=environment, stdout=subprocess.PIPE, text=True)
            processes.append(stack.enter_context(process))
            stack.callback(process.kill)
        *running, proposal = processes
        assert proposal.wait(2 * DEADLINE_SECONDS) == 0
        expected = [f"{actor} of cluster demo is up\n" for actor in ("acceptor a1", "proposer p1", "learner l1")]
        assert [process.stdout.readline() for process in running] == expected
