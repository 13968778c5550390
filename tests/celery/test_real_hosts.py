"""Real workers on real nodes, killed and frozen. `make test` has one round of each fault, `make prove` many."""

import json
import os
import sys
import time
from contextlib import suppress
from pathlib import Path
from signal import SIGCONT, SIGKILL, SIGSTOP

import pytest
from celery import Celery

from redpaxos.cli.demo.redis_server import start_child
from tests.helpers.cluster import Cluster
from tests.helpers.servers import RedisServer

pytestmark = [pytest.mark.server, pytest.mark.processes]

TIMEOUT_SECONDS = 120
CELERY = ("-m", "celery", "-A", "tests.helpers.shop.tasks")
WORKER = (*CELERY, "worker", "--without-mingle", "--without-gossip", "--without-heartbeat", "--concurrency")


def rounds(quick, long):
    counts = [pytest.param(quick, marks=pytest.mark.slow), pytest.param(long, marks=pytest.mark.prove)]
    return pytest.mark.parametrize("round_count", counts)


class Hosts:
    """The processes of one test, and their broker."""

    def __init__(self, cluster, broker, directory):
        self.broker = broker
        self.environment = {
            **os.environ,
            "PYTHONPATH": str(Path(__file__).parents[2]),
            "DJANGO_SETTINGS_MODULE": "tests.helpers.shop.settings",
            "REDPAXOS_CLUSTER": cluster.name,
            "REDPAXOS_REDIS": cluster.server.url,
            "SHOP_BROKER": broker.url,
            "SHOP_DATABASE": str(directory / "shop.sqlite3"),
        }
        self.processes = []

    def start(self, *arguments):
        self.processes.append(
            start_child([sys.executable, *arguments], sys.stderr.fileno(), environment=self.environment)
        )
        return self.processes[-1]

    def end(self):
        for process in self.processes:
            send(SIGKILL, -process.pid)
            process.wait()

    def receive(self, list_name):
        """Return the next message that a process has reported."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while (message := self.broker.cli("BLPOP", list_name, 1)) is None:
            assert time.monotonic() < deadline, f"nothing came in {list_name}"
        return json.loads(message[1])

    def deliver(self, task, key, count):
        """Put the same message into the queue several times."""
        with Celery(broker=self.broker.url, set_as_current=False) as app:
            for _ in range(count):
                app.send_task(task, [key], task_id=key)

    def finish(self, key, pid):
        self.broker.cli("RPUSH", f"finish/{key}/{pid}", 1)


def send(signal, *pids):
    """Send a signal to processes, or to the group of a negative id."""
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, signal)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with RedisServer() as server, Cluster(server, tmp_path_factory.mktemp("cluster")) as nodes:
        nodes.start()
        yield nodes


@pytest.fixture
def client(cluster):
    with cluster.client() as client:
        cluster.settle(client)
        client.kv.delete_prefix("")
        yield client


@pytest.fixture
def hosts(cluster, client, tmp_path):
    with RedisServer() as broker:
        running = Hosts(cluster, broker, tmp_path)
        yield running
        running.end()


@pytest.mark.slow
def test_forked_workers_connect_themselves_and_share_one_run(hosts):
    assert hosts.start("-m", "tests.helpers.shop.forks").wait(TIMEOUT_SECONDS) == 0
    results = [hosts.receive("results") for _ in range(4)]
    assert results == [results[0]] * 4


@pytest.mark.prove
def test_a_result_is_stored_though_all_nodes_were_killed_during_the_work(hosts, cluster):
    hosts.start(*WORKER, "1")
    hosts.deliver("raise", "job", 2)
    worker = hosts.receive("started/job")
    cluster.kill(*cluster.members)
    hosts.finish("job", worker)
    assert hosts.broker.cli("BLPOP", "ended/job", 3) is None
    cluster.start()
    assert hosts.receive("ended/job") == hosts.receive("ended/job") == worker


@rounds(1, 10)
def test_tasks_that_are_delivered_twice_run_once_though_workers_are_killed_and_frozen(
    hosts, cluster, client, round_count
):
    """Runs four tasks concurrently: each kind of task with each fault."""
    hosts.start(*WORKER, "8")
    for number in range(round_count):
        jobs = {
            f"{number}-{task}-{fault.name}": (task, fault)
            for task in ("repeat", "raise")
            for fault in (SIGKILL, SIGSTOP)
        }
        for key, (task, _) in jobs.items():
            hosts.deliver(task, key, 2)
        first = {key: hosts.receive(f"started/{key}") for key in jobs}
        assert not any(hosts.broker.cli("LLEN", f"started/{key}") for key in jobs), "one at a time"
        for key, (_, fault) in jobs.items():
            os.kill(first[key], fault)
        if number % 3 == 1:
            cluster.kill_leader(client)
        for key, (task, fault) in jobs.items():
            if task == "repeat":
                second = hosts.receive(f"started/{key}")
                hosts.finish(key, second)
                expected = [second, second]
            else:
                # The frozen worker was not replaced, so its late result counts.
                expected = ["WorkerDiedError", "WorkerDiedError" if fault == SIGKILL else first[key]]
            ended = [hosts.receive(f"ended/{key}")]
            hosts.finish(key, first[key])
            send(SIGCONT, first[key])
            assert [*ended, hosts.receive(f"ended/{key}")] == expected
            assert hosts.broker.cli("LLEN", f"started/{key}") == 0


@pytest.mark.prove
@pytest.mark.parametrize("task", ["repeat", "raise"])
def test_a_task_is_redelivered_when_its_whole_host_dies(hosts, task):
    hosts.environment["SHOP_VISIBILITY_SECONDS"] = "1"
    host = hosts.start(*WORKER, "1")
    hosts.deliver(task, "job", 1)
    hosts.receive("started/job")
    send(SIGKILL, -host.pid)
    hosts.start(*WORKER, "1")
    expected = "WorkerDiedError"
    if task == "repeat":
        hosts.finish("job", expected := hosts.receive("started/job"))
    assert hosts.receive("ended/job") == expected
