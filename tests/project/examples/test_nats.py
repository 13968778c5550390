"""examples/redpaxos_nats.py on a real nats-server. nats-py is imported late, because `make test` lacks it."""

import asyncio
import gc
import json
import shlex
import shutil
import subprocess
import time
from contextlib import ExitStack, closing, suppress
from functools import partial
from http.client import HTTPConnection
from importlib import import_module

import pytest

import redpaxos
from redpaxos.paxos.settings import Settings
from redpaxos.testing.contract import TransportContract
from redpaxos.testing.deadlines import run_within
from tests.helpers.cluster import ACTORS, DEADLINE_SECONDS, Cluster, eventually
from tests.helpers.nats_server import NatsServer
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


def has_answer(port, status, text):
    with suppress(OSError), closing(HTTPConnection("127.0.0.1", port, timeout=DEADLINE_SECONDS)) as connection:
        connection.request("GET", "/ready")
        response = connection.getresponse()
        return text in response.read().decode() and response.status == status
    return False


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
    command(broker.url, "backup", backup, "--require-quorum", "--timeout", "60")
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
