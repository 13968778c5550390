"""The checks of `doctor` for a plug-in's broker. They publish only on channels with random names."""

import secrets
import threading
from collections.abc import Iterator
from contextlib import closing, suppress

from redpaxos.admin.findings import Finding, judge_round_trip
from redpaxos.channels.names import CLIENT_PREFIX, LEARNER_SUFFIX, Channels
from redpaxos.protocol.effects import BROADCAST_TARGETS
from redpaxos.protocol.ephemeral import sample_name
from redpaxos.protocol.published.channels import PROPOSE, reply_channel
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
        channels = _channels(plugin, transport, cluster, node)
        ephemeral = sample_name(node)
        if ephemeral and channels.verdict == "ok":
            # A broker may disconnect a denied client, which must not fail the check of the payload.
            with closing(PluginTransport(plugin, WAIT_SECONDS)) as second:
                found = _channels(plugin, second, cluster, ephemeral)
            if found.verdict != "ok":
                text = f"node {node} works, but cannot run with --ephemeral: {found.text}"
                channels = Finding("channels", "warning", text)
        yield channels
        if channels.verdict != "failed":
            yield _payload(transport)


def _channels(plugin: Plugin, transport: PluginTransport, cluster: str, node: str) -> Finding:
    """Check that a client receives messages from `node`, or from a client if `node` is empty."""
    if not cluster:
        return Finding("channels", "unknown", "pass --cluster, and --name for a node")
    channels = Channels(cluster)
    client = CLIENT_PREFIX + secrets.token_hex(6)
    channel = channels.outgoing(client, node or client)
    if not _arrives(transport, channels.incoming(client), channel, b"."):
        advice = transport.stats().loss or "check the broker's permissions, and that the transport subscribes by prefix"
        return Finding("channels", "failed", f"a message on {channel} does not arrive; {advice}")
    if not node:
        return Finding("channels", "ok", "a message from a client reaches a client; pass --name to check a node's")
    # These subscriptions get their own connection, because they receive the traffic of a running cluster.
    with closing(PluginTransport(plugin, WAIT_SECONDS)) as listener:
        return _node_channels(listener, channels, node)


def _node_channels(transport: PluginTransport, channels: Channels, node: str) -> Finding:
    """Subscribe as a node does, and publish a reply. A denial shows only if the plug-in raises or reports it.

    It is only a warning, because an actor with one role needs fewer channels.
    """
    reply_name = secrets.token_hex(8)
    with suppress(TransportError):
        transport.publish(channels.json_channel(reply_channel(reply_name)), b".")
    targets = (*sorted(BROADCAST_TARGETS), node, node + LEARNER_SUFFIX)
    for name in (*map(channels.incoming, targets), channels.json_channel(PROPOSE)):
        transport.subscribe(name, lambda *_: None)
    # Once this message has returned, the broker has answered the calls above.
    channel = ECHO_PREFIX + secrets.token_hex(8)
    if not _arrives(transport, channel, channel, b"."):
        advice = transport.stats().loss or "check the broker's permissions, and its limit on subscriptions"
        return Finding("channels", "warning", f"the subscriptions of {node} fail; {advice}")
    denied = transport.stats().denied
    if subscriptions := [name for name in denied if not name.endswith(reply_name)]:
        text = f"the broker denies {', '.join(subscriptions)}; docs/transports.md lists the channels to allow"
        return Finding("channels", "warning", text)
    if denied:
        replies = channels.json_channel(reply_channel("*"))
        return Finding("channels", "warning", f'{node} cannot answer a request with "reply"; allow {replies}')
    return Finding("channels", "ok", f"a message from {node} reaches a client, and the transport reports no denial")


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
