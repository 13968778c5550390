"""Publish orders through each system's Python client, and wait for every confirmation. No worker runs.

Both clients encode with msgspec. JetStream's client has only an asyncio interface, so its threads share an event loop.
"""

import asyncio
import itertools
import os
import time
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from importlib import import_module
from statistics import median
from typing import Any

from msgspec.json import encode

import redpaxos
import redpaxos.asyncio
from benchmarks.conditions import require_modules
from benchmarks.documents import note_compression, varied_orders
from benchmarks.jobs import systems
from benchmarks.jobs.orders import USUAL_BYTES, order_of
from benchmarks.jobs.systems import JobSystem, Order, id_of, proposal_of, stream_of, subject_of
from benchmarks.report import markdown, ratio, rounded
from benchmarks.systems.processes import retry
from benchmarks.systems.redpaxos_cluster import CLUSTER

_SYSTEMS = (systems.actors_system, systems.nodes_system, systems.jetstream_system, systems.synced_jetstream_system)
_THREAD_COUNT = 16
_TASK_COUNT = 100
_PAGE_COUNT = 1000
_LOOP = "`propose()` in a loop"
_THREADS = f"`propose()` in {_THREAD_COUNT} threads"
_TASKS = f"`propose()` in {_TASK_COUNT} asyncio tasks"
_PAGES = f"`propose_each()` of {_PAGE_COUNT:,}"
_PRODUCER = "a producer"
_LOADS = (_LOOP, _THREADS, _TASKS, _PAGES, _PRODUCER)
_TIMEOUT_SECONDS = 60.0
# A system keeps working for a moment after its load.
_PAUSE_SECONDS = 0.3


class _Supply:
    """New orders, for as long as a load lasts. Several threads may iterate at once."""

    def __init__(self, system: JobSystem, seconds: float) -> None:
        self._system = system
        self._seconds = seconds
        self._numbers = itertools.count()
        self._contents = varied_orders(USUAL_BYTES)
        self._end = 0.0
        self._taken: list[int] = []

    def __iter__(self) -> Iterator[Order]:
        while time.monotonic() < self._end:
            yield self._take()

    def pages(self) -> Iterator[list[Order]]:
        """Yield whole pages, as an outbox with a backlog does."""
        while time.monotonic() < self._end:
            yield [self._take() for _ in range(_PAGE_COUNT)]

    def rate(self, load: Callable[[], object]) -> float:
        """Run a load, check that each of its orders is stored once, and return the orders a second."""
        time.sleep(_PAUSE_SECONDS)
        os.sync()
        earlier_count = len(self._taken)
        began = time.monotonic()
        self._end = began + self._seconds
        load()
        seconds = time.monotonic() - began
        retry(lambda: self._system.has_stored(len(self._taken)), "each confirmed order is stored once")
        return (len(self._taken) - earlier_count) / seconds

    def _take(self) -> Order:
        number = next(self._numbers)
        self._taken.append(number)
        return order_of(number, self._contents)


def compare_publishers(round_count: int, seconds: float) -> Iterator[str]:
    """Yield the manual's tables of rates and ratios."""
    require_modules("nats")
    note_compression("1 KiB", varied_orders(USUAL_BYTES))

    def measure(system: JobSystem) -> dict[str, float]:
        rates = _jetstream_rates if system.url.startswith("nats:") else _redpaxos_rates
        with asyncio.Runner() as runner:
            return rates(system.url, _Supply(system, seconds), runner)

    figures = systems.in_rounds(_SYSTEMS, round_count, measure)
    rows = [[load, *(rounded(median(own[load])) for own in figures.values())] for load in _LOADS]
    yield markdown(["orders/s", *figures], rows)
    (our_name, ours), *others = figures.items()
    rows = [[load, *(ratio(ours[load], own[load]) for _, own in others)] for load in _LOADS]
    yield markdown([f"{our_name}, ratio to", *(name for name, _ in others)], rows)


def _in_threads(supply: _Supply, publish: Callable[[Order], object], thread_count: int) -> None:
    def work(thread: int) -> None:
        for order in supply:
            publish(order)

    with ThreadPoolExecutor(thread_count) as pool:
        list(pool.map(work, range(thread_count)))


async def _in_tasks(supply: _Supply, publish: Callable[[Order], Awaitable[object]], task_count: int) -> None:
    async def work() -> None:
        for order in supply:
            await publish(order)

    await asyncio.gather(*(work() for _ in range(task_count)))


def _redpaxos_rates(url: str, supply: _Supply, runner: asyncio.Runner) -> dict[str, float]:
    def propose(client: Any, order: Order) -> Any:
        return client.propose(order, id=id_of(order), stream=stream_of(order))

    def propose_pages() -> None:
        for page in supply.pages():
            cluster.propose_each(map(proposal_of, page))

    def produce() -> None:
        with cluster.producer(stream="customer/0") as producer:
            for order in supply:
                producer.send(order)

    async def connect() -> redpaxos.asyncio.Client:
        client = await redpaxos.asyncio.connect(url, cluster=CLUSTER, timeout=_TIMEOUT_SECONDS)
        await client.end_revision()
        return client

    with redpaxos.connect(url, cluster=CLUSTER, timeout=_TIMEOUT_SECONDS) as cluster:
        cluster.end_revision()
        async_cluster = runner.run(connect())
        try:
            return {
                _LOOP: supply.rate(lambda: _in_threads(supply, partial(propose, cluster), 1)),
                _THREADS: supply.rate(lambda: _in_threads(supply, partial(propose, cluster), _THREAD_COUNT)),
                _TASKS: supply.rate(
                    lambda: runner.run(_in_tasks(supply, partial(propose, async_cluster), _TASK_COUNT))
                ),
                _PAGES: supply.rate(propose_pages),
                _PRODUCER: supply.rate(produce),
            }
        finally:
            runner.run(async_cluster.close())


def _jetstream_rates(url: str, supply: _Supply, runner: asyncio.Runner) -> dict[str, float]:
    def send(method: Callable[..., Any], order: Order, subject: str = "") -> Any:
        return method(subject or subject_of(order), encode(order), headers={"Nats-Msg-Id": id_of(order)})

    def publish(order: Order) -> Any:
        return send(jetstream.publish, order)

    def publish_from_thread(order: Order) -> None:
        asyncio.run_coroutine_threadsafe(publish(order), runner.get_loop()).result()

    async def publish_pages() -> None:
        for page in supply.pages():
            await asyncio.gather(*[await send(jetstream.publish_async, order) for order in page])

    async def produce() -> None:
        await asyncio.gather(*[await send(jetstream.publish_async, order, "customer.0") for order in supply])

    connection = runner.run(import_module("nats").connect(url))
    jetstream = connection.jetstream(timeout=_TIMEOUT_SECONDS)
    threads = partial(_in_threads, supply, publish_from_thread, _THREAD_COUNT)
    try:
        return {
            _LOOP: supply.rate(lambda: runner.run(_in_tasks(supply, publish, 1))),
            _THREADS: supply.rate(lambda: runner.run(asyncio.to_thread(threads))),
            _TASKS: supply.rate(lambda: runner.run(_in_tasks(supply, publish, _TASK_COUNT))),
            _PAGES: supply.rate(lambda: runner.run(publish_pages())),
            _PRODUCER: supply.rate(lambda: runner.run(produce())),
        }
    finally:
        runner.run(connection.close())
