"""Find the client for code that is set up before a fork, and runs after it."""

import os
import reprlib
from collections.abc import Callable
from typing import TYPE_CHECKING, TypeAlias, cast

import redpaxos
from redpaxos.client import Client
from redpaxos.errors import RejectedError

if TYPE_CHECKING:
    import redpaxos.asyncio

Cluster: TypeAlias = "Client | redpaxos.asyncio.Client | Callable[[], Client] | None"

_clients: dict[tuple[int, Callable[[], Client]], Client] = {}
"""The clients that jobs have connected, by process id and by the function that made them."""


def checked_cluster(cluster: Cluster) -> Cluster:
    """Return the argument. Raises RejectedError if it cannot lead to a client."""
    if not (cluster is None or callable(cluster) or hasattr(cluster, "lock")):
        raise RejectedError(f"cluster is a client, or a function that connects, found {type(cluster).__name__}")
    return cluster


def client_of(cluster: Cluster) -> Client:
    """Return the client for threads behind a client, or the one that this process has made with this function."""
    if cluster is not None and not callable(cluster):
        return cast(Client, getattr(cluster, "_wrapped", cluster))
    connect: Callable[..., Client] = cluster or redpaxos.connect
    if (made_by := (os.getpid(), connect)) not in _clients:
        client = connect()
        if not isinstance(client, Client):
            raise RejectedError(f"the function that connects returns a client of redpaxos.connect(), found {reprlib.repr(client)}")
        if _clients.setdefault(made_by, client) is not client:
            client.close()  # Another thread was faster.
    return _clients[made_by]
