"""Find the cluster that a client connects to: by its arguments, the environment, the configuration file or the default, in this order."""

import math
import os
from pathlib import Path
from typing import Any, NamedTuple, Self

from redpaxos.actors.channels import check_name
from redpaxos.client import Client
from redpaxos.config import read_config
from redpaxos.errors import AddressError, NotDoneError, RejectedError
from redpaxos.paxos.errors import ConfigurationError
from redpaxos.rpc.futures import TIMEOUT_SECONDS, checked_seconds
from redpaxos.transport.base import TransportError, TransportUrlError
from redpaxos.transport.open import Servers, open_transport

_DEFAULT_REDIS = "redis://localhost:6379"
_OPTIONS = ("cluster", "redis", "secret_file", "timeout")


class Target(NamedTuple):
    """A cluster, and how a client reaches it."""

    servers: Servers
    cluster: str
    secret: bytes
    timeout: float

    @classmethod
    def find(cls, options: dict[str, Any], url: "Servers | None", cluster: str | None, secret: bytes | None, timeout: float | None) -> Self:
        """Complete and check the arguments of connect(), with the options that read_options() returns."""
        try:
            if cluster is None and "cluster" not in options:
                raise ConfigurationError("the cluster has no name: set REDPAXOS_CLUSTER, or pass cluster=NAME")
            cluster = options["cluster"] if cluster is None else cluster
            check_name("cluster", cluster)
            if secret is None:
                secret = _read_secret(options["secret_file"]) if "secret_file" in options else b""
            if timeout is None:
                timeout = _read_seconds(options.get("timeout", TIMEOUT_SECONDS))
        except ConfigurationError as error:
            raise AddressError(str(error)) from error
        if not isinstance(secret, bytes):
            raise RejectedError(f"the secret is bytes, found {type(secret).__name__}")
        return cls(options.get("redis", _DEFAULT_REDIS) if url is None else url, cluster, secret, checked_seconds("timeout", timeout))

    def connect(self) -> Client:
        """Return a client of the cluster."""
        try:
            transport = open_transport(self.servers)
        except TransportUrlError as error:
            raise AddressError(str(error)) from error
        except TransportError as error:
            raise NotDoneError(str(error)) from error
        try:
            return Client(transport, self.cluster, secret=self.secret, timeout=self.timeout)
        except TransportError as error:
            transport.close()
            raise NotDoneError(str(error)) from error


def read_options() -> dict[str, Any]:
    """Return the options in the environment, and else in the file that it names. An empty variable counts as not set."""
    file = os.environ.get("REDPAXOS_CONFIG")
    try:
        options = read_config(_path(file)).options() if file else {}
    except ConfigurationError as error:
        raise AddressError(str(error)) from error
    return options | {name: value for name in _OPTIONS if (value := os.environ.get(f"REDPAXOS_{name.upper()}"))}


def _path(file: str) -> Path:
    """Return the path, in which ~ is the home directory unless a file has this very name."""
    return Path(file if os.path.isfile(file) else os.path.expanduser(file))


def _read_secret(file: str) -> bytes:
    try:
        secret = _path(file).read_bytes().rstrip(b"\r\n")
    except OSError as error:
        raise ConfigurationError(f"cannot read the secret file {file}: {error.strerror}") from error
    if not secret:
        raise ConfigurationError(f"the secret file {file} is empty")
    return secret


def _read_seconds(given: str | float) -> float:
    try:
        seconds = float(given)
    except ValueError:
        seconds = math.nan
    if not 0 < seconds < math.inf:
        raise ConfigurationError(f"REDPAXOS_TIMEOUT, or timeout in the file, is a number of seconds above 0, found {given!r}")
    return seconds
