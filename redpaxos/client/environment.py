"""Find the cluster that a client connects to.

Arguments come first, then the environment, then the configuration file, and last the defaults. A test cluster that was
made the default takes the place of the last three.
"""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from datetime import timedelta
from functools import partial
from typing import Any, NamedTuple, Self

from redpaxos.channels.names import check_name
from redpaxos.client import Client
from redpaxos.config.options import secret_in, servers_in, timeout_in
from redpaxos.errors import AddressError, NotDoneError
from redpaxos.protocol.errors import ConfigurationError
from redpaxos.protocol.messages.codec import Secret
from redpaxos.protocol.store.cluster_id import checked_cluster_id
from redpaxos.rpc.futures import TIMEOUT_SECONDS, checked_seconds
from redpaxos.transport.base import Transport, TransportError, TransportUrlError
from redpaxos.transport.custom import OwnTransport, open_own
from redpaxos.transport.open import Servers, open_transport

DEFAULT_REDIS = "redis://localhost:6379"

Connector = Callable[[float | timedelta, str], Client]
"""Returns a new client of a test cluster, given its timeout and the cluster id that it requires."""

# Not a context variable, because an application connects on threads that its test has not started.
_default_connectors: list[Connector] = []


@contextmanager
def as_default(connector: Connector) -> Iterator[None]:
    """Send every client of this process that names no server to a test cluster. The latest call takes precedence."""
    _default_connectors.append(connector)
    try:
        yield
    finally:
        _default_connectors.remove(connector)


def default_connector() -> Connector | None:
    """Return the connector of the test cluster that is the default, if any."""
    return next(reversed(_default_connectors), None)


class Target(NamedTuple):
    """A cluster, and how a client reaches it."""

    servers: Servers
    cluster: str
    secret: Secret
    timeout: float
    cluster_id: str

    def __repr__(self) -> str:
        """Omit the secret and the URLs, which may contain passwords."""
        return f"<Target {self.cluster!r}>"

    @classmethod
    def find(
        cls,
        options: dict[str, Any],
        url: Servers | None,
        cluster: str | None,
        secret: bytes | None,
        timeout: float | timedelta | None,
    ) -> Self:
        """Fill in and validate the arguments of connect(), using the options from config.read_options()."""
        try:
            if cluster is None and "cluster" not in options:
                raise ConfigurationError("no cluster name is configured: set REDPAXOS_CLUSTER, or pass cluster=NAME")
            cluster = options["cluster"] if cluster is None else cluster
            check_name("cluster", cluster)
            # The id in the environment belongs to the name in the environment.
            is_same_cluster = options.get("cluster", cluster) == cluster
            cluster_id = checked_cluster_id(options.get("cluster_id", "") if is_same_cluster else "")
            keys = secret_in(options if secret is None else options | {"secret": secret})
            timeout = timeout_in(options, TIMEOUT_SECONDS) if timeout is None else timeout
            servers = servers_in(options, options.get("redis", DEFAULT_REDIS) if url is None else url)
        except ConfigurationError as error:
            raise AddressError(str(error)) from error
        return cls(servers, cluster, keys, checked_seconds("timeout", timeout), cluster_id)

    def connect(self, transport: OwnTransport | None = None) -> Client:
        """Return a client of the cluster, using this transport if one is given, and the servers otherwise."""
        opener = partial(open_transport, self.servers) if transport is None else partial(open_own, transport)
        return connect_over(opener, self.cluster, self.secret, self.timeout, self.cluster_id)


def connect_over(
    open_transport: Callable[[], Transport], cluster: str, secret: Secret, timeout: float | timedelta, cluster_id: str
) -> Client:
    """Return a client over a new transport.

    Raises AddressError if the transport's URL is invalid, and NotDoneError if the transport refuses the client.
    """
    try:
        with ExitStack() as undo:
            transport = undo.enter_context(closing(open_transport()))
            client = Client(transport, cluster, secret=secret, timeout=timeout, cluster_id=cluster_id)
            undo.pop_all()  # From now on the client closes the transport.
    except TransportUrlError as error:
        raise AddressError(str(error)) from error
    except TransportError as error:
        raise NotDoneError(str(error)) from error
    return client
