"""Paxos for the Redis you already run: `connect` and the errors are what most users import.

For users
    client         proposes values, decides decrees, reads the log
    kv             the key-value store
    locks/         locks with fencing tokens
    machine        calls a state machine of your own
    asyncio/       the same for asyncio
    celery/        a scheduler for Celery's beat
    decisions      the result of a proposal
    errors         the errors, by what became of a request
    node           runs a node
    textbook       the three roles of Paxos, started by hand in one process
    simulation/    simulated clusters, and fixtures for pytest

Inside
    rpc/           sends a client's requests and receives the answers
    backup/        writes a backup, and restores it
    membership     adds or replaces a member
    config         the configuration file
    redis_server   starts a Redis server for the demo and the tests
    monitoring/    a node's metrics, probes, page and early warnings
    cli/           the command line
    demo/          shows how three nodes survive the loss of their leader

Parts that lie at the top of the repository
    paxos/         the protocol, pure
    actors/        the Pykka actors that run it
    transport/     carries their messages
"""

from typing import TYPE_CHECKING

from redpaxos.errors import (
    AddressError,
    ForgottenError,
    HistoryLostError,
    IdUsedError,
    LockLostError,
    NodeFailedError,
    NotDoneError,
    OutcomeUnknownError,
    RedpaxosError,
    RejectedError,
    TrimmedError,
    UndecidedError,
)

if TYPE_CHECKING:
    from redpaxos.client import Client
    from redpaxos.transport.open import Servers

__all__ = [
    "AddressError",
    "ForgottenError",
    "HistoryLostError",
    "IdUsedError",
    "LockLostError",
    "NodeFailedError",
    "NotDoneError",
    "OutcomeUnknownError",
    "RedpaxosError",
    "RejectedError",
    "TrimmedError",
    "UndecidedError",
    "connect",
]


def connect(url: "Servers", *, cluster: str, secret: bytes = b"") -> "Client":
    """Return a client of a cluster. Close it when done, or use it in a `with`.

    - `url` is the Redis that the cluster uses: redis://, rediss://, unix://, sentinel:// or sentinels://, or a client of redis-py, whose
      settings are copied. It may be unreachable at first. Of a list of these, any one that works suffices.
    - `cluster` is the cluster's name, and `secret` its secret, if it has one: the bytes of the file, whose last line end does not count.

    A forked process cannot use the client, and has to connect itself. Raises AddressError if the URL or the name is invalid, RejectedError
    if the secret is not bytes, and NotDoneError if an ACL of Redis refuses the client's channel.
    """
    from redpaxos.actors.channels import check_name
    from redpaxos.client import Client
    from redpaxos.paxos.errors import ConfigurationError
    from redpaxos.transport.base import TransportError, TransportUrlError
    from redpaxos.transport.open import open_transport

    if not isinstance(secret, bytes):
        raise RejectedError(f"the secret is bytes, found {type(secret).__name__}")
    try:
        check_name("cluster", cluster)
        transport = open_transport(url)
    except (ConfigurationError, TransportUrlError) as error:
        raise AddressError(str(error)) from error
    except TransportError as error:
        raise NotDoneError(str(error)) from error
    try:
        return Client(transport, cluster, secret=secret)
    except TransportError as error:
        transport.close()
        raise NotDoneError(str(error)) from error
