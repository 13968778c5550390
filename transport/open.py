"""Open a transport to the servers that a user names."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, TypeAlias

from redpaxos.transport.base import ServerTransport

if TYPE_CHECKING:
    from redis import Redis, RedisCluster

Server: TypeAlias = "str | Redis | RedisCluster"
Servers: TypeAlias = "Server | Sequence[Server]"
"""A URL, several with spaces between them, a client of redis-py, or a list of these."""


def open_transport(servers: Servers) -> ServerTransport:
    """Open a transport over these servers, any one of which suffices. They may be unreachable at first.

    Raises TransportUrlError, with a message of one line, if a URL or a client cannot be used.
    """
    # redis-py is imported here and not before, because that takes a quarter of a second.
    from redpaxos.transport.redis.threaded import open_servers

    return open_servers(servers)
