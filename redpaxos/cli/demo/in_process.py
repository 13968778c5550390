"""An in-process cluster with real nodes, disks and channels, and fakeredis instead of a Redis server."""

from concurrent.futures import ThreadPoolExecutor
from importlib.metadata import version

import fakeredis

from redpaxos.actors import Acceptor, Learner, Member, Proposer, redis_network
from redpaxos.actors.cleanup import stopping_new_actors
from redpaxos.cli.demo.application import Receiver
from redpaxos.cli.demo.stage import ACCEPTORS, ACTORS, CLUSTER, CONSUMER, NODES, WORKER, WORKER_TTL_SECONDS, Stage
from redpaxos.client import Client
from redpaxos.errors import NodeFailedError
from redpaxos.node import Node, NodeConfig, disk_stores
from redpaxos.transport.open import open_transport

_STOPPED = "stopped without telling the others (a single process has no kill -9)"


class InProcessStage(Stage):
    """Three node objects over fakeredis, as in a test."""

    def __init__(self) -> None:
        super().__init__()
        self._nodes: dict[str, Node] = {}

    def open(self) -> list[str]:
        """Create a fakeredis server, and return a description with its version."""
        self.redis = self.enter_context(fakeredis.FakeRedis(server=fakeredis.FakeServer()))
        self.servers = self.redis
        return [f"fakeredis {version('fakeredis')}, in this process"]

    def start(self, node: str) -> str:
        """Start a node object, whose actors run on their own threads."""
        config = NodeConfig(node, CLUSTER, NODES)
        self._nodes[node] = Node(config, open_transport(self.servers), disk_stores(self._directory / node, config))
        self.callback(self._nodes[node].stop)
        self._nodes[node].start()
        return "actors on threads of this process"

    def kill(self, node: str) -> str:
        """Stop a node.

        The node notifies no other node, and only its disk survives. This is the closest equivalent of kill -9 within
        one process.
        """
        self._nodes.pop(node).stop()
        return _STOPPED

    def failure(self, node: str) -> str:
        """Return why the node has stopped, or an empty string if it is running."""
        try:
            has_stopped = node not in self._nodes or self._nodes[node].wait(timeout_seconds=0.0)
        except NodeFailedError as error:
            return str(error)
        return "it has stopped" if has_stopped else ""


class InProcessActorStage(InProcessStage):
    """Six actors and a worker over fakeredis, as in a test."""

    def __init__(self) -> None:
        super().__init__()
        self._actors: dict[str, Member] = {}
        self._lines: list[str] = []

    def open(self) -> list[str]:
        """Create the server, and the actors' network on it."""
        descriptions = super().open()
        self._network = redis_network(self.redis, cluster=CLUSTER)
        self.enter_context(stopping_new_actors())
        return descriptions

    def start(self, node: str) -> str:
        """Start an actor or the worker."""
        if node == WORKER:
            return self._start_worker()
        kinds: dict[str, type[Member]] = {"acceptor": Acceptor, "proposer": Proposer, "learner": Learner}
        if node in self._actors:
            self._network.reconnect(node)
        kind = kinds[ACTORS[node]]
        self._actors[node] = kind.start(self._network, node, ACCEPTORS, data_dir=self._directory / node)
        return "a thread of this process"

    def _start_worker(self) -> str:
        client = self.enter_context(Client(open_transport(self.servers), CLUSTER))
        consumer = client.consumer(CONSUMER, ttl=WORKER_TTL_SECONDS)
        receiver = Receiver.start(self._lines.append)
        self._work = self.enter_context(ThreadPoolExecutor(1)).submit(lambda: consumer.run(receiver.ask))
        self.callback(consumer.stop)
        return "consumer.run(actor.ask), a thread of this process"

    def kill(self, node: str) -> str:
        """Stop an actor. It is cut off first, so that it cannot hand over the lead."""
        self._network.cut_off(node)
        self._actors[node].stop()
        return _STOPPED

    def failure(self, node: str) -> str:
        """Return an empty string if the actor or worker is running. An actor that fails logs the reason itself."""
        if node == WORKER:
            return repr(self._work.exception()) if self._work.done() else ""
        return "" if self._actors[node].is_alive() else "it has stopped"

    def printed(self, node: str) -> list[str]:
        """Return the lines of the worker's actor."""
        return list(self._lines)
