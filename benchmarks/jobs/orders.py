"""Publish numbered orders, and check that a worker handles each of them once."""

import mmap
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from benchmarks.documents import varied_orders
from benchmarks.jobs.systems import JobSystem, Order
from benchmarks.jobs.workers import CALLS_VARIABLE, SLOT, URL_VARIABLE, map_slots, offset_of
from benchmarks.systems.processes import IN_CHECKOUT, Child, ProcessError, retry

# The sizes of the contents of orders of 70 bytes, 1 KiB and 4 KiB. An order's number and time take the other 45 bytes.
SMALL_BYTES = 70 - 45
USUAL_BYTES = 1024 - 45
LARGE_BYTES = 4096 - 45

_PIPELINE_COUNT = 1000
# Publishers to redpaxos and JetStream await no answer, and both systems drop what overflows their buffers.
_WINDOW_COUNT = 5000
_POLL_SECONDS = 0.002
_TIMEOUT_SECONDS = 30.0


class Call(NamedTuple):
    """The content of an order's slot. Its times are those of the machine's monotonic clock."""

    number: int
    sent_at: float
    handled_at: float
    call_count: int


class Orders:
    """The orders of one system. At most `capacity` of them may be published before their calls are returned."""

    def __init__(self, system: JobSystem, directory: Path, capacity: int) -> None:
        self._system = system
        self._directory = directory
        self._file = directory / "calls"
        self._file.write_bytes(bytes(capacity * SLOT.size))
        self._slots = map_slots(self._file)
        self._usual = varied_orders(USUAL_BYTES)
        self._sent_count = 0
        self.handled_count = 0

    def close(self) -> None:
        """Unmap the file of calls."""
        self._slots.close()

    @contextmanager
    def worker(self) -> Iterator[Child]:
        """Run the system's worker."""
        command = [*IN_CHECKOUT, f"{URL_VARIABLE}={self._system.url}", f"{CALLS_VARIABLE}={self._file}"]
        command += [sys.executable, "-m", *self._system.worker]
        with closing(Child(command, self._directory / "worker.log")) as worker:
            yield worker

    def store(self, count: int) -> None:
        """Publish the next orders while no worker runs, and wait until they are stored."""
        for first in range(0, count, _PIPELINE_COUNT):
            self._publish(min(_PIPELINE_COUNT, count - first), self._usual)
            retry(lambda: self._system.has_stored(self._sent_count), "all published orders are stored")

    def handle(self, count: int, worker: Child, contents: Sequence[Order] = ()) -> list[Call]:
        """Publish the next orders as fast as the window allows, and return their calls."""
        for first in range(0, count, _PIPELINE_COUNT):
            if first >= _WINDOW_COUNT:
                self._await_call(self._sent_count - _WINDOW_COUNT, worker)
            self._publish(min(_PIPELINE_COUNT, count - first), contents or self._usual)
        return self.await_calls(worker)

    def await_calls(self, worker: Child) -> list[Call]:
        """Wait until all published orders are handled, and return the calls that have not been returned yet."""
        numbers = range(self.handled_count, self._sent_count)
        # The last order comes first, so that this process is nearly idle while the worker is busy.
        for number in reversed(numbers):
            self._await_call(number, worker)
        self.handled_count = self._sent_count
        return take_calls(numbers, self._slots)

    def _publish(self, count: int, contents: Sequence[Order]) -> None:
        numbers = range(self._sent_count, self._sent_count + count)
        self._system.publish([order_of(number, contents) for number in numbers])
        self._sent_count += count

    def _await_call(self, number: int, worker: Child) -> None:
        deadline = time.monotonic() + _TIMEOUT_SECONDS
        while not _call_of(number, self._slots).call_count:
            worker.check()
            if time.monotonic() > deadline:
                raise worker.fail(f"it has not handled order {number}")
            time.sleep(_POLL_SECONDS)


def order_of(number: int, contents: Sequence[Order]) -> Order:
    """Return the order with this number, as sent now."""
    return contents[number % len(contents)] | {"number": number, "sent_at": time.monotonic()}


@contextmanager
def orders_of(system: JobSystem, capacity: int) -> Iterator[Orders]:
    """Return the orders of a running system, with their files in a temporary directory."""
    with TemporaryDirectory() as directory, closing(Orders(system, Path(directory).resolve(), capacity)) as orders:
        yield orders


def take_calls(numbers: range, slots: mmap.mmap) -> list[Call]:
    """Return the calls of these orders, and clear their slots.

    Raises ProcessError unless each of these orders has exactly one call, and no other order has any.
    """
    calls = [_call_of(number, slots) for number in numbers]
    for number in numbers:
        SLOT.pack_into(slots, offset_of(number, slots), 0, 0, 0, 0)
    has_other_calls = slots[:] != bytes(len(slots))
    if has_other_calls or [(each.number, each.call_count) for each in calls] != [(number, 1) for number in numbers]:
        raise ProcessError(f"a worker has lost or repeated one of the orders up to {numbers[-1]}")
    return calls


def _call_of(number: int, slots: mmap.mmap) -> Call:
    return Call(*SLOT.unpack_from(slots, offset_of(number, slots)))
