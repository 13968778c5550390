"""A load generator for a single Redis: pipelined SETs on one connection.

Redis syncs once for all commands that it reads together.
"""

import time
from collections import deque

import hiredis

from benchmarks.load.base import Window
from benchmarks.load.cpu import CpuClock
from benchmarks.load.wire import command, connect
from benchmarks.measuring import Job, Sample, histogram

_CHUNK_BYTES = 256 * 1024
_KEY_COUNT = 100_000


class RedisLoad:
    """A single-threaded load generator with one socket."""

    def __init__(self, url: str) -> None:
        self._socket = connect(url)

    def run(self, job: Job) -> Sample:
        """Send another SET for each reply."""
        window = Window(job, time.perf_counter())
        cpu = CpuClock(window)
        parser = hiredis.Reader()
        value = b"v" * job.value_bytes
        sent: deque[float] = deque()
        number = 0
        free = job.outstanding
        while True:
            now = time.perf_counter()
            cpu.sample(now)
            if now < window.end and free:
                self._socket.sendall(
                    b"".join(command(b"SET", b"k%d" % (n % _KEY_COUNT), value) for n in range(number, number + free))
                )
                sent.extend([now] * free)
                number, free = number + free, 0
            if not sent:
                break
            if not (chunk := self._socket.recv(_CHUNK_BYTES)):
                raise ConnectionError("the server closed the connection")
            parser.feed(chunk)
            now = time.perf_counter()
            while (reply := parser.gets()) is not False:
                if isinstance(reply, hiredis.ReplyError):
                    raise reply
                window.answered(sent.popleft(), now)
                free += 1
        found = window.latencies
        return Sample(len(found), job.seconds, window.total, histogram(found), cpu.seconds)

    def close(self) -> None:
        """Close the connection."""
        self._socket.close()
