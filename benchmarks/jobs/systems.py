"""Start each system's servers, and publish orders to them."""

import json
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from importlib import import_module
from importlib.metadata import version
from pathlib import Path
from typing import Any, NamedTuple

import redis

import redpaxos
from benchmarks.jobs.workers import FETCH_COUNT
from benchmarks.log.jetstream import JetStreamLog
from benchmarks.systems.base import direct
from benchmarks.systems.redis_always import SYNCED, server_version
from benchmarks.systems.redpaxos_cluster import CLUSTER, RedpaxosCluster
from tests.helpers.cluster import ACTORS
from tests.helpers.servers import RedisServer

Order = dict[str, Any]

_WORKERS = "benchmarks.jobs.workers"
_DRAMATIQ_PUBLISHER_COUNT = 8


class JobSystem(NamedTuple):
    """Running servers, without a worker."""

    about: str
    url: str
    pids: list[int]
    worker: list[str]  # The arguments of `python -m`.
    publish: Callable[[list[Order]], None]
    # Whether this many orders are stored. A system whose publish() waits for that need not check.
    has_stored: Callable[[int], bool] = lambda count: True
    environment: Mapping[str, str] = {}  # The worker's additional variables.


@contextmanager
def redpaxos_system(directory: Path) -> Iterator[JobSystem]:
    """Run six actors. The worker is `consumer run --handler`."""
    worker = ["consumer", "run", "kitchen", "--handler", f"{_WORKERS}.actor:Kitchen"]
    worker += ["--prefix", "order/", "--concurrency", "1", "--attempts", "3", "--retry-parked", "60"]

    def publish(orders: list[Order]) -> None:
        pipeline = server.pipeline(transaction=False)
        for order in orders:
            proposal = {"id": f"order-{order['number']}", "stream": f"order/{order['number']}", "value": order}
            pipeline.publish(f"redpaxos:{CLUSTER}:propose", json.dumps(proposal))
        pipeline.execute()

    with closing(RedpaxosCluster(directory / "actors", route=direct, client_count=0, layout=ACTORS)) as cluster:
        cluster.open()
        with redis.Redis.from_url(cluster.url) as server, redpaxos.connect(cluster.url, cluster=CLUSTER) as client:
            first_revision = client.end_revision()
            yield JobSystem(
                ", ".join(cluster.about().values()),
                cluster.url,
                [pid for pids in cluster.processes().values() for pid in pids],
                ["redpaxos", *worker, "--cluster", CLUSTER, "--redis", cluster.url],
                publish,
                lambda count: client.end_revision() == first_revision + count,
            )


@contextmanager
def streams_system(directory: Path) -> Iterator[JobSystem]:
    """Run one Redis with a consumer group."""

    def publish(orders: list[Order]) -> None:
        pipeline = client.pipeline(transaction=False)
        for order in orders:
            pipeline.xadd("orders", {"order": json.dumps(order)})
        pipeline.execute()

    with RedisServer(*SYNCED, "--dir", str(directory)) as server, redis.Redis.from_url(server.url) as client:
        client.xgroup_create("orders", "kitchen", mkstream=True)
        about = f"{server_version(server)}, one server, appendfsync always"
        yield JobSystem(about, server.url, [server.pid], [f"{_WORKERS}.streams"], publish)


@contextmanager
def dramatiq_system(directory: Path, *, has_defaults: bool) -> Iterator[JobSystem]:
    """Run one Redis as Dramatiq's broker. The worker has Dramatiq's defaults, or makes one call at a time.

    By default, a worker prefetches two messages for each thread, and sleeps whenever it holds that many. A single
    thread would then be idle most of the time, so it gets a larger prefetch.
    """
    dramatiq = import_module("dramatiq")

    def publish(orders: list[Order]) -> None:
        messages = [dramatiq.Message("default", "cook", (order,), {}, {}) for order in orders]
        # Dramatiq's client has no pipeline, and waits for a sync of each message. Several threads share those syncs.
        each_of = map if len(messages) == 1 else pool.map
        list(each_of(broker.enqueue, messages))

    worker = ["dramatiq", f"{_WORKERS}.tasks:set_up"]
    environment = {}
    settings = "default processes, threads and prefetch"
    if not has_defaults:
        worker += ["--processes", "1", "--threads", "1"]
        environment["dramatiq_queue_prefetch"] = str(FETCH_COUNT)
        settings = f"one thread, a prefetch of {FETCH_COUNT}"
    with (
        RedisServer(*SYNCED, "--dir", str(directory)) as server,
        redis.Redis.from_url(server.url) as client,
        ThreadPoolExecutor(_DRAMATIQ_PUBLISHER_COUNT) as pool,
    ):
        broker = import_module("dramatiq.brokers.redis").RedisBroker(client=client)
        about = f"{version('dramatiq')}, {settings}, one server, appendfsync always"
        yield JobSystem(about, server.url, [server.pid], worker, publish, environment=environment)


@contextmanager
def jetstream_system(directory: Path, program: str) -> Iterator[JobSystem]:
    """Run three NATS servers with a durable consumer."""

    def publish(orders: list[Order]) -> None:
        messages = [b"PONG\r\n"]  # Nothing reads the server's PING.
        for order in orders:
            headers = b"NATS/1.0\r\nNats-Msg-Id: order-%d\r\n\r\n" % order["number"]
            content = headers + json.dumps(order).encode()
            messages.append(b"HPUB log %d %d\r\n%b\r\n" % (len(headers), len(content), content))
        connection.sendall(b"".join(messages))

    with closing(JetStreamLog(directory / "servers", program)) as log:
        log.open()
        log.add_consumer("kitchen")
        earlier_count = log.entry_count()
        with log.connect() as connection:
            yield JobSystem(
                ", ".join(log.about().values()),
                log.url,
                log.pids,
                [f"{_WORKERS}.jetstream"],
                publish,
                lambda count: log.entry_count() == earlier_count + count,
            )
