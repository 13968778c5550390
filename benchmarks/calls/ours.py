"""The calls of redpaxos. This uses only the documented interface, because it also runs on other checkouts."""

from collections.abc import Callable
from functools import partial
from typing import Any

from msgspec.json import encode

import redpaxos
import redpaxos.asyncio
from benchmarks.calls import APPEND, BLOCKING, DELAY, LOCK, PROPOSE, PUT
from benchmarks.calls.callers import DELAY_SECONDS, TIMEOUT_SECONDS, Caller, Callers
from benchmarks.measuring import Job, Sample


class CallsLoad:
    """A blocking client and an asyncio client. Each connects before its first job."""

    def __init__(self, url: str, cluster: str, sizes: str) -> None:
        self._callers = Callers(sizes)
        options = {"cluster": cluster, "timeout": TIMEOUT_SECONDS}
        self._blocking = redpaxos.connect(url, **options)
        self._blocking.end_revision()

        async def connect() -> redpaxos.asyncio.Client:
            client = await redpaxos.asyncio.connect(url, **options)
            await client.end_revision()
            return client

        self._asyncio = self._callers.runner.run(connect())

    def run(self, job: Job) -> Sample:
        """Run a job through the client that its style names."""
        calls: dict[str, Callable[[Any, Caller], Any]] = {
            PROPOSE: self._propose,
            APPEND: _append,
            DELAY: partial(self._propose, delay=DELAY_SECONDS),
            PUT: self._put,
            LOCK: _lock if job.style == BLOCKING else _async_lock,
        }
        if job.style == BLOCKING:
            return self._callers.in_threads(job, partial(calls[job.load], self._blocking))
        return self._callers.in_tasks(job, partial(calls[job.load], self._asyncio))

    def close(self) -> None:
        """Close the clients."""
        self._blocking.close()
        with self._callers.runner as runner:
            runner.run(self._asyncio.close())

    def _propose(self, client: Any, caller: Caller, **options: float) -> Any:
        stream = f"customer/{next(self._callers.customers)}"
        return client.propose(next(caller.orders), id=caller.new_id(), stream=stream, **options)

    def _put(self, client: Any, caller: Caller) -> Any:
        return client.kv.put(f"customer/{next(self._callers.customers)}", encode(next(caller.orders)))


def _append(client: Any, caller: Caller) -> Any:
    caller.version += 1
    return client.stream(caller.name).append(next(caller.orders), id=caller.new_id(), if_version=caller.version - 1)


def _lock(client: redpaxos.Client, caller: Caller) -> None:
    with client.lock(caller.name):
        pass


async def _async_lock(client: redpaxos.asyncio.Client, caller: Caller) -> None:
    async with client.lock(caller.name):
        pass
