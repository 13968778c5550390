"""Serve the gateway's probes and metrics over HTTP. No request changes anything, and none needs a password.

Each answer is computed on the event loop that it reports on, so a successful one proves liveness.
"""

import asyncio
import socket
from collections.abc import Iterator
from concurrent.futures import CancelledError
from http import HTTPStatus
from itertools import accumulate
from typing import Protocol

from prometheus_client import PROCESS_COLLECTOR, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.registry import Collector

from redpaxos.gateway.counts import CUT_REASONS, DURATION_BUCKETS
from redpaxos.gateway.serving.shared import GatewayParts
from redpaxos.support.probes import METRICS_TYPE, Answer, ProbeServer, verdict
from redpaxos.version import __version__

_ANSWER_SECONDS = 5.0

PREFIX = "redpaxos_port_"
METRICS = {
    "ready": ("gauge", "", "1 if /ready returns 200."),
    "build_info": ("gauge", "version", "Always 1. The label is the version of the redpaxos package."),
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


class GatewayMonitor(ProbeServer):
    """Answers /live, /ready and /metrics on a socket that already listens. Create it on the gateway's event loop."""

    wrong_method_status = HTTPStatus.METHOD_NOT_ALLOWED

    def __init__(self, listener: socket.socket, gateway: Monitored) -> None:
        self._listener = listener
        self._gateway = gateway
        self._loop = asyncio.get_running_loop()
        host, port, *_ = listener.getsockname()
        super().__init__(host, port, self._ask_loop)

    def server_bind(self) -> None:
        """Use the given socket instead of binding a new one."""
        self.socket.close()
        self.socket = self._listener

    def _ask_loop(self, path: str) -> Answer:
        answering = self._answer(path)
        try:
            future = asyncio.run_coroutine_threadsafe(answering, self._loop)
        except RuntimeError:  # The loop is closed.
            answering.close()
            return verdict("it is stopping")
        try:
            return future.result(_ANSWER_SECONDS)
        except CancelledError:
            return verdict("it is stopping")
        except TimeoutError:
            future.cancel()
            return verdict("its event loop does not respond")

    async def _answer(self, path: str) -> Answer:
        match path:
            case "/live":
                return verdict(problem="")
            case "/ready":
                return verdict(await self._gateway.why_not_ready())
            case "/metrics":
                is_ready = not await self._gateway.why_not_ready()
                return HTTPStatus.OK, METRICS_TYPE, generate_latest(_Scrape(self._gateway, is_ready=is_ready))
            case _:
                return HTTPStatus.NOT_FOUND, "text/plain", b"there are /metrics, /live and /ready\n"


class _Scrape(Collector):
    def __init__(self, gateway: Monitored, *, is_ready: bool) -> None:
        self._gateway = gateway
        self._is_ready = is_ready

    def collect(self) -> Iterator[Metric]:
        gateway = self._gateway
        counts = gateway.parts.counts
        yield from PROCESS_COLLECTOR.collect()
        yield _plain("ready", self._is_ready)
        yield _labelled("build_info", {__version__: 1})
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
    kind, label, text = METRICS[name]
    make_family = CounterMetricFamily if kind == "counter" else GaugeMetricFamily
    family = make_family(PREFIX + name, text, labels=[label])
    for key, value in values.items():
        family.add_metric([key], value)
    return family
