"""The main job: six actor processes choose published proposals, while each of them hangs, is killed and restarts."""

import json
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest
import redis

import redpaxos
from redpaxos.admin.health import Health
from tests.helpers.cluster import eventually
from tests.helpers.monitored_nodes import ask, logged, metric
from tests.helpers.readiness import HTTP, run
from tests.helpers.servers import RedisServer

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes]

SECONDS = 120
KINDS = {"p1": "Leader", "p2": "Leader", "a1": "Voter", "a2": "Voter", "a3": "Voter", "l1": "Orders"}
PROPOSE = "redpaxos:shop:propose"
CONFIG = """
cluster = "shop"
members = ["a1", "a2", "a3"]
log_format = "json"

[settings]
hung_actor_seconds = "1s"
"""
# An actor blocks while the file NAME.hangs exists. The learner's subscriber writes the log to orders.txt.
APPLICATION = """
import time
from pathlib import Path

import pykka
from redpaxos.actors import Acceptor, Learner, Proposer

class Blocking:
    def on_receive(self, message):
        while Path(f"{self.name}.hangs").exists():
            time.sleep(0.02)
        super().on_receive(message)

class Voter(Blocking, Acceptor):
    pass

class Leader(Blocking, Proposer):
    pass

class Clerk(pykka.ThreadingActor):
    def on_receive(self, decision):
        with open("orders.txt", "a") as file:
            file.write(f"{decision.value}\\n")

class Orders(Blocking, Learner):
    def on_start(self):
        self.subscribe(Clerk.start(), from_revision=len(Path("orders.txt").read_text().split()) + 1)
"""


class Shop:
    """The processes of the cluster."""

    name = "shop"

    def __init__(self, directory, url, stack):
        self.directory = directory
        self.url = url
        self.processes = {}
        self._stack = stack
        for name, text in {"shop.toml": CONFIG, "shop.py": APPLICATION, "orders.txt": ""}.items():
            (directory / name).write_text(text)

    def log(self, name):
        return self.directory / f"{name}.log"

    def start(self, name):
        command = [sys.executable, "-m", "redpaxos", "actor", "run", f"shop:{KINDS[name]}", name]
        command += ["--config", "shop.toml", "--redis", self.url, *HTTP]
        with self.log(name).open("w") as log:
            process = subprocess.Popen(command, cwd=self.directory, stdout=subprocess.DEVNULL, stderr=log)
        self.processes[name] = self._stack.enter_context(process)
        self._stack.callback(process.kill)

    def await_ready(self, name):
        eventually(lambda: ask(self, name, "/ready")[0] == 200, SECONDS)

    def await_orders(self, count):
        path = self.directory / "orders.txt"
        eventually(lambda: len(path.read_text().split()) >= count, SECONDS)
        return list(map(int, path.read_text().split()))


class Publisher:
    """Publishes 1, 2, 3 and so on, from the moment that a proposer has subscribed. It retries unknown outcomes."""

    def __init__(self, url, stack):
        self.acknowledged_count = 0
        self._stopping = threading.Event()
        self._running = stack.enter_context(ThreadPoolExecutor(1)).submit(self._run, url)
        stack.callback(self._stopping.set)

    def await_progress(self):
        wanted = self.acknowledged_count + 5
        eventually(lambda: self.acknowledged_count >= wanted or self._running.done(), SECONDS)
        if self._running.done():
            self._running.result()

    def stop(self):
        self._stopping.set()
        self._running.result()

    def _run(self, url):
        with redis.Redis.from_url(url) as server, server.pubsub() as replies:
            replies.subscribe("redpaxos:shop:reply:test")
            assert replies.get_message(timeout=SECONDS)["type"] == "subscribe"
            while not server.pubsub_numsub(PROPOSE)[0][1] and not self._stopping.wait(0.002):
                pass
            while not self._stopping.is_set():
                number = self.acknowledged_count + 1
                proposal = {"id": str(number), "value": number, "stream": "orders", "reply": "test"}
                server.publish(PROPOSE, json.dumps(proposal))
                while self.acknowledged_count < number and (message := replies.get_message(timeout=0.5)):
                    self._note(json.loads(message["data"]))
                self._stopping.wait(0.05)

    def _note(self, answer):
        if "reason" in answer:
            assert answer["reason"].startswith("unknown:"), answer
            return
        assert answer["revision"] == answer["value"] == int(answer["id"])
        self.acknowledged_count = max(self.acknowledged_count, answer["revision"])


def hang_and_continue(shop, name, publisher):
    def warnings():
        return [line["message"] for line in logged(shop, name) if line["event"] == "actor_hung"]

    former_count = len(warnings())
    (shop.directory / f"{name}.hangs").touch()
    eventually(lambda: len(warnings()) > former_count, SECONDS)
    publisher.await_progress()
    shop.await_orders(publisher.acknowledged_count)
    eventually(lambda: metric(shop, name, "warning", kind="actor_hung") == 1, SECONDS)
    eventually(lambda: ask(shop, name, "/live")[0] == 200, SECONDS)
    if name == "l1":
        shop.await_ready(name)
    else:
        assert ask(shop, name, "/ready")[0] == 503
        eventually(lambda: "not healthy: it is hung" in run(shop, "status", "--check", "--node", name)[1], SECONDS)
    (warning,) = warnings()[former_count:]
    assert "Blocking.on_receive" in warning
    (shop.directory / f"{name}.hangs").unlink()
    eventually(lambda: metric(shop, name, "warning", kind="actor_hung") == 0, SECONDS)
    shop.await_ready(name)


@pytest.mark.timeout(600)
def test_each_acknowledged_value_is_chosen_once_while_each_actor_hangs_and_is_killed(tmp_path):
    with RedisServer() as server, ExitStack() as stack:
        shop = Shop(tmp_path, server.url, stack)
        publisher = Publisher(server.url, stack)
        for name in KINDS:
            shop.start(name)
        client = stack.enter_context(redpaxos.connect(server.url, cluster=shop.name, timeout=SECONDS))
        publisher.await_progress()
        for name in KINDS:
            shop.await_ready(name)
        eventually(lambda: sum(bool(report.get("admitted")) for report in client.status()) == 3, SECONDS)

        # The leader is first, so the other proposer leads when its turn comes.
        leader = Health(client.status()).leader
        for name in sorted(KINDS, key=lambda name: name != leader):
            hang_and_continue(shop, name, publisher)
            shop.processes[name].kill()
            assert shop.processes[name].wait() == -9
            publisher.await_progress()
            shop.start(name)
            shop.await_ready(name)
        publisher.await_progress()
        publisher.stop()

        # The last proposal may have been chosen without an acknowledgement.
        count = publisher.acknowledged_count
        expected = (list(range(1, count + 1)), list(range(1, count + 2)))
        for name in ("p1", "p2", "l1"):
            assert [entry.value for entry in client.log(node=name, needs_quorum=True)] in expected
        assert shop.await_orders(count) in expected
        assert [process.poll() for process in shop.processes.values()] == [None] * len(KINDS)
