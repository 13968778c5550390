"""Workers of the previous release share a consumer with those of this one, during a rolling deploy."""

import time
from contextlib import closing

import pytest

import redpaxos
from tests.consumers.checker import Call, check
from tests.consumers.workers import Workers
from tests.helpers.cluster import DEADLINE_SECONDS, Cluster, eventually
from tests.helpers.releases import OldClientError

pytestmark = [
    pytest.mark.compatibility,
    pytest.mark.slow,
    pytest.mark.server,
    pytest.mark.processes,
    pytest.mark.needs("previous release"),
]

OLD_WORKERS = """
import time
from concurrent.futures import ThreadPoolExecutor

def handle(entry):
    began = time.monotonic()
    time.sleep(1.5 if entry.revision % 50 == 0 else 0.01)
    calls.append((began, time.monotonic(), entry.stream, entry.version))

calls, pool, consumers = [], ThreadPoolExecutor(), [client.consumer("billing", ttl=120) for _ in range(2)]
runs = [pool.submit(each.run, handle, concurrency=2, unordered=unordered) for each in consumers]
"""


def handle(entry):
    time.sleep(1.5 if entry.revision % 50 == 0 else 0.01)


@pytest.fixture
def cluster(redis_server, tmp_path):
    with Cluster(redis_server, tmp_path, ["n1"], tmp_path.name.replace("_", "-")) as cluster:
        cluster.start()
        yield cluster


@pytest.fixture
def workers(cluster, redis_server):
    with redpaxos.connect(redis_server.unix_url, cluster=cluster.name) as client, closing(Workers(client)) as workers:
        yield workers


@pytest.mark.parametrize("unordered", [False, True])
def test_a_rolling_deploy_beside_long_calls_loses_repeats_and_reorders_nothing(
    cluster, workers, previous_release, unordered
):
    def load():
        for _ in range(3):
            workers.append(40)
        eventually(
            lambda: len(workers.calls) + old("len(calls)") > workers.last_versions.total() - 40, DEADLINE_SECONDS
        )

    with previous_release.client(cluster) as old:
        old(OLD_WORKERS, unordered=unordered)
        load()
        for number in range(2):
            workers.start(handle, unordered=unordered)
            load()
            old(f"consumers[{number}].stop()")
            load()
        old("[each.result(60) for each in runs]")
        old_calls = [Call(began, ended, -1, *place) for began, ended, *place in old("calls")]
    workers.until(lambda status: not status.lag and not status.parked)
    calls = [*old_calls, *workers.calls]
    assert min(len(old_calls), len(workers.calls)) > 40
    assert len({(call.stream, call.version) for call in calls}) == len(calls) == workers.last_versions.total()
    if not unordered:
        check(workers.last_versions, calls, workers.positions)


def test_an_old_worker_cannot_join_a_serial_consumer_and_an_old_seek_keeps_it_serial(
    cluster, workers, previous_release
):
    workers.append(3)
    workers.drain(serial=True)
    with previous_release.client(cluster) as old:
        old("client.consumer('billing').seek('start')")
        with pytest.raises(OldClientError, match="THIS CONSUMER IS SERIAL"):
            old("client.consumer('billing').run(print, follow=False)")
    assert (workers.status().serial, workers.status().next_revision) == (True, 1)


def test_an_old_worker_continues_a_serial_consumer_that_is_converted_back(cluster, workers, previous_release):
    workers.append(3)
    workers.drain(serial=True)
    with previous_release.client(cluster) as old, cluster.client() as client:
        client.consumer("billing").convert("ordered")
        revision = client.propose("tea").revision
        old("seen = []; client.consumer('billing').run(lambda entry: seen.append(entry.revision), follow=False)")
        assert old("seen") == [revision]
