"""Publish a test's proposals on a cluster's JSON channels, and keep the answers."""

import json
from collections.abc import Callable
from datetime import timedelta
from queue import Empty, SimpleQueue
from typing import Any

from redpaxos.admin.health import Health
from redpaxos.channels.names import Channels
from redpaxos.support.durations import to_seconds
from redpaxos.transport.base import Transport


class JsonChannels:
    """The channels `propose`, `chosen` and `rejected` of one cluster. The caller closes the transport."""

    def __init__(self, transport: Transport, cluster: str) -> None:
        self._transport = transport
        self._channels = Channels(cluster)
        self._unread: dict[str, SimpleQueue[bytes]] = {"chosen": SimpleQueue(), "rejected": SimpleQueue()}
        for kind in self._unread:
            transport.subscribe(self._channels.json_channel(kind), self._keep)

    def publish(self, proposal: Any) -> None:
        """Publish a proposal as JSON."""
        self._transport.publish(self._channels.json_channel("propose"), json.dumps(proposal).encode())

    def take(self, kind: str, timeout: float | timedelta, health: Callable[[], Health]) -> Any:
        """Return the next message of the channel `kind`, decoded. Raises TimeoutError with the cluster's health."""
        seconds = to_seconds(timeout)
        try:
            return json.loads(self._unread[kind].get(timeout=seconds))
        except Empty:
            raise TimeoutError(f"no message arrived on `{kind}` within {seconds:g} s; {health().line}") from None

    def _keep(self, channel: str, payload: bytes) -> None:
        _, _, kind = channel.rpartition(":")
        self._unread[kind].put(payload)
