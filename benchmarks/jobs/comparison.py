"""Give each system the same orders in interleaved rounds."""

import os
import time
from collections.abc import Iterator, Sequence
from statistics import median

from benchmarks.conditions import require_modules
from benchmarks.documents import compression_ratio, random_orders, varied_orders
from benchmarks.jobs import systems
from benchmarks.jobs.orders import LARGE_BYTES, SMALL_BYTES, USUAL_BYTES, Orders, order_of, orders_of
from benchmarks.jobs.systems import JobSystem, Order
from benchmarks.report import markdown, ratio, rounded
from benchmarks.systems.processes import Child

_SYSTEMS = (
    systems.actors_system,
    systems.nodes_system,
    systems.streams_system,
    systems.jetstream_system,
    systems.synced_jetstream_system,
    systems.dramatiq_system,
)
_BURST, _BACKLOG, _DELAY = "1 KiB", "backlog", "delay"
_DELAY_COUNT = 100
# Within this time, all processes have finished with a single order.
_PAUSE_SECONDS = 0.003
# Within this time, followers have caught up, and a worker has stored its position.
_SETTLE_SECONDS = 1.1


def compare_jobs(round_count: int, order_count: int) -> Iterator[str]:
    """Yield the manual's tables: each system's medians, the ratios, and the bursts by kind of order."""
    require_modules("nats", "dramatiq")
    kinds = {
        "70 bytes": varied_orders(SMALL_BYTES),
        _BURST: varied_orders(USUAL_BYTES),
        "4 KiB": varied_orders(LARGE_BYTES),
        "1 KiB, random": random_orders(USUAL_BYTES),
    }
    figures = systems.in_rounds(_SYSTEMS, round_count, lambda system: _measure(system, order_count, kinds))
    loads = (_BURST, _BACKLOG, _DELAY)
    rows = [[name, *(rounded(median(own[load])) for load in loads)] for name, own in figures.items()]
    yield markdown(["system", "burst, orders/s", "backlog, orders/s", "delay, ms"], rows)

    (our_name, ours), *others = figures.items()
    rows = [
        [name, *(ratio(ours[load], own[load]) for load in (_BURST, _BACKLOG)), ratio(own[_DELAY], ours[_DELAY])]
        for name, own in others
    ]
    yield markdown([f"{our_name}, ratio to", "burst", "backlog", "delay"], rows)

    samples = ([order_of(number, contents) for number in range(len(contents))] for contents in kinds.values())
    rows = [["compression with zstd", *(f"{compression_ratio(sample):.1f} to 1" for sample in samples)]]
    rows += [[f"{our_name}, orders/s", *(rounded(median(ours[kind])) for kind in kinds)]]
    rows += [[f"ratio to {name}", *(ratio(ours[kind], own[kind]) for kind in kinds)] for name, own in others]
    yield markdown(["burst", *kinds], rows)


def _measure(system: JobSystem, order_count: int, kinds: dict[str, Sequence[Order]]) -> dict[str, float]:
    """Return the figure of each load. The delay is in milliseconds, and the others are in orders a second."""
    with orders_of(system, order_count) as orders:
        orders.store(order_count)
        _settle()
        with orders.worker() as worker:
            times = [call.handled_at for call in orders.await_calls(worker)]
            figures = {_BACKLOG: order_count / (max(times) - min(times))}
            _settle()
            figures[_DELAY] = 1e3 * median(_delay(orders, worker) for _ in range(_DELAY_COUNT))
            for kind, contents in kinds.items():
                _settle()
                figures[kind] = _burst_rate(orders, worker, order_count, contents)
    return figures


def _settle() -> None:
    """Wait, so that the next load does not pay for the writes of the previous one."""
    time.sleep(_SETTLE_SECONDS)
    os.sync()


def _delay(orders: Orders, worker: Child) -> float:
    time.sleep(_PAUSE_SECONDS)
    [call] = orders.handle(1, worker)
    return call.handled_at - call.sent_at


def _burst_rate(orders: Orders, worker: Child, order_count: int, contents: Sequence[Order]) -> float:
    # A worker that polls has backed off meanwhile. This order wakes it, so that the burst measures no such pause.
    orders.handle(1, worker)
    began = time.monotonic()
    calls = orders.handle(order_count, worker, contents)
    return order_count / (max(call.handled_at for call in calls) - began)
