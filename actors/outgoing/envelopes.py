"""Put an actor's messages into envelopes, whose header tells the receiver who sends them.

The header also has the store's mark, by which other nodes detect a rollback.
"""

from redpaxos.actors.outgoing.routes import Route
from redpaxos.actors.wiring import Wiring
from redpaxos.paxos.membership.peers import Peers
from redpaxos.paxos.messages.codec import Envelope, GroupMessage
from redpaxos.paxos.rollback_detection.detector import RollbackDetector


class Envelopes:
    """Makes the envelopes of one actor."""

    def __init__(self, wiring: Wiring, store: str, peers: Peers, detector: RollbackDetector) -> None:
        identity = wiring.storage.identity
        self._cluster = identity.cluster
        self._node = wiring.context.node
        self._store = store
        self._store_id = identity.store_id
        self._incarnation = identity.incarnation
        self._fingerprint = wiring.context.quorum.fingerprint
        self._releases = wiring.context.releases
        self._highest_release = wiring.context.settings.max_cluster_version
        self._cluster_id = wiring.context.cluster_id
        self._peers = peers
        self._detector = detector

    def make(self, route: Route, messages: tuple[GroupMessage, ...], number: int) -> Envelope:
        """Return the envelope of a frame that has this number on the route's channel."""
        peers = self._peers
        if route.is_for_client or route.target in peers.client_releases:
            # A client gets the frame in its own release, and learns from the offer which release the cluster has.
            # A client of which nothing is known gets release 1, which all can read.
            release = peers.client_releases.get(route.target, 1)
            offer = self._releases.cluster
            mark = None
        else:
            # A node gets the frame in the cluster's release. Only nodes check marks.
            release = self._releases.cluster
            offer = self._highest_release
            mark = self._detector.own.mark
        # An answer names the store that has asked. So a node that has lost its store since cannot lead with promises
        # that were made to the lost one.
        addressee = peers.known.get(route.addressee, "")
        return Envelope(
            self._cluster,
            self._node,
            self._store,
            self._store_id,
            self._incarnation,
            number,
            messages,
            self._fingerprint,
            addressee,
            release,
            offer,
            self._cluster_id.known,
            mark,
            # How often this actor has recorded others' marks, so that a receiver notices if it has missed such news.
            self._detector.record_count,
        )
