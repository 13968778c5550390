"""The cluster's id, which tells it apart from any other cluster that has or had the same name.

A leader draws the id, and a quorum decides it like a decree (paxos/replica/upgrade.py). Every store keeps it for good,
and every frame carries it. paxos/membership/peers.py and redpaxos/rpc/connection.py refuse the frames of other
clusters.

To *draw* an id is to make a random one.
"""

import re
from collections.abc import Mapping
from hashlib import blake2b

from redpaxos.paxos.errors import ConfigurationError
from redpaxos.paxos.releases import ID_RELEASE
from redpaxos.paxos.storage.records import PeerStore

FOUNDER = "/founder"
"""The name of a PeerStore record.

A log store has it if a node with ID_RELEASE made the store, which so comes from no older cluster.
"""

_NAME = "/cluster-id"
_FORM = re.compile("[0-9a-f]{16}")
_RIVAL_COUNT = 100

UNREAD_ID = "unread"
"""Stands for the id of a rival of which only a repeat was heard so far (paxos/messages/repeats.py)."""


def draw_cluster_id(store_id: str, incarnation: int) -> str:
    """Return a new id. Both arguments are random, and each copy of a store gets incarnations of its own."""
    return blake2b(f"{store_id} {incarnation}".encode(), digest_size=8).hexdigest()


def founding_value(release: int) -> bytes:
    """Return the value that is decided with the id. It names the release to which that decision turns the cluster."""
    return b"%d" % release


def founded_release(value: bytes) -> int:
    """Return the release that the value of the id's decree names. Release 4 names none, and writes `null`."""
    return int(value) if value.isdigit() else ID_RELEASE


def is_cluster_id(text: object) -> bool:
    """Return whether this has the form of an id."""
    return isinstance(text, str) and _FORM.fullmatch(text) is not None


def checked_cluster_id(given: object) -> str:
    """Return the id that a user gave, which may be empty.

    Raise ConfigurationError if it does not have the form of an id.
    """
    text = given.strip().lower() if isinstance(given, str) else given
    if text != "" and not is_cluster_id(text):
        raise ConfigurationError(
            f"the cluster's id has 16 hexadecimal digits, found {given!r:.40}: redpaxos status shows it"
        )
    return str(text)


def recorded_cluster_id(peer_stores: Mapping[str, str]) -> str:
    """Return the id in a store's PeerStore records; empty if it has none."""
    return peer_stores.get(_NAME, "")


class ClusterId:
    """What one actor knows of its cluster's id, and of other clusters of that name.

    The actor notes what it hears, and roles read that.
    """

    __slots__ = ("_rivals", "acceptor_store_id", "given", "is_awaited", "known")

    def __init__(self, given: str = "", acceptor_store_id: str = "") -> None:
        # The id in the actor's store; empty until it has heard one. Frames carry only this, because a given one may
        # have a typo.
        self.known = ""
        # The id that the operator expects, if any.
        self.given = given
        # A node has one store for its acceptor and one for its log, each with an id of its own. This is the id of the
        # acceptor's store; empty if the node has none. The log's actor takes the cluster's id from that store's frames
        # without a proof (paxos/membership/id_proof.py).
        self.acceptor_store_id = acceptor_store_id
        # Whether this node leads a new cluster, and proposes nothing to the log until the id is decided.
        self.is_awaited = False
        # The nodes of founded clusters that are not known to be this one: each one's id, if it has one, and when it was
        # last heard.
        self._rivals: dict[str, tuple[str, int]] = {}

    @property
    def expected(self) -> str:
        """The only id that this actor may have; empty if it takes the first that it hears."""
        return self.known or self.given

    def adopt(self, cluster_id: str) -> tuple[PeerStore, ...]:
        """Take this id, unless the actor has one.

        Return what has to be on disk before the actor sends anything more.
        """
        if self.known:
            return ()
        self.known = cluster_id
        # Nodes that were heard with this very id have turned out to be no rivals. An unread id is read soon.
        self._rivals = {node: heard for node, heard in self._rivals.items() if heard[0] not in (cluster_id, UNREAD_ID)}
        return (PeerStore(_NAME, cluster_id),)

    def note_foreign_cluster(self, node: str, cluster_id: str, now: int) -> None:
        """Note a frame of a founded cluster that is not known to be this one."""
        # This bounds the memory. A rival that still runs is heard again.
        if len(self._rivals) >= _RIVAL_COUNT:
            self._rivals.clear()
        self._rivals[node] = cluster_id, now

    def foreign_nodes(self, since: int) -> dict[str, str]:
        """Return the nodes of rivals that were heard since this time in milliseconds, each with its cluster's id."""
        return {node: cluster_id for node, (cluster_id, heard_at) in self._rivals.items() if heard_at >= since}
