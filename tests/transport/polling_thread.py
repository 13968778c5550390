"""Run a polled transport on a thread of its own, for the tests of all transports."""

import os
import threading
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import Future

from redpaxos.transport.base import Deliver, TransportClosedError, TransportStats
from redpaxos.transport.redis.polled import PolledTransport
from redpaxos.transport.redis.urls import find_addresses

_FIRST_SECONDS = 2.0


class PollingThread:
    """Poll a transport on one thread, and make every call of it there."""

    def __init__(self, url: str) -> None:
        self._polled = PolledTransport(find_addresses(url))
        self._calls: deque[Callable[[], None]] = deque()
        self._closed = threading.Event()
        self._tried = threading.Event()
        self._reading, self._writing = os.pipe()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()
        self._tried.wait(_FIRST_SECONDS)

    def subscribe(self, channel: str, deliver: Deliver) -> None:
        """See Transport.subscribe()."""
        self._run_on_thread(lambda: self._polled.subscribe(channel, deliver))

    def publish(self, channel: str, payload: bytes) -> None:
        """See Transport.publish()."""
        self._run_on_thread(lambda: self._polled.publish(channel, payload))

    def publish_together(self, frames: Sequence[tuple[str, bytes]]) -> None:
        """See Transport.publish_together()."""
        self._run_on_thread(lambda: self._polled.publish_together(frames))

    def stats(self) -> TransportStats:
        """Return the counters."""
        return self._polled.stats()

    def close(self) -> None:
        """See Transport.close()."""
        if self._closed.is_set():
            return
        self._polled.close()
        self._closed.set()
        if threading.current_thread() is not self._thread:
            os.write(self._writing, b"!")
            self._thread.join()
            os.close(self._reading)
            os.close(self._writing)

    def _run_on_thread[Returned](self, function: Callable[[], Returned]) -> Returned:
        if self._closed.is_set():
            raise TransportClosedError("closed")
        if threading.current_thread() is self._thread:
            return function()
        answer: Future[Returned] = Future()

        def perform() -> None:
            try:
                answer.set_result(function())
            except Exception as error:
                answer.set_exception(error)

        self._calls.append(perform)
        os.write(self._writing, b"!")
        return answer.result(10.0)

    def _run(self) -> None:
        self._polled.wake_on(self._reading)
        while not self._closed.is_set():
            self._polled.poll(0.05)
            if "not connected yet" not in self._polled.stats().problem:
                self._tried.set()
            while self._calls:
                os.read(self._reading, 1)
                self._calls.popleft()()
        self._polled.free()
