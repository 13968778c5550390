"""Tasks that lock and unlock through a gateway, over connections that they share as the callers of ioredis do."""

import asyncio
import time
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from typing import cast

from redpaxos.gateway.resp import ReplySplitter, word_list

_RELEASE = b'if redis.call("GET", KEYS[1]) == ARGV[1] then return redis.call("DEL", KEYS[1]) end return 0'
_TIMEOUT_SECONDS = 60.0


class Connection(asyncio.Protocol):
    """Sends each command immediately, and matches replies to commands by their order."""

    def __init__(self) -> None:
        self._splitter = ReplySplitter()
        self._in_flight: deque[asyncio.Future[bytes]] = deque()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Store the transport."""
        self._transport = cast(asyncio.Transport, transport)

    def data_received(self, data: bytes) -> None:
        """Wake the tasks whose replies have arrived."""
        for reply in self._splitter.feed(data):
            self._in_flight.popleft().set_result(reply)

    async def call(self, *words: bytes, expected: bytes) -> None:
        """Run a command. Raises RuntimeError unless its reply begins with `expected`, so that no failure is counted."""
        reply = asyncio.get_running_loop().create_future()
        self._in_flight.append(reply)
        self._transport.write(word_list(list(words)))
        if not (await reply).startswith(expected):
            raise RuntimeError(f"{words[0].decode()} failed: {reply.result()!r}")


EventLoop = Callable[[Connection, bytes], Awaitable[None]]


async def library_lock(connection: Connection, name: bytes) -> None:
    """Acquire and release a lock as most Redis libraries do."""
    await connection.call(b"SET", name, b"owner", b"NX", b"PX", b"30000", expected=b"+OK")
    await connection.call(b"EVAL", _RELEASE, b"1", name, b"owner", expected=b":1")


async def native_lock(connection: Connection, name: bytes) -> None:
    """Acquire and release the cluster's own lock."""
    await connection.call(b"LOCK", name, b"owner", b"30000", expected=b":")
    await connection.call(b"UNLOCK", name, b"owner", expected=b":1")


async def lock_rate(port: int, cycle: EventLoop, task_count: int, connection_count: int, seconds: float) -> float:
    """Return the cycles per second of all tasks together. Each task has its own lock."""

    async def repeat(number: int) -> int:
        count = 0
        while time.perf_counter() < began + seconds:
            await cycle(connections[number % connection_count], b"lock-%d" % number)
            count += 1
        return count

    with ExitStack() as stack:
        connections = []
        for _ in range(connection_count):
            transport, connection = await asyncio.get_running_loop().create_connection(Connection, "127.0.0.1", port)
            stack.callback(transport.close)
            connections.append(connection)
        began = time.perf_counter()
        async with asyncio.timeout(seconds + _TIMEOUT_SECONDS):
            counts = await asyncio.gather(*map(repeat, range(task_count)))
        return sum(counts) / (time.perf_counter() - began)
