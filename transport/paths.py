"""Choose the servers that carry each payload, and drop the copies that arrive. Times are arguments, so the simulator runs this too.

A channel `…:TARGET:from:SENDER` tells on which servers a sender is heard. Nothing else is exchanged, so a peer with one server takes part.

- A payload goes over the first server on which its target was heard just now. If there is none, it goes over all.
- Every PROBE_SECONDS one payload of a channel also goes over the other servers. So receivers learn which work, and which are slow.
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
DOUBT_SECONDS = 0.12
"""A server that has brought nothing from a peer for this long is in doubt. Longer than PROBE_SECONDS, shorter than an election timeout."""
REVIEW_SECONDS = 0.04
"""How often to call review() while `needs_review` is true."""
SLOW_SECONDS = 0.05
"""A server whose copy comes this much later than another's is avoided for AVOID_SECONDS."""
AVOID_SECONDS = 1.0
FORGET_SECONDS = 60.0
"""A node that is silent for this long has no say in the server of an audience."""

_KEPT_SECONDS = 0.25
_KEPT_COUNT = 64
# Larger payloads are not sent again, so that those of a channel stay below the 32 MB at which Redis cuts a subscriber off.
_KEPT_BYTES = 300_000
_UNHEARD_SECONDS = 0.25
# A probe that is due waits this long for a small payload. Under heavy load payloads are few and large, and their copies cost most.
_LARGE_DELAY_SECONDS = 0.12
_SMALL_BYTES = 4096
# Limits each table, since anyone may publish under any name. What is forgotten is in doubt, or is delivered twice.
_TABLE_COUNT = 8192
_ARRIVAL_COUNT = 2048

# The names of actors/channels.py.
_CHANNEL = re.compile(r"redpaxos:\{[^:]{1,80}\}:([^:/]{1,80})(?:/desk|/others)?:from:([^:]{1,80})")
_EVERYONE = "everyone"
_AUDIENCES = ("acceptors", "learners")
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


class Paths:
    """The paths of one transport. One thread may call is_new() while another calls any other method."""

    def __init__(self, server_count: int) -> None:
        self._server_count = server_count
        self._up: Servers = ()
        self._nodes: dict[str, _Peer] = {}
        self._clients: dict[str, _Peer] = {}
        self._senders: dict[str, _Peer] = {}  # By channel.
        self._routes: dict[str, _Route] = {}  # By channel.
        self._keeping: dict[str, _Route] = {}  # The routes that keep payloads.
        # When each payload arrived first and over which servers since, by its hash: the latest ones, and those before.
        self._arrivals: dict[int, tuple[float, list[int]]] = {}
        self._older_arrivals: dict[int, tuple[float, list[int]]] = {}
        self.relays = Relays()

    @property
    def needs_review(self) -> bool:
        """Whether any payloads may have to be sent again."""
        return bool(self._keeping)

    def set_up(self, servers: Iterable[int]) -> None:
        """Note to which servers there is a connection now."""
        self._up = tuple(servers)
        for route in self._routes.values():
            route.probe_at = route.full_probe_at = -math.inf
        self.relays.set_up(self._up)

    def servers_for(self, channel: str, payload: bytes, now: float) -> Servers:
        """Return the servers on which to publish a payload."""
        route = self._routes.get(channel) or self._add_route(channel)
        if route is None:
            return self.relays.announcing
        is_probe = now >= route.probe_at and (
            len(payload) <= _SMALL_BYTES or now >= route.probe_at + _LARGE_DELAY_SECONDS
        )
        servers = self._probe(route, now) if is_probe else route.servers
        if len(servers) == 1 < len(self._up) and len(payload) <= _KEPT_BYTES:
            route.kept.append((now, servers[0], payload))
            self._keeping[channel] = route
        return servers

    def review(self, now: float) -> list[tuple[int, str, bytes]]:
        """Return the payloads to publish again, each after its server and channel, because their first server is gone or in doubt."""
        again: list[tuple[int, str, bytes]] = []
        for channel, route in list(self._keeping.items()):
            route.servers, _ = self._choose(route.target, now)
            kept = route.kept
            while kept and (kept[0][0] < now - _KEPT_SECONDS or route.servers != (kept[0][1],)):
                sent_at, first, payload = kept.popleft()
                if sent_at >= now - _KEPT_SECONDS:
                    again += [(server, channel, payload) for server in route.servers if server != first]
            if not kept:
                del self._keeping[channel]
        return again

    def is_new(self, server: int, channel: str, payload: bytes, now: float) -> bool:
        """Note that a payload has arrived. Return False if another server has brought it too."""
        peer = self._senders.get(channel) or self._add_sender(channel)
        if peer is None:
            return self.relays.is_new(server, channel, payload, now)
        peer.heard_at[server] = now
        key = hash((channel, payload))
        first = self._arrivals.get(key) or self._older_arrivals.get(key)
        if first is None or server in first[1]:
            if len(self._arrivals) >= _ARRIVAL_COUNT:
                self._older_arrivals, self._arrivals = self._arrivals, {}
            self._arrivals[key] = now, [server]
            return True
        first[1].append(server)
        peer.avoided_until[first[1][0]] = -math.inf
        peer.avoided_until[server] = now + AVOID_SECONDS if now - first[0] > SLOW_SECONDS else -math.inf
        return False

    def _probe(self, route: _Route, now: float) -> Servers:
        """Choose a route's servers anew, and return those of its probe.

        Where a peer is not heard, it gets only one probe in AVOID_SECONDS. With more, it would stay on a server that drops what it sends.
        """
        route.probe_at = now + PROBE_SECONDS
        route.servers, servers = self._choose(route.target, now)
        if now >= route.full_probe_at:
            route.full_probe_at = now + AVOID_SECONDS
        elif peer := self._nodes.get(route.target) or self._clients.get(route.target):
            return tuple(
                server
                for server in servers
                if server in route.servers or peer.heard_at[server] > now - _UNHEARD_SECONDS
            )
        return servers

    def _choose(self, target: str, now: float) -> tuple[Servers, Servers]:
        """Return the servers for a target's payloads, and those for its probes.

        A slow server gets no probes. So the peer leaves it too, which cannot see that its own payloads are late.
        """
        if target in _AUDIENCES:
            peers = [node for node in list(self._nodes.values()) if max(node.heard_at) > now - FORGET_SECONDS]
        else:
            peer = self._nodes.get(target) or self._clients.get(target)
            peers = [peer] if peer else []
        prompt = tuple(server for server in self._up if all(peer.avoided_until[server] <= now for peer in peers))
        for server in prompt:
            # Judge a node that is silent on all servers by the servers that delivered its last payloads.
            reaches_all = all(peer.heard_at[server] > max(peer.heard_at) - DOUBT_SECONDS for peer in peers)
            if reaches_all and any(peer.heard_at[server] > now - DOUBT_SECONDS for peer in peers):
                return (server,), prompt
        return self._up, self._up

    def _add_route(self, channel: str) -> _Route | None:
        names = _CHANNEL.fullmatch(channel)
        if names is None:
            return None
        if len(self._routes) >= _TABLE_COUNT:
            self._routes.clear()
        route = self._routes[channel] = _Route("" if names[1] == _EVERYONE else names[1])
        return route

    def _add_sender(self, channel: str) -> _Peer | None:
        names = _CHANNEL.fullmatch(channel)
        if names is None:
            return None
        if len(self._senders) >= _TABLE_COUNT:
            self._senders, self._nodes, self._clients = {}, {}, {}
        target, sender = names.groups()
        peer = _Peer([-math.inf] * self._server_count, [-math.inf] * self._server_count)
        # What is for everyone comes over all servers, also over those that its sender avoids.
        if target != _EVERYONE:
            peer = (self._clients if sender.startswith(_CLIENT_PREFIX) else self._nodes).setdefault(sender, peer)
        self._senders[channel] = peer
        return peer
