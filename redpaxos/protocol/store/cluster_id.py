"""The cluster id, which distinguishes a cluster from any other that has or had the same name.

A leader generates a random id, and a quorum decides it like a decree (replica/execution/upgrade.py). Every store keeps
it permanently, and every frame carries it. paxos/membership/peers.py and redpaxos/rpc/connection.py reject frames from
other clusters.
"""

import re
from collections.abc import Mapping
from hashlib import blake2b

from redpaxos.protocol.errors import ConfigurationError
from redpaxos.protocol.releases import ID_RELEASE
from redpaxos.protocol.store.records import PeerStore

FOUNDER = "/founder"
"""The name of a PeerStore record.

A log store has it if a node with ID_RELEASE created the store, which therefore does not come from an older cluster.
"""

_NAME = "/cluster-id"
_FORM = re.compile("[0-9a-f]{16}")
_FOREIGN_NODE_COUNT = 100

UNREAD_ID = "unread"
"""A placeholder for the id of a foreign cluster from which only a repeat has arrived (protocol/messages/repeats.py)."""

EMPTY_ID_WARNING = (
    "a read resumes at position %d with an empty cluster ID, so it skips entries if the cluster was reset or restored: "
    "store the ID after reading an entry, because it is empty until the cluster has answered"
)


class EmptyId(str):
    """An empty id that a program has passed, unlike the empty string that stands for an omitted id."""

    __slots__ = ()


def draw_cluster_id(store_id: str, incarnation: int) -> str:
    """Return a new cluster id, derived from two random inputs.

    Copies of a store share its id, but they have different incarnations, and so draw different cluster ids.
    """
    return blake2b(f"{store_id} {incarnation}".encode(), digest_size=8).hexdigest()


def founding_value(release: int) -> bytes:
    """Return the value to propose in the decree that decides the cluster id.

    The value is the cluster version that takes effect with the decision.
    """
    return b"%d" % release


def founded_release(value: bytes) -> int:
    """Return the release encoded in a result of founding_value(). Release 4 proposed `null` instead of its number."""
    return int(value) if value.isdigit() else ID_RELEASE


def is_cluster_id(text: object) -> bool:
    """Return whether the string is a well-formed cluster id."""
    return isinstance(text, str) and _FORM.fullmatch(text) is not None


def checked_cluster_id(given: object) -> str:
    """Validate and return a user-supplied cluster id. An empty string is allowed.

    Raise ConfigurationError if the id is malformed.
    """
    text = given.strip().lower() if isinstance(given, str) else given
    if text != "" and not is_cluster_id(text):
        raise ConfigurationError(
            f"the cluster's id has 16 hexadecimal digits, found {given!r:.40}: redpaxos status shows it"
        )
    return str(text)


def recorded_cluster_id(peer_stores: Mapping[str, str]) -> str:
    """Return the cluster id in a store's PeerStore records, or an empty string if the store has none."""
    return peer_stores.get(_NAME, "")


class ClusterId:
    """One event loop's knowledge of its cluster id, and of other clusters with the same name.

    The event loop updates this object from incoming frames, and the roles read it.
    """

    __slots__ = ("_foreign_nodes", "acceptor_store_id", "given", "is_awaited", "known")

    def __init__(self, given: str = "", acceptor_store_id: str = "") -> None:
        # The id in the event loop's store; empty until it has adopted one. Frames carry only this, because a given one
        # may have a typo.
        self.known = ""
        # The id that the operator expects, if any.
        self.given = given
        # A node has one store for its acceptor and one for its log, each with an id of its own. This is the id of the
        # acceptor's store; empty if the node has none. The log's event loop adopts the cluster id from that store's
        # frames without a proof (paxos/membership/id_proof.py).
        self.acceptor_store_id = acceptor_store_id
        # Whether this node leads a new cluster, and proposes nothing to the log until the id is decided.
        self.is_awaited = False
        # The nodes of bootstrapped clusters that are not known to be this one, each with its cluster id, if it has one,
        # and the time when it was last seen.
        self._foreign_nodes: dict[str, tuple[str, int]] = {}

    @property
    def expected(self) -> str:
        """The only id that this event loop may have, or an empty string if it adopts the first id that it sees."""
        return self.known or self.given

    def adopt(self, cluster_id: str) -> tuple[PeerStore, ...]:
        """Adopt this id, unless the event loop already has one.

        Return the records that must be on disk before the event loop sends anything else.
        """
        if self.known:
            return ()
        self.known = cluster_id
        # Nodes that were seen with this id are not foreign after all. An unread id will be read again soon.
        self._foreign_nodes = {
            node: seen for node, seen in self._foreign_nodes.items() if seen[0] not in (cluster_id, UNREAD_ID)
        }
        return (PeerStore(_NAME, cluster_id),)

    def note_foreign_cluster(self, node: str, cluster_id: str, now: int) -> None:
        """Record a frame from a bootstrapped cluster that is not known to be this one."""
        # This bounds memory. A foreign cluster that is still running will be seen again.
        if len(self._foreign_nodes) >= _FOREIGN_NODE_COUNT:
            self._foreign_nodes.clear()
        self._foreign_nodes[node] = cluster_id, now

    def foreign_nodes(self, since: int) -> dict[str, str]:
        """Return the nodes of other clusters seen since this time (in milliseconds), with their cluster ids."""
        return {node: cluster_id for node, (cluster_id, seen_at) in self._foreign_nodes.items() if seen_at >= since}
