"""Resolve an address to its current server: the primary that Sentinels report, or a node of a Redis Cluster.

A finder belongs to one dialer's thread, and may block.

A *share* is the subset of a Redis Cluster's nodes that one address may resolve to.
"""

from collections import deque
from contextlib import suppress
from typing import Any

from redpaxos.transport.base import TransportDownError
from redpaxos.transport.redis.address import Address, ClusterShare, Node, nodes_of
from redpaxos.transport.redis.login import ask, close, connect, explain_reply


class Finder:
    """Finds a server that has a fixed address."""

    def __init__(self, address: Address) -> None:
        self._address = address

    def find(self) -> Address:
        """Return the address of the server to use. Raises TransportDownError if it is unknown."""
        return self._address

    def move_to_next(self) -> None:
        """Record that the connection to the current server has failed or closed."""


def make_finder(address: Address) -> Finder:
    """Return the finder for this kind of address."""
    if address.share is not None:
        return _ClusterNodes(address, address.share)
    return _Sentinels(address) if address.sentinels else Finder(address)


class _Sentinels(Finder):
    """Queries the same Sentinel over one connection, until that connection fails."""

    def __init__(self, address: Address) -> None:
        super().__init__(address)
        self._sentinels = deque(address.sentinels)  # The first is the one to ask.
        self._connection: Any = None

    def find(self) -> Address:
        """Return the primary from the first Sentinel that reports one. Raises TransportDownError if none does."""
        reasons = []
        for _ in range(len(self._sentinels)):
            try:
                return self._find_primary()
            except TransportDownError as error:
                # redis-py's errors arrive here as text, so only their wording indicates an authentication failure.
                is_about_login = "password" in str(error) or "Authentication" in str(error)
                advice = "; check sentinel_username and sentinel_password" if is_about_login else ""
                reasons.append(f"Sentinel {self._sentinels[0].name}: {error}{advice}")
                self.move_to_next()
        raise TransportDownError(", and ".join(sorted(reasons)))

    def move_to_next(self) -> None:
        """Close the connection, and query another Sentinel next time.

        The current Sentinel might be partitioned, and might have missed a failover.
        """
        if self._connection is not None:
            close(self._connection)
            self._connection = None
        self._sentinels.rotate(-1)

    def _find_primary(self) -> Address:
        """Return the primary that the current Sentinel reports. Raises TransportDownError if it cannot be trusted."""
        address = self._address
        reply = self._ask("GET-MASTER-ADDR-BY-NAME")
        match reply:
            case [bytes(host), bytes(port)] if port.isdigit():
                if address.least_peer_count and len(self._ask_list("SENTINELS")) < address.least_peer_count:
                    raise TransportDownError(
                        f"it knows fewer other Sentinels than min_other_sentinels={address.least_peer_count}"
                    )
                return address.at(address.forced_host or host.decode(errors="replace"), int(port))
            case None:
                raise TransportDownError(f"it knows no service {address.service!r}")
        raise TransportDownError(explain_reply(str(reply)))

    def _ask_list(self, command: str) -> list[Any]:
        reply = self._ask(command)
        if not isinstance(reply, list):
            raise TransportDownError(explain_reply(str(reply)))
        return reply

    def _ask(self, command: str) -> Any:
        """Return the first Sentinel's reply to a SENTINEL command about the service."""
        connection = self._connection or connect(self._sentinels[0])
        self._connection = None  # If ask() fails, it closes the connection.
        reply = ask(connection, "SENTINEL", command, self._address.service)
        self._connection = connection
        return reply


class _ClusterNodes(Finder):
    """Uses one node of a Redis Cluster, until that node fails or is no longer in this address's share.

    The *share* is every `count`th node from `place` on, so that the addresses of one transport use different nodes. The
    finder queries the cluster itself, because a user's client discovers new nodes only while that client is in use.
    """

    def __init__(self, address: Address, share: ClusterShare) -> None:
        super().__init__(address)
        self._share = share
        self._node: Node = address.settings["host"], address.settings["port"]
        self._nodes: list[Node] = []  # As the cluster last listed them; empty before the first find().
        self._has_failed = False

    def find(self) -> Address:
        """Refresh the node list, and return the node in use, or the next node in the share after a failure."""
        if self._nodes:
            self._nodes = self._ask_any() or self._nodes
        else:
            self._nodes = nodes_of(self._share.client) or [self._node]
        place = self._share.place % len(self._nodes)  # The cluster may have shrunk, and no share may be empty.
        own = self._nodes[place :: self._share.count]
        if self._node not in own:
            self._node = own[0]
        elif self._has_failed:
            self._node = own[(own.index(self._node) + 1) % len(own)]
        self._has_failed = False
        return self._address.at(*self._node)

    def move_to_next(self) -> None:
        self._has_failed = True

    def _ask_any(self) -> list[Node]:
        """Return the node list from the first node that responds.

        The node in use is queried last, since it may have been removed.
        """
        client = self._share.client
        seeds = [(node.host, node.port) for node in list(client.nodes_manager.startup_nodes.values())]
        known = dict.fromkeys([*nodes_of(client), *self._nodes, *seeds])
        for node in sorted(known, key=lambda node: node == self._node):
            with suppress(TransportDownError):
                nodes = self._ask(node)
                if nodes:
                    return nodes
        return []

    def _ask(self, node: Node) -> list[Node]:
        """Return the nodes that this node lists, primaries first."""
        connection = connect(self._address.at(*node))
        ranges = ask(connection, "CLUSTER", "SLOTS")
        close(connection)
        remap = self._share.client.nodes_manager.remap_host_port  # Applies the user's `address_remap`, as for a NAT.
        if not isinstance(ranges, list):
            return []  # The node has refused the command.
        listed = set()
        for slot_range in ranges:
            # A range has its first and last slot, its primary and its replicas.
            for place, (host, port, *_) in enumerate(slot_range[2:]):
                is_replica = place > 0
                host_name = host.decode() if host else node[0]  # An empty host means the host that was queried.
                listed.add((is_replica, remap(host_name, port)))
        return [found for _, found in sorted(listed)]
