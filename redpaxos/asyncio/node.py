"""Run an embedded node alongside an event loop, with async methods to start it, wait for it and stop it."""

import asyncio
import math
import threading
import time
from collections.abc import Callable, Generator
from datetime import timedelta
from functools import partial
from typing import Any, Self

from redpaxos.client import Client
from redpaxos.errors import NodeFailedError, NotAwaitedError
from redpaxos.support.durations import to_seconds
lazy from redpaxos import node

_POLL_SECONDS = 0.05
"""How often wait() checks whether the node has stopped."""


class Node[Connecting]:
    """An embedded node for asyncio. `await` it to start it, or use `async with`, which calls leave() on exit::

        node = await redpaxos.asyncio.serve("n1")
        await node.wait()

    It runs on its own threads, so a busy event loop does not stop it.
    """

    def __init__(
        self, serve: Callable[[], node.Node], connecting: Callable[[Callable[[], Client]], Connecting]
    ) -> None:
        self._serve = serve
        self._connecting = connecting
        self._started: node.Node | None = None

    @property
    def config(self) -> node.NodeConfig:
        """Return the node's configuration."""
        return self._node.config

    @property
    def is_ready(self) -> bool:
        """Return whether the node runs in this process, and receives messages."""
        return self._node.is_ready

    @property
    def is_standing_by(self) -> bool:
        """Return whether the node is waiting for a data directory that another process holds."""
        return self._node.is_standing_by

    @property
    def actors(self) -> dict[str, Any]:
        """Return a read-only Pykka ActorRef for each of the node's running event loops.

        Waiting for a reply blocks asyncio's event loop.
        """
        return self._node.actors

    def connect(self, *, timeout: float | timedelta | None = None) -> Connecting:
        """Connect to the node's cluster: `await node.connect()` or `async with node.connect() as cluster`."""
        return self._connecting(partial(self._node.connect, timeout=timeout))

    async def wait(self, timeout_seconds: float | timedelta | None = None) -> bool:
        """Wait until the node has stopped or failed.

        Returns False on timeout. Raises NodeFailedError if the node fails meanwhile, or has failed and has not
        restarted yet.
        """
        timeout_seconds = to_seconds(timeout_seconds)
        # The node's own wait would block the event loop, so poll instead.
        deadline = math.inf if timeout_seconds is None else time.monotonic() + timeout_seconds
        known = self._node.last_failure
        has_ended = self._node.wait(0.0)
        while not has_ended and time.monotonic() < deadline:
            await asyncio.sleep(_POLL_SECONDS)
            has_ended = self._node.wait(0.0)
            if self._node.last_failure is not known:
                # The node has failed and recovered while the loop was busy.
                raise NodeFailedError(str(self._node.last_failure))
        return has_ended

    async def leave(self) -> None:
        """Transfer leadership if this node leads, and then stop."""
        await asyncio.shield(asyncio.to_thread(self._node.leave))

    async def stop(self) -> None:
        """Stop without transferring leadership; idempotent."""
        await asyncio.shield(asyncio.to_thread(self._node.stop))

    def __await__(self) -> Generator[Any, None, Self]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> Self:
        """Start the node on another thread, because starting blocks. Does nothing if the node has already started."""
        if self._started is None:
            starting = asyncio.get_running_loop().run_in_executor(None, self._serve)
            try:
                # The shield keeps a cancellation from cancelling `starting`, whose node would then be lost.
                self._started = await asyncio.shield(starting)
            except asyncio.CancelledError:
                # The thread continues, and nothing else would stop its node.
                starting.add_done_callback(_stop_unused)
                raise
        return self

    async def __aexit__(self, *error: object) -> None:
        await self.leave()

    @property
    def _node(self) -> node.Node:
        if self._started is None:
            raise NotAwaitedError("the node has not started: use `await serve(…)` or `async with serve(…) as node`")
        return self._started


def _stop_unused(starting: asyncio.Future[node.Node]) -> None:
    """Stop a node that finished starting after its task was cancelled. Stopping blocks, so it runs on a thread."""
    if not starting.cancelled() and starting.exception() is None:
        threading.Thread(target=starting.result().stop, name="redpaxos-stop").start()
