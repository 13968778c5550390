"""Choose the servers that carry each payload, and drop duplicates on arrival.

Callers pass in the time, so the simulator can run this too.

The channel name `…:TARGET:from:SENDER` identifies the sender, so a receiver can tell which servers deliver that
sender's payloads. No other information is exchanged, so this also works with a peer that uses a single server.

- A payload is sent through the first server that recently delivered a payload from the target. If there is no such
  server, the payload is sent through all servers.
- Every PROBE_SECONDS, one payload of a channel, the probe, is also sent through the other servers. This shows
  receivers which servers work, and which are slow.
- If a channel stops using a server, the channel's most recent payloads are resent through the other servers.
- Payloads for everyone, and those on channels of any other form, are always sent through all servers.
"""

import math
import re
from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, field

from redpaxos.transport.relays import Relays

PROBE_SECONDS = 0.08
SUSPICION_SECONDS = 0.12
"""A server that has delivered nothing from a peer for this long is suspected.

Longer than PROBE_SECONDS, shorter than an election timeout.
"""
REVIEW_SECONDS = 0.04
"""How often to call review() while `needs_review` is true."""
SLOW_SECONDS = 0.05
"""A server whose copy arrives this much later than another's is avoided for AVOID_SECONDS."""
AVOID_SECONDS = 1.0
FORGET_SECONDS = 60.0
"""A node that is silent for this long is ignored when choosing the server for an audience."""

# How long a channel retains its payloads for resending, and how many it retains at most.
_KEPT_SECONDS = 0.25
_KEPT_COUNT = 64
# Larger payloads are not resent, so that a channel stays below the 32 MB at which Redis disconnects a subscriber.
_KEPT_BYTES = 300_000
# A server that has delivered nothing from a peer for this long gets only the infrequent full probes.
_SILENT_SECONDS = 0.25
# A probe that is due waits this long for a small payload.
# Under heavy load payloads are few and large, and their copies cost most.
_LARGE_DELAY_SECONDS = 0.12
_SMALL_BYTES = 4096
# Bounds each table, since anyone may publish under any name. Eviction only causes suspicion or a duplicate.
_TABLE_COUNT = 8192
# Arrivals are remembered in two tables of at most this size, so that the older half can be dropped in one step.
_ARRIVAL_COUNT = 2048

# The names of redpaxos/channels/names.py.
_CHANNEL = re.compile(r"redpaxos:\{[^:]{1,80}\}:([^:/]{1,80})(?:/desk|/others)?:from:([^:]{1,80})")
_EVERYONE = "everyone"
_AUDIENCES = ("acceptors", "learners")  # Targets that stand for several nodes.
_CLIENT_PREFIX = "client-"

Servers = tuple[int, ...]
"""Indexes of servers in the user's list, in that order."""


@dataclass(slots=True)
class _Peer:
    """A node or client, with timestamps for each server."""

    seen_at: list[float]
    avoided_until: list[float]


@dataclass(slots=True)
class _Route:
    """Where the payloads of one channel go."""

    target: str
    servers: Servers = ()
    probe_at: float = -math.inf
    full_probe_at: float = -math.inf  # When to next probe all servers, even those where the target is silent.
    # The recent payloads that were sent through a single server, each with its time and that server.
    kept: deque[tuple[float, int, bytes]] = field(default_factory=lambda: deque(maxlen=_KEPT_COUNT))


_Arrival = tuple[float, list[int]]
"""When a payload first arrived, and the servers that have delivered it, in order."""


class Paths:
    """Chooses servers for one transport. One thread may call is_new() while another calls any other method."""

    def __init__(self, server_count: int) -> None:
        self._server_count = server_count
        # The servers that are currently connected.
        self._up: Servers = ()
        self._nodes: dict[str, _Peer] = {}
        self._clients: dict[str, _Peer] = {}
        self._senders: dict[str, _Peer] = {}  # By channel.
        self._routes: dict[str, _Route] = {}  # By channel.
        self._keeping: dict[str, _Route] = {}  # The routes that retain payloads.
        # By payload hash: the current and the previous generation of arrivals.
        self._arrivals: dict[int, _Arrival] = {}
        self._older_arrivals: dict[int, _Arrival] = {}
        self.relays = Relays()

    @property
    def needs_review(self) -> bool:
        """Whether any payloads may have to be sent again."""
        return bool(self._keeping)

    def set_up(self, servers: Iterable[int]) -> None:
        """Record which servers are currently connected."""
        self._up = tuple(servers)
        # The next payload of each channel becomes a probe, which chooses that channel's servers again.
        for route in self._routes.values():
            route.probe_at = -math.inf
            route.full_probe_at = -math.inf
        self.relays.set_up(self._up)

    def servers_for(self, channel: str, payload: bytes, now: float) -> Servers:
        """Return the servers on which to publish a payload."""
        route = self._routes.get(channel) or self._add_route(channel)
        if route is None:
            # The channel names no target, so use all servers except those to which another server forwards.
            return self.relays.announcing
        probe_at = route.probe_at if len(payload) <= _SMALL_BYTES else route.probe_at + _LARGE_DELAY_SECONDS
        servers = self._probe(route, now) if now >= probe_at else route.servers
        # If the payload's only server fails, review() sends the payload again over another.
        is_one_of_several = len(servers) == 1 and len(self._up) > 1
        if is_one_of_several and len(payload) <= _KEPT_BYTES:
            route.kept.append((now, servers[0], payload))
            self._keeping[channel] = route
        return servers

    def review(self, now: float) -> list[tuple[int, str, bytes]]:
        """Return the payloads to resend because their server is down or suspected, as (server, channel, payload)."""
        again: list[tuple[int, str, bytes]] = []
        for channel, route in list(self._keeping.items()):
            route.servers, _ = self._choose(route.target, now)
            kept = route.kept
            while kept:
                sent_at, first, payload = kept[0]
                is_recent = sent_at >= now - _KEPT_SECONDS
                # This payload's server still carries the channel, so retain this payload and all later ones.
                if is_recent and route.servers == (first,):
                    break
                kept.popleft()
                if is_recent:
                    again += [(server, channel, payload) for server in route.servers if server != first]
            if not kept:
                del self._keeping[channel]
        return again

    def is_new(self, server: int, channel: str, payload: bytes, now: float) -> bool:
        """Record that a payload has arrived. Return False if another server has already delivered it."""
        peer = self._senders.get(channel) or self._add_sender(channel)
        if peer is None:
            # Without a sender, equal payloads are duplicates only if their servers forward to each other.
            return self.relays.is_new(server, channel, payload, now)
        peer.seen_at[server] = now
        key = hash((channel, payload))
        arrival = self._arrivals.get(key) or self._older_arrivals.get(key)
        # If one server delivers a payload twice, the payload was published twice.
        if arrival is None or server in arrival[1]:
            if len(self._arrivals) >= _ARRIVAL_COUNT:
                self._older_arrivals = self._arrivals
                self._arrivals = {}
            self._arrivals[key] = now, [server]
            return True
        first_at, servers = arrival
        servers.append(server)
        peer.avoided_until[servers[0]] = -math.inf  # The fastest server is never avoided.
        # This server delivered a duplicate. Avoid it if the duplicate was late, and otherwise stop avoiding it.
        peer.avoided_until[server] = now + AVOID_SECONDS if now - first_at > SLOW_SECONDS else -math.inf
        return False

    def new_among(self, server: int, channel: str, payloads: list[bytes], now: float) -> list[bytes]:
        """Record that payloads have arrived. Return those that no other server has already delivered."""
        if _CHANNEL.fullmatch(channel):
            return [payload for payload in payloads if self.is_new(server, channel, payload, now)]
        return self.relays.new_among(server, channel, payloads, now)

    def _probe(self, route: _Route, now: float) -> Servers:
        """Choose a route's servers again, and return the servers for its probe.

        A server that has recently delivered nothing from the peer gets only one probe per AVOID_SECONDS. Peers choose
        the servers from which they receive payloads. More frequent probes would therefore make the peer keep using a
        server that drops the peer's payloads.
        """
        route.probe_at = now + PROBE_SECONDS
        route.servers, servers = self._choose(route.target, now)
        # The infrequent full probe also uses the servers on which the target is silent.
        if now >= route.full_probe_at:
            route.full_probe_at = now + AVOID_SECONDS
            return servers
        peer = self._nodes.get(route.target) or self._clients.get(route.target)
        if peer is None:
            return servers  # The target is an audience, or has never sent anything.
        since = now - _SILENT_SECONDS
        return tuple(server for server in servers if server in route.servers or peer.seen_at[server] > since)

    def _choose(self, target: str, now: float) -> tuple[Servers, Servers]:
        """Return the servers for a target's payloads, and the servers for its probes.

        A slow server gets no probes. The peer then no longer hears from this transport on that server, and stops using
        the server too. The peer has no other way to learn that its own payloads are late.
        """
        if target in _AUDIENCES:
            peers = [node for node in list(self._nodes.values()) if max(node.seen_at) > now - FORGET_SECONDS]
        else:
            peer = self._nodes.get(target) or self._clients.get(target)
            peers = [peer] if peer else []
        # The connected servers that were not slow recently for any of these peers.
        prompt = tuple(server for server in self._up if all(peer.avoided_until[server] <= now for peer in peers))
        for server in prompt:
            # A server must have delivered each peer's latest payloads, however old, so that a dead node rules out no
            # server. It must also have delivered something recently.
            reaches_all = all(peer.seen_at[server] > max(peer.seen_at) - SUSPICION_SECONDS for peer in peers)
            if reaches_all and any(peer.seen_at[server] > now - SUSPICION_SECONDS for peer in peers):
                return (server,), prompt
        # No single server is known to reach the target, so all are used.
        return self._up, self._up

    def _add_route(self, channel: str) -> _Route | None:
        """Create and cache the route of a channel. Return None if the channel names no target and sender."""
        names = _CHANNEL.fullmatch(channel)
        if names is None:
            return None
        if len(self._routes) >= _TABLE_COUNT:
            self._routes.clear()
        target = names[1]
        route = _Route("" if target == _EVERYONE else target)  # No peer has the empty name, so all servers are used.
        self._routes[channel] = route
        return route

    def _add_sender(self, channel: str) -> _Peer | None:
        """Look up and cache the peer that sends on a channel. Return None if the channel names no target and sender."""
        names = _CHANNEL.fullmatch(channel)
        if names is None:
            return None
        if len(self._senders) >= _TABLE_COUNT:
            self._senders = {}
            self._nodes = {}
            self._clients = {}
        target, sender = names.groups()
        peer = _Peer([-math.inf] * self._server_count, [-math.inf] * self._server_count)
        # Payloads for everyone arrive through all servers, even those that the sender avoids. Such a channel therefore
        # gets a separate peer, which does not affect the choice of servers.
        if target != _EVERYONE:
            peers = self._clients if sender.startswith(_CLIENT_PREFIX) else self._nodes
            peer = peers.setdefault(sender, peer)
        self._senders[channel] = peer
        return peer
