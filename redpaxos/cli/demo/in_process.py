"""An in-process cluster with real nodes, disks and channels, and fakeredis instead of a Redis server."""

from importlib.metadata import version

import fakeredis

from redpaxos.cli.demo.stage import CLUSTER, NODES, Stage
from redpaxos.errors import NodeFailedError
from redpaxos.node import Node, NodeConfig, disk_stores
from redpaxos.transport.open import open_transport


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
        return "stopped without telling the others (a single process has no kill -9)"

    def failure(self, node: str) -> str:
        """Return why the node has stopped, or an empty string if it is running."""
        try:
            has_stopped = node not in self._nodes or self._nodes[node].wait(timeout_seconds=0.0)
        except NodeFailedError as error:
            return str(error)
        return "it has stopped" if has_stopped else ""
