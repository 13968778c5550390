"""Track which servers forward published messages to each other. Such a pair of servers is a *relay*.

Any two nodes of a Redis Cluster form a relay, and so do a primary and its replica. On a channel that names no sender,
equal payloads are distinct messages, unless they arrive through different servers of a relay. A transport detects
relays with its own heartbeats. Callers pass in the time.
"""

from collections import Counter

# After this many consecutive heartbeats that were not forwarded, a relay is first suspected, and then forgotten.
_SUSPECT_COUNT = 3
_FORGET_COUNT = 10
COPY_SECONDS = 3.0
"""A duplicate is expected for at least this long, and for at most three times as long."""


class Relays:
    """The relays between the servers of one transport, for its reading thread."""

    def __init__(self) -> None:
        # The servers that are currently connected.
        self._up: tuple[int, ...] = ()
        # For each source and target, the number of heartbeats since one was last forwarded.
        self._missed: dict[tuple[int, int], int] = {}
        # For each server with a relay, all servers that relays connect it to, and itself.
        self._related: dict[int, set[int]] = {}
        # How many duplicates of each payload, by hash, each server has yet to deliver: the current and the previous
        # generation.
        self._expected: Counter[tuple[int, int]] = Counter()
        self._older_expected: Counter[tuple[int, int]] = Counter()
        self._expected_since = 0.0  # When `_expected` was last reset.
        self.announcing: tuple[int, ...] = ()  # The servers that together reach all subscribers.

    def set_up(self, servers: tuple[int, ...]) -> None:
        """Record which servers are currently connected. Relays are remembered across reconnects."""
        self._up = servers
        self._update()

    def note_heartbeat(self, source: int, target: int) -> None:
        """Record that `target` delivered a heartbeat that was published on `source`, which may be the same server."""
        if source != target:
            self._missed[source, target] = 0
        else:
            # The heartbeat counts as missed at each connected target, until that target delivers it too.
            for relay_source, relay_target in self._missed:
                if relay_source == source and relay_target in self._up:
                    self._missed[relay_source, relay_target] += 1
        self._update()

    def is_new(self, server: int, channel: str, payload: bytes, now: float) -> bool:
        """Return False if another server has already delivered this payload, and relays connect the two servers."""
        if server not in self._related:
            return True  # No other server forwards payloads to or from this one.
        seconds = now - self._expected_since
        # Expectations age in two tables: the older one is dropped, and after a long pause both are.
        if seconds > COPY_SECONDS:
            self._older_expected = self._expected if seconds < 2 * COPY_SECONDS else Counter()
            self._expected = Counter()
            self._expected_since = now
        key = hash((channel, payload))
        for expected in (self._older_expected, self._expected):
            if expected[server, key]:
                expected[server, key] -= 1
                return False
        # The payload is new, so each related server is expected to deliver one copy of it.
        self._expected.update((other, key) for other in self._related[server] if other != server)
        return True

    def new_among(self, server: int, channel: str, payloads: list[bytes], now: float) -> list[bytes]:
        """Return the payloads for which is_new() holds."""
        if server not in self._related:
            return payloads
        return [payload for payload in payloads if self.is_new(server, channel, payload, now)]

    def _update(self) -> None:
        """Drop dead relays, and group the servers that relays connect.

        Then recompute `announcing`, the servers that together reach all subscribers. A server is omitted if an included
        server forwards messages to it over a healthy relay.
        """
        self._missed = {pair: count for pair, count in self._missed.items() if count < _FORGET_COUNT}
        self._related = {}
        for source, target in self._missed:
            related = self._related.get(source, {source}) | self._related.get(target, {target})
            self._related.update(dict.fromkeys(related, related))
        announcing = list(self._up)
        # Of two servers that forward to each other, keep the one that the user listed first. A pair without a relay
        # gets the default, and so counts as suspected.
        for target in reversed(self._up):
            if any(self._missed.get((source, target), _SUSPECT_COUNT) < _SUSPECT_COUNT for source in announcing):
                announcing.remove(target)
        self.announcing = tuple(announcing)
