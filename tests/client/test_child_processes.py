"""A child of multiprocessing that has connected before its start still flushes its producers and releases its locks."""

import os
import subprocess
import sys

import pytest

from tests.helpers.cluster import DEADLINE_SECONDS, Cluster
from tests.helpers.servers import RedisServer

pytestmark = [pytest.mark.slow, pytest.mark.server, pytest.mark.processes]

TASKS = """
import os
import redpaxos

def connect():
    global cluster
    cluster = redpaxos.connect()

connect()
os.register_at_fork(after_in_child=connect)

def export(name):
    global lock, producer
    lock = cluster.lock(name, ttl=600)
    lock.acquire()
    producer = cluster.producer(stream=name)
    for number in range(1000):
        producer.send(number)
"""
MAIN = """
import multiprocessing, sys
from redpaxos import Client

if __name__ == "__main__":
    import tasks

    child = multiprocessing.get_context(sys.argv[1]).Process(target=tasks.export, args=(sys.argv[1],))
    child.start()
    child.join()
    raise SystemExit(child.exitcode)
"""


@pytest.mark.parametrize("method", ["forkserver", "fork", "spawn"])
def test_the_end_of_a_child_waits_for_its_values_and_releases_its_lock(tmp_path, method):
    (tmp_path / "tasks.py").write_text(TASKS)
    (tmp_path / "main.py").write_text(MAIN)
    with RedisServer() as server, Cluster(server, tmp_path, ["n1"]) as cluster, cluster.client() as client:
        cluster.start()
        environment = os.environ | {"REDPAXOS_REDIS": cluster.url, "REDPAXOS_CLUSTER": cluster.name}
        command = [sys.executable, "main.py", method]
        subprocess.run(command, cwd=tmp_path, env=environment, check=True, timeout=DEADLINE_SECONDS)
        assert len(list(client.stream(method).read())) == 1000
        assert client.lock(method).acquire(wait=0)
