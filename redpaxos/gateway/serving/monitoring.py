"""Serve the gateway's probes and metrics over HTTP. No request changes anything, and none needs a password.

Unlike a node's server, this one runs on the event loop that it reports on. Any response thus proves liveness.
"""

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from http import HTTPStatus
from itertools import accumulate
from typing import Protocol

from prometheus_client import PROCESS_COLLECTOR, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.registry import Collector

from redpaxos.gateway.counts import CUT_REASONS, DURATION_BUCKETS
from redpaxos.gateway.serving.shared import GatewayParts

_REQUEST_SECONDS = 5.0
_CONNECTION_COUNT = 32

PREFIX = "redpaxos_port_"
METRICS = {
    "ready": ("gauge", "", "1 if /ready returns 200."),
    "files_valid": ("gauge", "", "0 if the users file or the certificate was invalid when last changed."),
    "connections": ("gauge", "", "Open client connections."),
    "subscriptions": ("gauge", "", "Open subscriptions across all connections."),
    "commands_total": ("counter", "outcome", "Commands answered: done, rejected, not_done or unknown."),
    "command_seconds": ("histogram", "", "Command latency, excluding LOCK."),
    "wrong_guesses_total": ("counter", "", "Commands recomputed because a cached key was stale."),
    "calculator_restarts_total": (
        "counter",
        "",
        "Restarts of the embedded Redis, for example after a script timed out.",
    ),
    "failed_logins_total": ("counter", "", "Failed authentication attempts."),
    "connections_cut_total": ("counter", "reason", f"Connections that the gateway closed: {', '.join(CUT_REASONS)}."),
}
"""The type, label and help of each metric. The manual's reference is generated from this table."""


class Monitored(Protocol):
    """The part of a gateway that the probes and metrics use."""

    parts: GatewayParts

    @property
    def connection_count(self) -> int: ...

    @property
    def has_valid_files(self) -> bool: ...

    async def why_not_ready(self) -> str: ...


class GatewayMonitor:
    """Answers /live, /ready and /metrics."""

    def __init__(self, gateway: Monitored) -> None:
        self._gateway = gateway
        self._connection_count = 0

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve a connection's single request."""
        self._connection_count += 1
        try:
            if self._connection_count <= _CONNECTION_COUNT:
                with suppress(OSError, ValueError, asyncio.IncompleteReadError, asyncio.LimitOverrunError):
                    async with asyncio.timeout(_REQUEST_SECONDS):
                        writer.write(await self._response(await reader.readuntil(b"\r\n\r\n")))
        finally:
            self._connection_count -= 1
            writer.close()

    async def _response(self, request: bytes) -> bytes:
        method, target, _ = request.split(b" ", 2)
        status = HTTPStatus.METHOD_NOT_ALLOWED
        content = b""
        if method in (b"GET", b"HEAD"):
            status, content = await self._answer(target.partition(b"?")[0])
        head = (
            f"HTTP/1.1 {status.value} {status.phrase}\r\nContent-Type: text/plain; version=0.0.4; charset=utf-8\r\n"
            f"Content-Length: {len(content)}\r\nCache-Control: no-store\r\nConnection: close\r\n\r\n"
        )
        return head.encode() if method == b"HEAD" else head.encode() + content

    async def _answer(self, path: bytes) -> tuple[HTTPStatus, bytes]:
        match path:
            case b"/live":
                return HTTPStatus.OK, b"ok\n"
            case b"/ready":
                problem = await self._gateway.why_not_ready()
                return HTTPStatus.SERVICE_UNAVAILABLE if problem else HTTPStatus.OK, f"{problem or 'ok'}\n".encode()
            case b"/metrics":
                is_ready = not await self._gateway.why_not_ready()
                return HTTPStatus.OK, generate_latest(_Scrape(self._gateway, is_ready=is_ready))
            case _:
                return HTTPStatus.NOT_FOUND, b"there are /metrics, /live and /ready\n"


class _Scrape(Collector):
    def __init__(self, gateway: Monitored, *, is_ready: bool) -> None:
        self._gateway = gateway
        self._is_ready = is_ready

    def collect(self) -> Iterator[Metric]:
        gateway = self._gateway
        counts = gateway.parts.counts
        yield from PROCESS_COLLECTOR.collect()
        yield _plain("ready", self._is_ready)
        yield _plain("files_valid", gateway.has_valid_files)
        yield _plain("connections", gateway.connection_count)
        yield _plain("subscriptions", gateway.parts.messages.subscription_count)
        yield _plain("wrong_guesses_total", counts.wrong_guesses)
        yield _plain("calculator_restarts_total", counts.calculator_restarts)
        yield _plain("failed_logins_total", counts.failed_logins)
        yield _labelled("commands_total", counts.outcomes)
        yield _labelled("connections_cut_total", counts.cuts)
        buckets = list(zip((*map(str, DURATION_BUCKETS), "+Inf"), accumulate(counts.durations), strict=True))
        _, _, text = METRICS["command_seconds"]
        yield HistogramMetricFamily(PREFIX + "command_seconds", text, buckets, counts.duration_sum_seconds)


def _plain(name: str, value: int) -> Metric:
    """Return a metric without labels."""
    kind, _, text = METRICS[name]
    make_family = CounterMetricFamily if kind == "counter" else GaugeMetricFamily
    return make_family(PREFIX + name, text, value)


def _labelled(name: str, values: dict[str, int]) -> Metric:
    _, label, text = METRICS[name]
    family = CounterMetricFamily(PREFIX + name, text, labels=[label])
    for key, value in values.items():
        family.add_metric([key], value)
    return family
