"""Find the shared client that has the address and the login of a client of redis-py."""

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
from redpaxos.config import variable_of
from redpaxos.errors import AddressError
from redpaxos.transport.base import TransportUrlError
from redpaxos.transport.redis.address import addresses_of_client

_CONNECTIONS: dict[type, Any] = {
    redis.asyncio.Connection: redis.Connection,
    redis.asyncio.SSLConnection: redis.SSLConnection,
    redis.asyncio.UnixDomainSocketConnection: redis.UnixDomainSocketConnection,
}
_SETTINGS = ("host", "port", "path", "username", "password", "credential_provider", "ssl_")
"""The beginnings of the settings that make up an address and a login, for threads and for asyncio alike."""


def client_for(server: Any, cluster: str | None) -> Client:
    """Return this process's client of the cluster. It uses the Redis that the environment names, or else `server`."""
    return shared_client(cluster, login_of(server), partial(_for_threads, server))


def login_of(server: Any) -> Hashable:
    """Return what two clients of redis-py have in common if they log in alike, at the same server; None if that is not used."""
    if os.environ.get(variable_of("redis")):
        return None
    pool: Any = getattr(server, "connection_pool", None)
    if hasattr(pool, "connection_kwargs") and not hasattr(pool, "sentinel_manager"):
        return pool.connection_class.__name__, _fingerprint(pool.connection_kwargs)
    with suppress(TransportUrlError):  # Connecting raises that again, unless the configuration file names the servers.
        addresses = addresses_of_client(server)
        return tuple(
            (each.service, _fingerprint(each.settings))
            for address in addresses
            for each in (address, *address.sentinels)
        )
    return type(server).__name__


def _fingerprint(settings: dict[str, Any]) -> Hashable:
    return frozenset(
        (name, _comparable(value))
        for name, value in settings.items()
        if value is not None and name.startswith(_SETTINGS)
    )


def _comparable(value: Any) -> Hashable:
    if type(value) is UsernamePasswordCredentialProvider:
        return value.username, value.password
    return value if isinstance(value, Hashable) else repr(value)


def _for_threads(server: Any) -> Any:
    """Return a client of redis-py for threads, with the address and login of this one."""
    if not isinstance(server, redis.asyncio.Redis | redis.asyncio.RedisCluster):
        return server
    pool: Any = getattr(server, "connection_pool", None)
    if (kind := _CONNECTIONS.get(getattr(pool, "connection_class", object))) is None:
        raise AddressError(
            "cannot copy the address of this client of redis.asyncio: set REDPAXOS_REDIS, or pass cluster=CLIENT"
        )
    settings = {name: value for name, value in pool.connection_kwargs.items() if name.startswith(_SETTINGS)}
    return redis.Redis(connection_pool=redis.ConnectionPool(connection_class=kind, **settings))
