"""Provide the network of the fixture `redpaxos_network`."""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any

from redpaxos.actors.textbook.cleanup import stopping_new_actors
from redpaxos.actors.textbook.runtime import ChangedSettings
from redpaxos.admin.health import Health
from redpaxos.testing.cluster import opener_for
from redpaxos.testing.fake_server import new_fakeredis
from redpaxos.testing.json_channels import JsonChannels
from redpaxos.textbook import Network, memory_network


@dataclass(frozen=True, kw_only=True, eq=False)
class LocalNetwork(Network):
    """A network with the `server`, publish(), chosen() and rejected() of a LocalCluster."""

    server: Any = field(repr=False)
    """With the transport "fakeredis", its `FakeServer`, for `FakeRedis(server=…)`; otherwise None."""
    _json_channels: JsonChannels = field(repr=False)

    def publish(self, proposal: Any) -> None:
        """Publish a proposal such as `{"value": 1}` on the JSON channel `propose`, over any transport."""
        self._json_channels.publish(proposal)

    def chosen(self, *, timeout: float | timedelta = 30.0) -> Any:
        """Return the next unread message on the JSON channel `chosen`. Messages are kept from the network's start.

        Raises TimeoutError if none arrives.
        """
        return self._json_channels.take("chosen", timeout, self._health)

    def rejected(self, *, timeout: float | timedelta = 30.0) -> Any:
        """Return the next message of the JSON channel `rejected`, as chosen() does."""
        return self._json_channels.take("rejected", timeout, self._health)

    def _health(self) -> Health:
        return Health(self._connected_reports())


@contextmanager
def local_network(transport: Any, settings: ChangedSettings) -> Iterator[LocalNetwork]:
    """Yield a new network, and then stop the actors that have started meanwhile. The arguments are LocalCluster's."""
    server, client = new_fakeredis() if transport == "fakeredis" else (None, transport)
    plain = memory_network() if transport == "memory" else Network(opener_for(client))
    with closing(plain()) as listening, stopping_new_actors():
        channels = JsonChannels(listening, plain.cluster)
        yield LocalNetwork(plain.connect, plain.cluster, node_settings=settings, server=server, _json_channels=channels)
