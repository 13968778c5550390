"""Hold the settings with which redis-py connects to a server, and copy them from a user's client, which stays as it is."""

from dataclasses import dataclass, field, replace
from inspect import signature
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.connection import AbstractConnection
from redis.retry import Retry
from redis.sentinel import SentinelConnectionPool

from redpaxos.transport.base import TransportUrlError

# redis-py would send its own name first and ignore the answer, in which a server that refuses to serve says why.
_HAS_DRIVER_INFO = "driver_info" in signature(AbstractConnection.__init__).parameters
_NO_NAME = {"driver_info": None} if _HAS_DRIVER_INFO else {"lib_name": None, "lib_version": None}
# The beginnings of the settings that tie a connection to the pool or client that it came from.
_OF_THE_POOL = ("connection_pool", "maint", "orig_", "oss_cluster", "himport", "cache", "parser_class")
_CLUSTER_NODE_COUNT = 3

IO_SECONDS = 1.0
"""How long connecting or logging in may make no progress before the connection is given up."""


@dataclass(frozen=True)
class Address:
    """How to connect to one server. If it has Sentinels, they know the host and port of the service's primary."""

    connection_class: Any
    settings: dict[str, Any] = field(repr=False)
    sentinels: tuple["Address", ...] = ()
    service: str = ""

    @property
    def name(self) -> str:
        """The address for messages, without credentials."""
        if self.sentinels:
            return f"{','.join(sentinel.name for sentinel in self.sentinels)}/{self.service}"
        return str(self.settings.get("path") or f"{self.settings.get('host', 'localhost')}:{self.settings.get('port', 6379)}")

    @property
    def is_fake(self) -> bool:
        """Whether fakeredis plays the server."""
        return any(kind.__module__.startswith("fakeredis") for kind in self.connection_class.__mro__)

    def at(self, host: str, port: int) -> "Address":
        """Return the address of another server with the same settings."""
        return Address(self.connection_class, self.settings | {"host": host, "port": port})


def make_address(connection_class: Any, given: dict[str, Any]) -> Address:
    """Return an address with our settings over the user's. Raises the error of redis-py if it could never make a connection."""
    settings = {name: value for name, value in given.items() if not name.startswith(_OF_THE_POOL)}
    settings.update(
        retry=Retry(NoBackoff(), 0),  # Retries hide for how long the server was away.
        retry_on_error=[],
        retry_on_timeout=False,
        socket_timeout=IO_SECONDS,
        socket_connect_timeout=IO_SECONDS,
        health_check_interval=0,
        decode_responses=False,
        protocol=2,
        db=0,  # Pub/sub knows no databases, and SELECT may be forbidden.
        **_NO_NAME,
    )
    if issubclass(connection_class, redis.SSLConnection):
        # redis-py before 6 would accept a certificate for any host.
        settings.setdefault("ssl_check_hostname", settings.get("ssl_cert_reqs", "required") not in ("none", None, 0))
        # Without a password, OpenSSL would ask for one on the terminal.
        settings.setdefault("ssl_password", "")
        if settings.get("ssl_keyfile") and not settings.get("ssl_certfile"):
            raise ValueError("ssl_keyfile needs ssl_certfile")
    connection_class(**settings)  # Does not connect yet, but raises an error for invalid settings.
    return Address(connection_class, settings)


def addresses_of_client(client: Any) -> list[Address]:
    """Return the server of a redis-py client, or some nodes of a cluster client. Raises TransportUrlError for any other object."""
    kind = type(client)
    try:
        if isinstance(client, redis.RedisCluster):
            return _cluster_nodes(client)
        if isinstance(client, redis.Redis):
            return [_address_of_pool(client.connection_pool)]
    except (ValueError, TypeError, redis.RedisError):
        raise TransportUrlError(f"cannot use this {kind.__name__}: redis-py makes no connection with its settings") from None
    if kind.__module__.startswith("redis.asyncio"):
        raise TransportUrlError("cannot use a client of redis.asyncio: give its URL or a redis.Redis, which blocks no event loop here")
    if isinstance(client, redis.Sentinel):
        raise TransportUrlError("cannot use a Sentinel without a service: give sentinel.master_for(SERVICE)")
    raise TransportUrlError(f"expected a URL such as redis://localhost:6379 or a redis.Redis, found an object of type {kind.__name__}")


def _address_of_pool(pool: Any) -> Address:
    if not isinstance(pool, SentinelConnectionPool):
        return make_address(pool.connection_class, pool.connection_kwargs)
    plain_class = redis.SSLConnection if issubclass(pool.connection_class, redis.SSLConnection) else redis.Connection
    sentinels = tuple(_address_of_pool(sentinel.connection_pool) for sentinel in pool.sentinel_manager.sentinels)
    if not sentinels:
        raise TransportUrlError("cannot use a Sentinel with an empty list of addresses")
    return replace(make_address(plain_class, pool.connection_kwargs), sentinels=sentinels, service=pool.service_name)


def _cluster_nodes(client: Any) -> list[Address]:
    """Return a few nodes, primaries first. Each node of a Redis Cluster passes on to all others what is published."""
    nodes = sorted(client.get_nodes(), key=lambda node: (node.server_type != "primary", node.name))[:_CLUSTER_NODE_COUNT]
    pools = [client.get_redis_connection(node).connection_pool for node in nodes]
    return [
        make_address(pool.connection_class, pool.connection_kwargs | {"redis_connect_func": client.user_on_connect_func}) for pool in pools
    ]
