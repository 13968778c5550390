"""The gateway's options and listening sockets."""

import ipaddress
import socket
from typing import NamedTuple

from redpaxos.protocol.errors import ConfigurationError

_BACKLOG_COUNT = 1024


class GatewayOptions(NamedTuple):
    """The options of `redpaxos gateway run`. An empty string means unset."""

    listen: str
    redis_server_path: str  # The path of the server's executable.
    users_file: str = ""
    tls_cert_file: str = ""
    tls_key_file: str = ""
    http: str = ""
    deadline_seconds: float | None = None


def listen_on(option: str, address: str, *, only_loopback: bool = False) -> socket.socket:
    """Return a socket that listens on HOST:PORT. Raises ConfigurationError, which names the option."""
    host, _, port = address.rpartition(":")
    is_port = port.isascii() and port.isdigit() and len(port) <= 5 and int(port) < 2**16
    if not host or not is_port:
        raise ConfigurationError(f"{option}: {address!r} is not HOST:PORT, such as 127.0.0.1:6380")
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        # An IPv6 address is given in brackets.
        *_, resolved = socket.getaddrinfo(host.strip("[]"), int(port), family, socket.SOCK_STREAM)[0]
        if only_loopback and not ipaddress.ip_address(resolved[0]).is_loopback:
            problem = f"without --users-file the gateway listens only on loopback addresses, and {host} is not one"
            raise ConfigurationError(f"{option}: {problem}")
        listener = socket.create_server(resolved, family=family, backlog=_BACKLOG_COUNT)
    except (OSError, UnicodeError) as error:
        raise ConfigurationError(f"{option}: cannot listen on {address}: {error}") from error
    listener.setblocking(False)
    return listener


def address_of(listener: socket.socket) -> str:
    """Return HOST:PORT, with the port that the system has chosen for a port of 0."""
    host, port, *_ = listener.getsockname()
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
