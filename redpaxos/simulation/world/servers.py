"""Simulate several Redis servers. Each endpoint chooses among them with the production code in transport/paths.py.

An endpoint's `paths` object tracks which servers are up, and which payloads to send again.
"""

import math
from collections.abc import Callable

from msgspec import Struct

from redpaxos.simulation.world.world import World
from redpaxos.transport.paths import REVIEW_SECONDS, Paths
from redpaxos.transport.redis.heartbeat import SILENCE_SECONDS


class Outage(Struct, frozen=True):
    """A period in which one server is slow or unreachable for the named endpoints, or for all if none are named."""

    server: int
    names: tuple[str, ...]
    start: float
    end: float
    # The extra delay of payloads, capped at the end of the outage. If it is infinite, they are lost.
    delay_seconds: float = math.inf
    # After this time the endpoints know that they have no connection.
    noticed_seconds: float = SILENCE_SECONDS


class Connections:
    """The connections of one endpoint to all servers."""

    def __init__(self, world: World, name: str, server_count: int, outages: list[Outage]) -> None:
        self._world = world
        self._name = name
        self._servers = range(server_count)
        self._outages = outages
        # The servers last reported to `paths` as connected.
        self._up: list[int] = []
        self._is_review_due = False
        self.paths = Paths(server_count)

    def is_connected(self) -> bool:
        """Return whether the endpoint believes that any server is reachable, and report changes to `paths`."""
        gone = {
            outage.server
            for outage in self._present_outages()
            if self._world.now >= outage.start + outage.noticed_seconds
        }
        up = [server for server in self._servers if server not in gone]
        if up != self._up:
            self._up = up
            self.paths.set_up(up)
        return bool(up)

    def delay_seconds(self, server: int) -> float:
        """Return the extra delay of a payload between the endpoint and a server, or infinity if the payload is lost."""
        # Each outage gives its delay and the time until it ends. A delayed payload arrives at that end at the latest.
        delays = [
            (outage.delay_seconds, outage.end - self._world.now)
            for outage in self._present_outages()
            if outage.server == server
        ]
        return max((delay if math.isinf(delay) else min(delay, left) for delay, left in delays), default=0.0)

    def review_later(self, publish: Callable[[int, str, bytes], None]) -> None:
        """Republish payloads whose server may have failed, as a transport's thread does.

        One check is scheduled at a time. The checks repeat for as long as `paths` has payloads that it may have to
        resend.
        """

        def review() -> None:
            self._is_review_due = False
            # Called for its effect: it tells `paths` which servers are up.
            self.is_connected()
            for again in self.paths.review(self._world.now):
                publish(*again)
            self.review_later(publish)

        if self.paths.needs_review and not self._is_review_due:
            self._is_review_due = True
            self._world.after(REVIEW_SECONDS, review)

    def _present_outages(self) -> list[Outage]:
        return [
            outage
            for outage in self._outages
            if self._world.now < outage.end and (not outage.names or self._name in outage.names)
        ]
