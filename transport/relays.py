"""Know which servers pass on to each other what is published. Such a pair of servers is a relay.

The nodes of a Redis Cluster are relays, and so is a primary with a replica. On a channel that names no sender, equal
payloads are different messages, unless such servers each bring one. A transport finds the relays by its own
heartbeats. Times are arguments.
"""

from collections import Counter

# After so many heartbeats in a row that were not passed on, a relay is not relied on, and then forgotten.
_DOUBT_COUNT = 3
_FORGET_COUNT = 10
COPY_SECONDS = 3.0
"""A copy is expected for this long at least, and for three times as long at most."""


class Relays:
    """The relays between the servers of one transport, for its reading thread."""

    def __init__(self) -> None:
        # The servers to which there is a connection now.
        self._up: tuple[int, ...] = ()
        # For each source and target, the heartbeats since one was passed on.
        self._missed: dict[tuple[int, int], int] = {}
        # For each server with a relay, all servers that relays connect it to, and itself.
        self._related: dict[int, set[int]] = {}
        # How many copies each server has yet to bring of each payload, by its hash: the latest ones, and those before.
        self._expected: Counter[tuple[int, int]] = Counter()
        self._older_expected: Counter[tuple[int, int]] = Counter()
        self._expected_since = 0.0  # When `_expected` was begun anew.
        self.announcing: tuple[int, ...] = ()  # The servers that together reach the subscribers of all.

    def set_up(self, servers: tuple[int, ...]) -> None:
        """Note to which servers there is a connection now. Relays outlast connections."""
        self._up = servers
        self._update()

    def note_heartbeat(self, source: int, target: int) -> None:
        """Note that `target` has delivered a heartbeat that was published on `source`, which may be the same."""
        if source != target:
            self._missed[source, target] = 0
        else:
            # The heartbeat counts as missed at each connected target, until that target delivers it too.
            for relay_source, relay_target in self._missed:
                if relay_source == source and relay_target in self._up:
                    self._missed[relay_source, relay_target] += 1
        self._update()

    def is_new(self, server: int, channel: str, payload: bytes, now: float) -> bool:
        """Return False if a payload is the copy of one that a related server has brought."""
        if server not in self._related:
            return True  # No other server passes payloads to or from this one.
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
        # The payload is new, so each related server is expected to bring one copy of it.
        self._expected.update((other, key) for other in self._related[server] if other != server)
        return True

    def new_among(self, server: int, channel: str, payloads: list[bytes], now: float) -> list[bytes]:
        """Return the payloads for which is_new() holds."""
        if server not in self._related:
            return payloads
        return [payload for payload in payloads if self.is_new(server, channel, payload, now)]

    def _update(self) -> None:
        """Forget dead relays, group the related servers, and leave out of `announcing` what a sure relay reaches."""
        self._missed = {pair: count for pair, count in self._missed.items() if count < _FORGET_COUNT}
        self._related = {}
        for source, target in self._missed:
            related = self._related.get(source, {source}) | self._related.get(target, {target})
            self._related.update(dict.fromkeys(related, related))
        announcing = list(self._up)
        # Of two servers that pass on to each other, the one that the user has listed first stays. A pair without a
        # relay gets the default, and so counts as in doubt.
        for target in reversed(self._up):
            if any(self._missed.get((source, target), _DOUBT_COUNT) < _DOUBT_COUNT for source in announcing):
                announcing.remove(target)
        self.announcing = tuple(announcing)
