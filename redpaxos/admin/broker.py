"""The checks of `doctor` for a plug-in's broker. They publish only on channels with random names."""

import secrets
import threading
from collections.abc import Iterator
from contextlib import closing, suppress

from redpaxos.admin.findings import Finding, judge_round_trip
from redpaxos.channels.names import CLIENT_PREFIX, Channels
from redpaxos.transport.base import TransportError
from redpaxos.transport.channel_names import ECHO_PREFIX
from redpaxos.transport.pieces import LARGE_FRAME_BYTES
from redpaxos.transport.plugins.loading import Plugin
from redpaxos.transport.plugins.supervised import SILENCE_SECONDS, PluginTransport

WAIT_SECONDS = 2 * SILENCE_SECONDS
"""The timeout of each check. By then the transport has diagnosed a silent broker or a blocked call."""


def examine_broker(plugin: Plugin, cluster: str, node: str, far_seconds: float) -> Iterator[Finding]:
    """Yield the findings about a broker. `cluster` and `node` name the channels to try; either may be empty."""
    with closing(PluginTransport(plugin, WAIT_SECONDS)) as transport:
        (server,) = transport.stats().servers
        if server.problem:
            advice = "" if "; " in server.problem else "; check the URL, and that the broker is running"
            yield Finding("connection", "failed", server.problem + advice)
            return
        yield Finding("connection", "ok", "heartbeats come back from the broker")
        yield judge_round_trip(server.round_trip_seconds or 0.0, far_seconds)
        channels = _channels(transport, cluster, node)
        yield channels
        if channels.verdict != "failed":
            yield _payload(transport)


def _channels(transport: PluginTransport, cluster: str, node: str) -> Finding:
    """Check that a client receives messages from `node`, or from a client if `node` is empty."""
    if not cluster:
        return Finding("channels", "unknown", "pass --cluster, and --name for a node")
    channels = Channels(cluster)
    client = CLIENT_PREFIX + secrets.token_hex(6)
    channel = channels.outgoing(client, node or client)
    if _arrives(transport, channels.incoming(client), channel, b"."):
        return Finding("channels", "ok", f"a message from {node or 'a client'} reaches a client")
    advice = "check the broker's permissions, and that the transport subscribes by prefix"
    return Finding("channels", "failed", f"a message on {channel} does not arrive; {transport.stats().loss or advice}")


def _payload(transport: PluginTransport) -> Finding:
    """Check that the broker carries the largest payload that a node would publish."""
    size = min(transport.declared_limit() or LARGE_FRAME_BYTES, LARGE_FRAME_BYTES)
    channel = ECHO_PREFIX + secrets.token_hex(8)
    if _arrives(transport, channel, channel, secrets.token_bytes(size)):
        return Finding("payload", "ok", f"{size:,} bytes arrive in one message")
    danger = f"{size:,} bytes do not arrive within {WAIT_SECONDS:g} s, so a large value could stop the log"
    remedy = "set the transport's max_payload_bytes to the broker's limit, minus its topic and headers"
    return Finding("payload", "warning", f"{danger}; {remedy}")


def _arrives(transport: PluginTransport, name: str, channel: str, payload: bytes) -> bool:
    """Return whether a payload comes back unaltered to a subscriber of `name`."""
    arrived = threading.Event()
    transport.subscribe(name, lambda _, received: arrived.set() if received == payload else None)
    with suppress(TransportError):
        transport.publish(channel, payload)
    return arrived.wait(WAIT_SECONDS)
