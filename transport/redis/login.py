"""Connect and log in with redis-py.

- Every wait has a bound. For the look-up of the server's name that is the system's bound.
- The errors of redis-py are translated here, and go no further.
"""

from typing import Any

import redis

from redpaxos.transport.base import TransportDownError
from redpaxos.transport.redis.address import Address
from redpaxos.transport.redis.explanations import explain_failure, explain_reply


def connect(address: Address) -> Any:
    """Open a connection, and log in. Raises TransportDownError if that fails."""
    connection = address.connection_class(**address.settings)
    try:
        connection.connect()
    except (redis.RedisError, OSError, ValueError) as error:
        free(connection)
        raise TransportDownError(f"cannot connect: {explain_failure(error, connection)}") from None
    return connection


def connect_to_publish(address: Address, heartbeat: bytes) -> Any:
    """Open a connection that may publish on the heartbeat channel. Raises TransportDownError if there is none."""
    connection = connect(address)
    reply = ask(connection, "PUBLISH", heartbeat, b"")
    if isinstance(reply, redis.ResponseError):
        close(connection)
        raise TransportDownError(f"cannot publish: {explain_reply(str(reply))}")
    return connection


def ask(connection: Any, *command: str | bytes) -> Any:
    """Send a command on a new connection, and return the reply, which is a redis.ResponseError if the server refuses.

    Closes the connection and raises TransportDownError if there is no reply.
    """
    try:
        connection.send_command(*command)
        return connection.read_response()
    except redis.ResponseError as error:
        return error
    except (redis.RedisError, OSError) as error:
        close(connection)
        raise TransportDownError(f"cannot connect: {explain_failure(error, connection)}") from None


def is_replica(connection: Any) -> bool:
    """Return whether the server is a replica whose publishers reach only its own subscribers, as far as it says so."""
    reply = ask(connection, "HELLO", "2")
    # In a cluster, replicas pass on what is published.
    return isinstance(reply, list) and b"replica" in reply and b"cluster" not in reply


def close(connection: Any) -> None:
    """Close a connection, and free its buffers."""
    connection.disconnect()
    free(connection)


def free(connection: Any) -> None:
    """Free the buffers of a closed connection.

    The parser has a buffer of 64 KB and refers to itself, so only the garbage collector would free it. A node seldom runs that, and would
    collect thousands of buffers while the server is away for an hour.
    """
    parser = getattr(connection, "_parser", None)
    if hasattr(parser, "__dict__"):
        vars(parser).clear()
