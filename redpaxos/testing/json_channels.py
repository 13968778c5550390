"""Publish a test's proposals on a cluster's JSON channels, and keep the answers."""

import json
from collections.abc import Callable
from contextlib import suppress
from datetime import timedelta
from queue import Empty, SimpleQueue
from typing import Any

from redpaxos.admin.health import Health
from redpaxos.channels.names import Channels
from redpaxos.rpc.json_checks import AdvisingEncoder
from redpaxos.support.durations import to_seconds
from redpaxos.transport.base import Transport

# A timeout shows this many rejections, and this many characters of each.
_SHOWN_COUNT = 5
_SHOWN_LENGTH = 1000


class JsonChannels:
    """The channels `propose`, `chosen` and `rejected` of one cluster. The caller closes the transport."""

    def __init__(self, transport: Transport, cluster: str) -> None:
        self._transport = transport
        self._channels = Channels(cluster)
        self._unread: dict[str, SimpleQueue[bytes]] = {"chosen": SimpleQueue(), "rejected": SimpleQueue()}
        self._rejections: list[bytes] = []  # Including those that the test has read.
        for kind in self._unread:
            transport.subscribe(self._channels.json_channel(kind), self._keep)

    def publish(self, proposal: Any) -> None:
        """Publish a proposal as JSON."""
        self._transport.publish(self._channels.json_channel("propose"), _to_json(proposal).encode())

    def take(self, kind: str, timeout: float | timedelta, health: Callable[[], Health]) -> Any:
        """Return the next message of the channel `kind`, decoded. Raises TimeoutError with the cluster's health."""
        seconds = to_seconds(timeout)
        try:
            return json.loads(self._unread[kind].get(timeout=seconds))
        except Empty:
            problem = f"no message arrived on `{kind}` within {seconds:g} s; {health().line}"
            rejections = self._rejection_lines() if kind == "chosen" else []
            raise TimeoutError("\n".join([problem, *rejections])) from None

    def _rejection_lines(self) -> list[str]:
        """Describe the latest rejections, which often explain why nothing was chosen."""
        texts = [payload.decode(errors="replace")[:_SHOWN_LENGTH] for payload in self._rejections[-_SHOWN_COUNT:]]
        lines = [f"rejected: {text if text.isprintable() else ascii(text)}" for text in texts]
        omitted_count = len(self._rejections) - len(lines)
        return [f"earlier rejections: {omitted_count}", *lines] if omitted_count else lines

    def _keep(self, channel: str, payload: bytes) -> None:
        _, _, kind = channel.rpartition(":")
        if kind == "rejected":
            self._rejections.append(payload)
        self._unread[kind].put(payload)


def _to_json(proposal: Any) -> str:
    """Encode with json.dumps(), which a program may have extended. If that fails, raise the error with advice."""
    with suppress(TypeError):
        return json.dumps(proposal)
    return AdvisingEncoder().encode(proposal)
