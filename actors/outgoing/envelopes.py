"""Put an actor's messages into envelopes, whose header tells the receiver who sends them.

The header also has the store's *mark*: how far its synced writes have got. By that, other nodes detect old copies.
"""

from redpaxos.actors.outgoing.routes import Route
from redpaxos.actors.wiring import Wiring
from redpaxos.paxos.joining.lineage import Lineage
from redpaxos.paxos.joining.peers import Peers
from redpaxos.paxos.messages.codec import Envelope, Letter


class Envelopes:
    """Makes the envelopes of one actor."""

    def __init__(self, wiring: Wiring, store: str, peers: Peers, lineage: Lineage) -> None:
        identity = wiring.storage.identity
        self._cluster = identity.cluster
        self._node = wiring.context.node
        self._store = store
        self._store_id = identity.store_id
        self._incarnation = identity.incarnation
        self._fingerprint = wiring.context.quorum.fingerprint
        self._releases = wiring.context.releases
        self._highest_release = wiring.context.settings.highest_release
        self._cluster_id = wiring.context.cluster_id
        self._peers = peers
        self._lineage = lineage

    def make(self, route: Route, letters: tuple[Letter, ...], number: int) -> Envelope:
        """Return the envelope of a frame that has this number on the route's channel."""
        peers = self._peers
        lineage = self._lineage
        if route.is_for_client or route.target in peers.client_releases:
            # A client gets the frame in its own release, and learns from the offer which release the cluster has.
            # A client of which nothing is known gets release 1, which all can read.
            release = peers.client_releases.get(route.target, 1)
            offer = self._releases.cluster
            mark = None
        else:
            release = self._releases.cluster
            offer = self._highest_release
            mark = lineage.own.mark
        # If a node has lost its store, the new one must not lead with promises that the lost one received.
        addressee = peers.known.get(route.addressee, "")
        return Envelope(
            self._cluster,
            self._node,
            self._store,
            self._store_id,
            self._incarnation,
            number,
            letters,
            self._fingerprint,
            addressee,
            release,
            offer,
            self._cluster_id.known,
            mark,
            lineage.record_count,
        )
