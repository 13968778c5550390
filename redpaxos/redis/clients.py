"""Find the shared cluster client that has the address and credentials of a redis-py client."""

import os
from collections.abc import Hashable
from contextlib import suppress
from functools import partial
from typing import Any

import redis
import redis.asyncio
from redis.credentials import UsernamePasswordCredentialProvider

from redpaxos.client import Client
from redpaxos.client.shared import shared_client
from redpaxos.config.options import variable_of
from redpaxos.errors import AddressError, NotDoneError
from redpaxos.transport.base import TransportUrlError
from redpaxos.transport.redis.address import addresses_of_client

_CONNECTIONS: dict[type, Any] = {
    redis.asyncio.Connection: redis.Connection,
    redis.asyncio.SSLConnection: redis.SSLConnection,
    redis.asyncio.UnixDomainSocketConnection: redis.UnixDomainSocketConnection,
}
_SETTINGS = ("host", "port", "path", "username", "password", "credential_provider", "ssl_")
"""The name prefixes of the settings for address and credentials, in both synchronous and asyncio clients."""
_PROBE_SECONDS = 1.0


def client_for(server: Any, cluster: str | None) -> Client:
    """Return this process's shared client of the cluster.

    The client connects through the Redis that the environment names, or else through `server`.
    """
    return shared_client(cluster, login_of(server), partial(_checked_server, server))


def login_of(server: Any) -> Hashable:
    """Return a value that is equal for redis-py clients with the same server and credentials.

    Returns None if the environment names the cluster's Redis, in which case `server` is not used.
    """
    if os.environ.get(variable_of("redis")):
        return None
    pool: Any = getattr(server, "connection_pool", None)
    # The pool of a Sentinel client has settings too, but they do not name its server.
    has_one_server = hasattr(pool, "connection_kwargs") and not hasattr(pool, "sentinel_manager")
    if has_one_server:
        return pool.connection_class.__name__, _fingerprint(pool.connection_kwargs)
    with suppress(TransportUrlError):  # Connecting raises that again, unless the configuration file names the servers.
        # A client without a single server, such as one of Sentinel, is identified by all its addresses.
        addresses = [each for address in addresses_of_client(server) for each in (address, *address.sentinels)]
        return tuple((address.service, _fingerprint(address.settings)) for address in addresses)
    return type(server).__name__  # The address of this client cannot be read.


def _fingerprint(settings: dict[str, Any]) -> Hashable:
    """Return the address and credential settings of a connection, in a hashable form."""
    return frozenset(
        (name, _comparable(value))
        for name, value in settings.items()
        if value is not None and name.startswith(_SETTINGS)
    )


def _comparable(value: Any) -> Hashable:
    """Return a setting in a hashable form that is equal for equal credentials."""
    if type(value) is UsernamePasswordCredentialProvider:
        return value.username, value.password
    return value if isinstance(value, Hashable) else repr(value)


def _checked_server(server: Any) -> Any:
    """Return a synchronous client for the cluster's messages. Raises NotDoneError if `server` is a gateway."""
    client = _for_threads(server)
    if _is_gateway(client):
        raise NotDoneError(
            "this Redis client points at a redpaxos gateway, which does not carry the cluster's messages. "
            "To share a lock with the gateway's other clients, use redis-py's own lock on this client. "
            "To keep the drop-in Lock, which does not exclude their libraries' locks, "
            "set REDPAXOS_REDIS to the Redis server that the nodes use"
        )
    return client


def _is_gateway(client: Any) -> bool:
    """Ask the server whether it is a gateway. A separate connection avoids the client's timeout and retries."""
    pool: Any = getattr(client, "connection_pool", None)
    if getattr(pool, "connection_class", None) not in (redis.Connection, redis.SSLConnection):
        return False
    # The transport reports an unreachable server or bad credentials, and an ACL may forbid INFO.
    with suppress(Exception):
        timeouts = {"socket_timeout": _PROBE_SECONDS, "socket_connect_timeout": _PROBE_SECONDS}
        connection = pool.connection_class(**_settings_of(pool), **timeouts)
        try:
            connection.send_command("INFO", "server")
            return "redpaxos_version:" in str(connection.read_response())
        finally:
            connection.disconnect()
    return False


def _settings_of(pool: Any) -> dict[str, Any]:
    return {name: value for name, value in pool.connection_kwargs.items() if name.startswith(_SETTINGS)}


def _for_threads(server: Any) -> Any:
    """Return a synchronous redis-py client with the same address and credentials as `server`."""
    # A test may have replaced the short names of these classes, such as `redis.Redis`.
    if not isinstance(server, redis.asyncio.client.Redis | redis.asyncio.cluster.RedisCluster):
        return server
    pool: Any = getattr(server, "connection_pool", None)
    kind = _CONNECTIONS.get(getattr(pool, "connection_class", object))
    if kind is None:
        raise AddressError(
            "cannot copy the address of this redis.asyncio client: set REDPAXOS_REDIS, or pass cluster=CLIENT"
        )
    return redis.client.Redis(connection_pool=redis.ConnectionPool(connection_class=kind, **_settings_of(pool)))
