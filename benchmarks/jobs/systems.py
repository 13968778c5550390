"""Start each system's servers, and publish orders to them."""

from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, closing, contextmanager
from functools import partial
from importlib import import_module
from importlib.metadata import version
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

import redis
from msgspec.json import encode

import redpaxos
from benchmarks.conditions import note
from benchmarks.report import short_version
from benchmarks.systems.base import direct
from benchmarks.systems.jetstream import JetStreamCluster
from benchmarks.systems.redpaxos_cluster import CLUSTER, RedpaxosCluster, server_version
from tests.helpers.cluster import ACTORS, NODES
from tests.helpers.servers import RedisServer

Order = dict[str, Any]

_WORKERS = "benchmarks.jobs.workers"
_CUSTOMER_COUNT = 1000
_DRAMATIQ_PUBLISHER_COUNT = 8
_SYNCED = ("--appendonly", "yes", "--appendfsync", "always")


class JobSystem(NamedTuple):
    """Running servers, without a worker."""

    name: str  # A peer's name includes its version.
    about: str
    url: str
    pids: list[int]
    worker: list[str]  # The arguments of `python -m`.
    publish: Callable[[list[Order]], None]
    # Whether exactly this many orders are stored. A system whose publish() waits for that need not check.
    has_stored: Callable[[int], bool] = lambda count: True


OpenSystem = Callable[[Path], AbstractContextManager[JobSystem]]


def id_of(order: Order) -> str:
    """Return the id by which a repeated order is detected."""
    return f"order-{order['number']}"


def stream_of(order: Order) -> str:
    """Return the stream of the order's customer."""
    return f"customer/{order['number'] % _CUSTOMER_COUNT}"


def subject_of(order: Order) -> str:
    """Return JetStream's subject for the order's customer."""
    return f"customer.{order['number'] % _CUSTOMER_COUNT}"


def proposal_of(order: Order) -> dict[str, Any]:
    """Return the order as a proposal."""
    return {"id": id_of(order), "stream": stream_of(order), "value": order}


@contextmanager
def running(open_system: OpenSystem) -> Iterator[JobSystem]:
    """Run a system from scratch, and delete its data afterwards."""
    with TemporaryDirectory(prefix="redpaxos-bench-") as directory, open_system(Path(directory).resolve()) as system:
        note(system.name, system.about)
        yield system


@contextmanager
def _synced_redis(directory: Path) -> Iterator[RedisServer]:
    with RedisServer(*_SYNCED, "--dir", str(directory)) as server:
        yield server
        server.stop()  # After a kill, the child that rewrites its file would keep writing to the directory.


@contextmanager
def _redpaxos_system(directory: Path, name: str, layout: str) -> Iterator[JobSystem]:
    worker = ["redpaxos", "consumer", "run", "kitchen", "--handler", f"{_WORKERS}.actor:Kitchen"]

    def publish(orders: list[Order]) -> None:
        pipeline = server.pipeline(transaction=False)
        for order in orders:
            pipeline.publish(f"redpaxos:{CLUSTER}:propose", encode(proposal_of(order)))
        pipeline.execute()

    with closing(RedpaxosCluster(directory / "cluster", route=direct, client_count=0, layout=layout)) as cluster:
        cluster.open()
        with redis.Redis.from_url(cluster.url) as server, redpaxos.connect(cluster.url, cluster=CLUSTER) as client:
            first_revision = client.end_revision()  # The cluster was probed with an entry.
            yield JobSystem(
                name,
                ", ".join(cluster.about().values()),
                cluster.url,
                [pid for pids in cluster.processes().values() for pid in pids],
                [*worker, "--from", str(first_revision), "--cluster", CLUSTER, "--redis", cluster.url],
                publish,
                lambda count: client.end_revision() == first_revision + count,
            )


@contextmanager
def streams_system(directory: Path) -> Iterator[JobSystem]:
    """Run one Redis with a consumer group."""

    def publish(orders: list[Order]) -> None:
        # A transaction takes one sync. A plain pipeline takes one for each 16 KiB that Redis reads.
        pipeline = client.pipeline(transaction=len(orders) > 1)
        for order in orders:
            pipeline.xadd("orders", {"order": encode(order)})
        pipeline.execute()

    with _synced_redis(directory) as server, redis.Redis.from_url(server.url) as client:
        client.xgroup_create("orders", "kitchen", mkstream=True)
        product, number = server_version(server).split()
        name = f"{product} Streams {short_version(number)}"
        yield JobSystem(
            name, f"{number}, appendfsync always", server.url, [server.pid], [f"{_WORKERS}.streams"], publish
        )


@contextmanager
def dramatiq_system(directory: Path) -> Iterator[JobSystem]:
    """Run one Redis as Dramatiq's broker."""
    dramatiq = import_module("dramatiq")

    def publish(orders: list[Order]) -> None:
        messages = [dramatiq.Message("default", "cook", (order,), {}, {}) for order in orders]
        # Dramatiq's client has no pipeline, and waits for a sync of each message. Several threads share those syncs.
        each_of = map if len(messages) == 1 else pool.map
        list(each_of(broker.enqueue, messages))

    with (
        _synced_redis(directory) as server,
        redis.Redis.from_url(server.url) as client,
        ThreadPoolExecutor(_DRAMATIQ_PUBLISHER_COUNT) as pool,
    ):
        broker = import_module("dramatiq.brokers.redis").RedisBroker(client=client)
        name = f"Dramatiq {short_version(version('dramatiq'))}"
        about = f"{version('dramatiq')}, {server_version(server)}, appendfsync always"
        yield JobSystem(name, about, server.url, [server.pid], ["dramatiq", f"{_WORKERS}.tasks:set_up"], publish)


@contextmanager
def _jetstream_system(directory: Path, *, is_synced: bool) -> Iterator[JobSystem]:
    def publish(orders: list[Order]) -> None:
        messages = [b"PONG\r\n"]  # Nothing reads the server's PING.
        for order in orders:
            headers = f"NATS/1.0\r\nNats-Msg-Id: {id_of(order)}\r\n\r\n".encode()
            content = headers + encode(order)
            subject = subject_of(order).encode()
            messages.append(b"HPUB %b %d %d\r\n%b\r\n" % (subject, len(headers), len(content), content))
        connection.sendall(b"".join(messages))

    with closing(JetStreamCluster(directory / "servers", is_synced=is_synced)) as cluster:
        cluster.open()
        cluster.add_consumer("kitchen")
        earlier_count = cluster.entry_count()
        with cluster.connect() as connection:
            yield JobSystem(
                f"JetStream {short_version(cluster.version)}{', synced' if is_synced else ''}",
                f"nats-server {cluster.version}, nats-py {version('nats-py')}",
                cluster.url,
                cluster.pids,
                [f"{_WORKERS}.jetstream"],
                publish,
                lambda count: cluster.entry_count() == earlier_count + count,
            )


actors_system = partial(_redpaxos_system, name="six actors", layout=ACTORS)
nodes_system = partial(_redpaxos_system, name="three nodes", layout=NODES)
jetstream_system = partial(_jetstream_system, is_synced=False)
synced_jetstream_system = partial(_jetstream_system, is_synced=True)


def in_rounds(
    systems: Sequence[OpenSystem], round_count: int, measure: Callable[[JobSystem], dict[str, float]]
) -> dict[str, dict[str, list[float]]]:
    """Run one system at a time, in alternating order. Return each round's figure by system and load."""
    figures: dict[str, dict[str, list[float]]] = {}
    for number in range(round_count):
        for open_system in reversed(systems) if number % 2 else systems:
            with running(open_system) as system:
                for load, figure in measure(system).items():
                    figures.setdefault(system.name, {}).setdefault(load, []).append(figure)
    return figures
