"""The base class of the two kinds of cluster that the demo runs on."""

import tempfile
from abc import ABC, abstractmethod
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING

from redpaxos.errors import RedpaxosError

if TYPE_CHECKING:
    from redis import Redis

    from redpaxos.transport.open import Servers

CLUSTER = "demo"
NODES = ("n1", "n2", "n3")
# The cluster of `--actors`. ACTORS has the role of each name, and REPLICAS are those that keep the log.
ACCEPTORS = ("a1", "a2", "a3")
LEARNER = "l1"
REPLICAS = ("p1", "p2", LEARNER)
ACTORS = dict.fromkeys(ACCEPTORS, "acceptor") | {"p1": "proposer", "p2": "proposer", LEARNER: "learner"}
WORKER = "worker"
"""The client that runs the application's actor. A stage of actors starts it like one of them."""
CONSUMER = "printer"
WORKER_TTL_SECONDS = 120
"""A worker that is paused for longer may repeat entries, which would fail the demo on a busy machine."""
RECEIVED = "received "
"""Begins each line that the worker's actor prints."""


class DemoError(RedpaxosError):
    """A check of the demo has failed."""


class Stage(ExitStack, ABC):
    """Redis, and three nodes or six actors. Exiting the `with` block stops everything and removes all files."""

    # open() sets these two.
    servers: "Servers"  # What the nodes connect to.
    redis: "Redis"  # A plain client of a server that kill_server() leaves alive.

    def __init__(self) -> None:
        super().__init__()
        self._directory = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="redpaxos-demo-")))

    @abstractmethod
    def open(self) -> list[str]:
        """Start the servers, and return a description of each one."""

    @abstractmethod
    def start(self, node: str) -> str:
        """Start a node, reusing its previous disk if it had one. Return a description of the node."""

    @abstractmethod
    def kill(self, node: str) -> str:
        """Kill a node abruptly, and return a description of how it was killed."""

    @abstractmethod
    def failure(self, node: str) -> str:
        """Return why a node has stopped, or an empty string if it is running."""

    def printed(self, node: str) -> list[str]:
        """Return the complete lines that this process has printed."""
        return []

    def kill_server(self) -> str:
        """Kill one of several servers abruptly, and describe how. Return an empty string if there is only one."""
        return ""

    def start_gateway(self) -> str:
        """Start a gateway for the user's Redis clients. Return why that failed, or an empty string."""
        return "this cluster cannot be reached from outside its process"

    def invitation(self, program: str) -> list[tuple[str, str]]:
        """Return commands for the user to try on the cluster, each with its purpose.

        `program` is the command that runs redpaxos.
        """
        return []
