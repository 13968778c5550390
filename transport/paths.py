"""Choose the servers that carry each payload, and drop the copies that arrive.

Times are arguments, so the simulator runs this too.

A channel `…:TARGET:from:SENDER` tells on which servers a sender is heard. Nothing else is exchanged, so a peer with one
server takes part.

- A payload goes over the first server on which its target was heard just now. If there is none, it goes over all.
- Every PROBE_SECONDS one payload of a channel, the probe, also goes over the other servers. So receivers learn which
  servers work, and which are slow.
- If a channel leaves its server, its last payloads are sent again over the others.
- Payloads for everyone, and those on channels of any other form, always go over all servers.
"""

import math
import re
from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, field

from redpaxos.transport.relays import Relays

PROBE_SECONDS = 0.08
SUSPICION_SECONDS = 0.12
"""A server that has brought nothing from a peer for this long is in doubt.

Longer than PROBE_SECONDS, shorter than an election timeout.
"""
REVIEW_SECONDS = 0.04
"""How often to call review() while `needs_review` is true."""
SLOW_SECONDS = 0.05
"""A server whose copy comes this much later than another's is avoided for AVOID_SECONDS."""
AVOID_SECONDS = 1.0
FORGET_SECONDS = 60.0
"""A node that is silent for this long has no say in the server of an audience."""

# A channel keeps its payloads for so long, and at most so many, in order to send them again.
_KEPT_SECONDS = 0.25
_KEPT_COUNT = 64
# Larger payloads are not sent again, so that those of a channel stay below the 32 MB at which Redis cuts a subscriber
# off.
_KEPT_BYTES = 300_000
# A server on which a peer was not heard for so long gets only the rare probes.
_UNHEARD_SECONDS = 0.25
# A probe that is due waits this long for a small payload.
# Under heavy load payloads are few and large, and their copies cost most.
_LARGE_DELAY_SECONDS = 0.12
_SMALL_BYTES = 4096
# Limits each table, since anyone may publish under any name. What is forgotten is in doubt, or is delivered twice.
_TABLE_COUNT = 8192
# Arrivals are remembered in two tables of at most this size, so that the older half can be dropped at once.
_ARRIVAL_COUNT = 2048

# The names of redpaxos/channels/names.py.
_CHANNEL = re.compile(r"redpaxos:\{[^:]{1,80}\}:([^:/]{1,80})(?:/desk|/others)?:from:([^:]{1,80})")
_EVERYONE = "everyone"
_AUDIENCES = ("acceptors", "learners")  # Targets that stand for several nodes.
_CLIENT_PREFIX = "client-"

Servers = tuple[int, ...]
"""Servers by their place in the user's list, in that order."""


@dataclass(slots=True)
class _Peer:
    """A node or client, with one time for each server."""

    heard_at: list[float]
    avoided_until: list[float]


@dataclass(slots=True)
class _Route:
    """Where the payloads of one channel go."""

    target: str
    servers: Servers = ()
    probe_at: float = -math.inf
    full_probe_at: float = -math.inf  # When a probe next goes also where the target is not heard.
    # The last payloads that went over one server alone, each with its time and that server.
    kept: deque[tuple[float, int, bytes]] = field(default_factory=lambda: deque(maxlen=_KEPT_COUNT))


_Arrival = tuple[float, list[int]]
"""When a payload arrived first, and the servers that have brought it, in that order."""


class Paths:
    """The paths of one transport. One thread may call is_new() while another calls any other method."""

    def __init__(self, server_count: int) -> None:
        self._server_count = server_count
        # The servers to which there is a connection now.
        self._up: Servers = ()
        self._nodes: dict[str, _Peer] = {}
        self._clients: dict[str, _Peer] = {}
        self._senders: dict[str, _Peer] = {}  # By channel.
        self._routes: dict[str, _Route] = {}  # By channel.
        self._keeping: dict[str, _Route] = {}  # The routes that keep payloads.
        # By the hash of a payload: the latest arrivals, and those before.
        self._arrivals: dict[int, _Arrival] = {}
        self._older_arrivals: dict[int, _Arrival] = {}
        self.relays = Relays()

    @property
    def needs_review(self) -> bool:
        """Whether any payloads may have to be sent again."""
        return bool(self._keeping)

    def set_up(self, servers: Iterable[int]) -> None:
        """Note to which servers there is a connection now."""
        self._up = tuple(servers)
        # The next payload of each channel becomes a probe, which chooses that channel's servers anew.
        for route in self._routes.values():
            route.probe_at = -math.inf
            route.full_probe_at = -math.inf
        self.relays.set_up(self._up)

    def servers_for(self, channel: str, payload: bytes, now: float) -> Servers:
        """Return the servers on which to publish a payload."""
        route = self._routes.get(channel) or self._add_route(channel)
        if route is None:
            # The channel names no target. So use all servers, except those to which another one passes payloads on.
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
        """Return what to publish again because its first server is gone or in doubt, as (server, channel, payload)."""
        again: list[tuple[int, str, bytes]] = []
        for channel, route in list(self._keeping.items()):
            route.servers, _ = self._choose(route.target, now)
            kept = route.kept
            while kept:
                sent_at, first, payload = kept[0]
                is_recent = sent_at >= now - _KEPT_SECONDS
                # This payload's server still carries the channel, so the payload and all later ones stay kept.
                if is_recent and route.servers == (first,):
                    break
                kept.popleft()
                if is_recent:
                    again += [(server, channel, payload) for server in route.servers if server != first]
            if not kept:
                del self._keeping[channel]
        return again

    def is_new(self, server: int, channel: str, payload: bytes, now: float) -> bool:
        """Note that a payload has arrived. Return False if another server has brought it too."""
        peer = self._senders.get(channel) or self._add_sender(channel)
        if peer is None:
            # Without a sender, equal payloads are copies only if their servers pass on to each other.
            return self.relays.is_new(server, channel, payload, now)
        peer.heard_at[server] = now
        key = hash((channel, payload))
        arrival = self._arrivals.get(key) or self._older_arrivals.get(key)
        # If one server brings a payload twice, the payload was published twice.
        if arrival is None or server in arrival[1]:
            if len(self._arrivals) >= _ARRIVAL_COUNT:
                self._older_arrivals = self._arrivals
                self._arrivals = {}
            self._arrivals[key] = now, [server]
            return True
        first_at, servers = arrival
        servers.append(server)
        peer.avoided_until[servers[0]] = -math.inf  # The fastest server is never avoided.
        # This server has brought a copy. It is avoided if the copy was late, and else no longer.
        peer.avoided_until[server] = now + AVOID_SECONDS if now - first_at > SLOW_SECONDS else -math.inf
        return False

    def new_among(self, server: int, channel: str, payloads: list[bytes], now: float) -> list[bytes]:
        """Note that payloads have arrived. Return those that no other server has brought too."""
        if _CHANNEL.fullmatch(channel):
            return [payload for payload in payloads if self.is_new(server, channel, payload, now)]
        return self.relays.new_among(server, channel, payloads, now)

    def _probe(self, route: _Route, now: float) -> Servers:
        """Choose a route's servers anew, and return those of its probe.

        Where a peer is not heard, it gets only one probe in AVOID_SECONDS. With more, it would stay on a server that
        drops what it sends.
        """
        route.probe_at = now + PROBE_SECONDS
        route.servers, servers = self._choose(route.target, now)
        # The rare full probe goes also over the servers on which the target is not heard.
        if now >= route.full_probe_at:
            route.full_probe_at = now + AVOID_SECONDS
            return servers
        peer = self._nodes.get(route.target) or self._clients.get(route.target)
        if peer is None:
            return servers  # The target is an audience, or was never heard.
        since = now - _UNHEARD_SECONDS
        return tuple(server for server in servers if server in route.servers or peer.heard_at[server] > since)

    def _choose(self, target: str, now: float) -> tuple[Servers, Servers]:
        """Return the servers for a target's payloads, and those for its probes.

        A slow server gets no probes. So the peer stops hearing this transport there, and leaves that server too.
        The peer has no other way to learn that its own payloads are late.
        """
        if target in _AUDIENCES:
            peers = [node for node in list(self._nodes.values()) if max(node.heard_at) > now - FORGET_SECONDS]
        else:
            peer = self._nodes.get(target) or self._clients.get(target)
            peers = [peer] if peer else []
        # The connected servers that were not slow lately for any of these peers.
        prompt = tuple(server for server in self._up if all(peer.avoided_until[server] <= now for peer in peers))
        for server in prompt:
            # A server has to have brought each peer's latest payloads, however old, so that a dead node rules out no
            # server. It also has to have brought something just now.
            reaches_all = all(peer.heard_at[server] > max(peer.heard_at) - SUSPICION_SECONDS for peer in peers)
            if reaches_all and any(peer.heard_at[server] > now - SUSPICION_SECONDS for peer in peers):
                return (server,), prompt
        # No single server is known to reach the target, so all are used.
        return self._up, self._up

    def _add_route(self, channel: str) -> _Route | None:
        """Make and remember the route of a channel. Return None if the channel names no target and sender."""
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
        """Find and remember the peer that sends on a channel. Return None if the channel names no target and sender."""
        names = _CHANNEL.fullmatch(channel)
        if names is None:
            return None
        if len(self._senders) >= _TABLE_COUNT:
            self._senders = {}
            self._nodes = {}
            self._clients = {}
        target, sender = names.groups()
        peer = _Peer([-math.inf] * self._server_count, [-math.inf] * self._server_count)
        # What is for everyone comes over all servers, also over those that its sender avoids. So such a channel keeps a
        # peer of its own, which has no say in the choice of servers.
        if target != _EVERYONE:
            peers = self._clients if sender.startswith(_CLIENT_PREFIX) else self._nodes
            peer = peers.setdefault(sender, peer)
        self._senders[channel] = peer
        return peer
