"""Actor processes run in the manual's production setup, with TLS, the ACL and signed messages."""

import json
import os
import shutil
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from ipaddress import ip_address

import pytest
import redis
from cryptography.x509 import IPAddress

import redpaxos
from tests.helpers.cluster import eventually
from tests.helpers.servers import free_port
from tests.helpers.tls import write_certificate
from tests.project.manual.hosts import Host
from tests.project.manual.pages import ROOT, blocks

SECONDS = 120
ROLES = {"n1": "acceptor", "n2": "acceptor", "n3": "acceptor", "p1": "proposer", "p2": "proposer", "l1": "learner"}


def printed(page, words):
    return next(block.text for block in blocks(page) if words in block.text)


class Publisher:
    """Publishes one number after another, and repeats each until it is chosen."""

    def __init__(self, server):
        self.acknowledged = []
        self.stopping = threading.Event()
        self._server = server

    def run(self):
        with self._server.pubsub(ignore_subscribe_messages=True) as answers:
            answers.subscribe("redpaxos:main:chosen")
            while not self.stopping.wait(0.02):
                number = len(self.acknowledged)
                self._server.publish("redpaxos:main:propose", json.dumps({"id": str(number), "value": number}))
                while message := answers.get_message(timeout=0.5):
                    answer = json.loads(message["data"])
                    if answer["id"] == str(number):
                        self.acknowledged.append((answer["revision"], answer["value"]))
                        break

    def await_progress(self):
        wanted = len(self.acknowledged) + 10
        eventually(lambda: len(self.acknowledged) >= wanted, SECONDS)


@pytest.fixture
def files(tmp_path):
    return shutil.copytree(ROOT / "docs/deploy", tmp_path / "files")


@pytest.fixture
def door(tmp_path, files, monkeypatch):
    """Start both servers, install the configuration, and yield a Redis client that may only propose."""
    write_certificate(files / "redis", IPAddress(ip_address("127.0.0.1")))
    shutil.copy(files / "redis.pem", files / "ca.pem")
    ports = {}
    while len(set(ports.values())) < 2:
        ports = {name: free_port() for name in ("redis-a", "redis-b")}
    addresses = {f"{name}:6379": f"127.0.0.1:{port}" for name, port in ports.items()}
    with ExitStack() as stack:
        host = stack.enter_context(Host(tmp_path / "actors", files, addresses | {"n1 n2 n3": " ".join(ROLES)}))
        host.run(printed("docs/deployment.md", "cat > config.toml"))
        host.run("install -D -t /etc/redpaxos config.toml ca.pem secret")
        monkeypatch.setenv("REDPAXOS_CONFIG", str(host.root / "etc/redpaxos/config.toml"))
        for name, port in ports.items():
            server = stack.enter_context(Host(tmp_path / name, files, {"6379": str(port)}))
            server.run(printed("docs/deployment.md", "aclfile"))
        username, password = (files / "door.login").read_text().split()
        options = {"username": username, "password": password, "ssl": True, "ssl_ca_certs": files / "ca.pem"}
        yield stack.enter_context(redis.Redis("127.0.0.1", ports["redis-a"], **options))


@pytest.mark.slow
@pytest.mark.server
@pytest.mark.processes
@pytest.mark.timeout(600)
@pytest.mark.needs("Linux", "openssl", "redis-server with TLS")
def test_six_actor_processes_lose_nothing_while_each_is_killed(tmp_path, files, door):
    """The example program starts each actor, and `actor run` takes over the directories of all but one."""
    with ExitStack() as stack:

        def start(name, *, is_example):
            environment = os.environ | {"REDPAXOS_CREDENTIALS_FILE": str(files / f"{name}.login")}
            run = ["-m", "redpaxos", "actor", "run", "--data-dir", name, "--http", "127.0.0.1:0"]
            program = [ROOT / "examples/actor_process.py"] if is_example else run
            command = [sys.executable, *program, ROLES[name], name]
            process = stack.enter_context(subprocess.Popen(command, cwd=tmp_path, env=environment))
            stack.callback(process.kill)
            return process

        def do_all_answer():
            return {report["node"] for report in client.status() if report.get("admitted", True)} == set(ROLES)

        processes = {name: start(name, is_example=True) for name in ROLES}
        client = stack.enter_context(redpaxos.connect(credentials_file=files / "app.login", timeout=SECONDS))
        eventually(do_all_answer, SECONDS)
        publisher = Publisher(door)
        publishing = stack.enter_context(ThreadPoolExecutor(1)).submit(publisher.run)
        stack.callback(publisher.stopping.set)
        for name in ROLES:
            publisher.await_progress()
            processes[name].kill()
            assert processes[name].wait() == -9
            publisher.await_progress()
            processes[name] = start(name, is_example=name == "p2")
            eventually(do_all_answer, SECONDS)
        publisher.stopping.set()
        publishing.result()

        for name in ("p1", "p2", "l1"):
            entries = [(entry.revision, entry.value) for entry in client.log(node=name, needs_quorum=True)]
            assert entries[: len(publisher.acknowledged)] == publisher.acknowledged
            assert entries == [(number + 1, number) for number in range(len(entries))]
        assert [process.poll() for process in processes.values()] == [None] * 6
        for process in processes.values():
            process.terminate()
        assert [process.wait(SECONDS) for process in processes.values()] == [0] * 6
