"""A scheduler in a separate process that forks."""

import os
import subprocess
import sys

import pytest

from tests.helpers.cluster import Cluster
from tests.helpers.fleet import TIMEOUT_SECONDS
from tests.helpers.servers import RedisServer

pytestmark = [pytest.mark.server, pytest.mark.processes]

FORKS = """
import os, signal, threading
from datetime import UTC, datetime
from apscheduler.schedulers.background import BackgroundScheduler
from redpaxos.apscheduler import JobStore, host

host._FORK_WAIT_SECONDS = 0.01
store = JobStore(name="forks")
scheduler = BackgroundScheduler(jobstores={"default": store}, timezone=UTC)
scheduler.start(paused=True)
scheduler.add_job("os:getpid", id="the parent's")
reserved = store.get_due_jobs(datetime.now(UTC))
next(reserved)
is_inside = threading.Event()

def stay_inside():
    with scheduler._jobstores_lock, scheduler._listeners_lock:
        is_inside.set()
        threading.Event().wait()

threading.Thread(target=stay_inside, daemon=True).start()
is_inside.wait()
if os.fork() == 0:
    signal.alarm(100)
    scheduler.add_job("os:getpid", id="the child's")
    scheduler.add_job("os:getpid", id="removed").remove()
    scheduler.shutdown()
    print([job.id for job in store.get_all_jobs()], flush=True)
else:
    os.wait()
os._exit(0)
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with RedisServer() as server, Cluster(server, tmp_path_factory.mktemp("nodes"), ["n1"]) as cluster:
        cluster.start()
        with cluster.client() as client:
            cluster.settle(client)
        yield cluster


@pytest.mark.slow
def test_a_forked_child_uses_the_scheduler_and_leaves_the_reservations_of_its_parent_alone(cluster):
    environment = {**os.environ, "REDPAXOS_CLUSTER": cluster.name, "REDPAXOS_REDIS": cluster.server.url}
    said = subprocess.check_output([sys.executable, "-c", FORKS], env=environment, text=True, timeout=TIMEOUT_SECONDS)
    assert said == """["the child's"]\n"""
