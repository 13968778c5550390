"""Load generators for redpaxos: over raw sockets, over any transport, and through the public client."""

import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

from msgspec import Raw

from benchmarks.documents import varied_texts
from benchmarks.load.base import Window
from benchmarks.load.closed_loop import ClosedLoop, Participant
from benchmarks.load.cpu import CpuClock, watch
from benchmarks.load.session_loop import SessionLoop
from benchmarks.load.wire import Wire
from benchmarks.measuring import Job, Sample, histogram
from redpaxos.client import Client
from redpaxos.transport.base import Transport
from redpaxos.transport.open import open_transport

_DRAIN_SECONDS = 3.0
_POLL_SECONDS = 0.1


class SocketLoad:
    """A single-threaded load generator with two sockets."""

    def __init__(self, url: str, cluster: str) -> None:
        self._url = url
        self._cluster = cluster
        self._participant = Participant(cluster)
        self._wire = Wire(url.split(maxsplit=1)[0], self._participant.incoming)
        self._client: Client | None = None

    def run(self, job: Job) -> Sample:
        """Run a job, sending one new command for each response."""
        if job.style == "client":
            return run_threads(self._shared_client(), job)
        values = varied_texts(job.value_bytes)
        window = Window(job, time.perf_counter())
        loop = make_loop(self._participant, job, window, values)
        cpu = CpuClock(window)
        self._wire.send(loop.refill(time.perf_counter()))
        while not ((now := time.perf_counter()) >= window.end and (loop.is_done or now >= window.end + _DRAIN_SECONDS)):
            received = self._wire.receive(_POLL_SECONDS)
            now = time.perf_counter()
            cpu.sample(now)
            for channel, payload in received:
                loop.receive(channel, payload, now)
            frames = [] if received else loop.overdue(now)
            self._wire.send([*frames, *loop.refill(now)])
        return loop.sample(cpu.seconds)

    def close(self) -> None:
        """Close the connections."""
        self._wire.close()
        if self._client is not None:
            self._client.close()

    def _shared_client(self) -> Client:
        if self._client is None:
            self._client = Client(open_transport(self._url), self._cluster)
        return self._client


class TransportLoad:
    """A load generator for in-process transports, which sends new commands from the delivery callback."""

    def __init__(self, network: Callable[[], Transport], cluster: str) -> None:
        self._participant = Participant(cluster)
        self._transport = network()
        self._loop: ClosedLoop | SessionLoop | None = None
        self._lock = threading.Lock()
        self._transport.subscribe(self._participant.incoming, self._deliver)

    def run(self, job: Job) -> Sample:
        """Start the loop, and retry overdue commands until the job ends."""
        values = varied_texts(job.value_bytes)
        window = Window(job, time.perf_counter())
        cpu = CpuClock(window)
        with self._lock:
            loop = self._loop = make_loop(self._participant, job, window, values)
        while (now := time.perf_counter()) < window.end or (not loop.is_done and now < window.end + _DRAIN_SECONDS):
            cpu.sample(now)
            with self._lock:
                frames = [*loop.overdue(now), *loop.refill(now)]
            for channel, payload in frames:
                self._transport.publish(channel, payload)
            time.sleep(_POLL_SECONDS / 10)
        with self._lock:
            self._loop = None
        return loop.sample(cpu.seconds)

    def close(self) -> None:
        """Close the transport."""
        self._transport.close()

    def _deliver(self, channel: str, payload: bytes) -> None:
        with self._lock:
            if self._loop is None:
                return
            now = time.perf_counter()
            self._loop.receive(channel, payload, now)
            frames = self._loop.refill(now)
        for target, frame in frames:
            self._transport.publish(target, frame)


def make_loop(participant: Participant, job: Job, window: Window, values: Iterator[bytes]) -> ClosedLoop | SessionLoop:
    """Return the loop that implements a job."""
    return (SessionLoop if job.load == "put" else ClosedLoop)(participant, job, window, values)


def run_threads(client: Client, job: Job) -> Sample:
    """Run one thread per outstanding command, which calls put(), propose() or decide(), or cycles a lock."""
    values = varied_texts(job.value_bytes)
    window = Window(job, time.perf_counter())
    cpu = CpuClock(window)

    def work(thread: int) -> None:
        number = 0
        while (sent_at := time.perf_counter()) < window.end:
            name = f"{job.prefix}-{thread}-{number}"
            number += 1
            if job.load == "log":
                client.propose(Raw(next(values)), id=f"{client.name}-{name}")
            elif job.load == "put":
                client.kv.put(name, next(values))
            elif job.load == "lock":
                with client.lock(f"{job.prefix}-{thread}"):
                    pass
            else:
                client.decide(name, Raw(next(values)))
            window.answered(sent_at, time.perf_counter())

    with ThreadPoolExecutor(job.outstanding) as pool:
        working = [pool.submit(work, thread) for thread in range(job.outstanding)]
        watch(cpu, window)
        for each in working:
            each.result()
    found = window.latencies
    return Sample(len(found), job.seconds, window.total, histogram(found), cpu.seconds)
