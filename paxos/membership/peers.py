"""Check which store and which members a message comes from.

Each actor remembers one store for every actor of another node. Messages from any other store under that name are
rejected, because a node that lost its disk may have forgotten promises. That node is told, and stops if too few members
accept its store. docs/internals/protocol.md#bootstrap-and-lost-disks has the reasons; admission.py decides which stores
are remembered.

A copy of a store has the id of its original, so paxos/rollback_detection/ has to find copies. Before release 4 nothing
tells a clone from its original, so both stop.

Nothing shows which of two rivals is older, so an actor that has a cluster id never stops at a rival's request, and
tells no rival to stop.
"""

from collections import Counter
from collections.abc import Callable
from typing import Protocol

from redpaxos.paxos.context import NodeContext
from redpaxos.paxos.effects import CLIENT_PREFIX, EVERYONE, Send
from redpaxos.paxos.errors import REPLACE_ADVICE, MalformedError, PaxosError
from redpaxos.paxos.members import Membership
from redpaxos.paxos.membership.admission import ACCEPTOR_STORE, should_remember_store
from redpaxos.paxos.membership.facts import StoreFacts
from redpaxos.paxos.membership.id_proof import IdProof
from redpaxos.paxos.messages.codec import Envelope
from redpaxos.paxos.messages.membership import Members, OtherCluster, StoreMismatch
from redpaxos.paxos.messages.rollback_detection import RollbackMessage
from redpaxos.paxos.messages.wire import CLIENT_MESSAGES, AskReport, Heartbeat
from redpaxos.paxos.releases import ROLLBACK_DETECTION_RELEASE
from redpaxos.paxos.storage.cluster_id import recorded_cluster_id
from redpaxos.paxos.storage.formats import recorded_release
from redpaxos.paxos.storage.reader import StoreReader
from redpaxos.paxos.storage.records import PeerStore

LOST_STORE_ADVICE = (
    "check its --data-dir, and that no other cluster has this name. "
    f"If its disk is gone, it may have forgotten promises: then {REPLACE_ADVICE}"
)

_KNOWN_COUNT = 1000
"""After this many envelopes, a node's known store counts as in use, whatever another store of that name says."""

# The releases of at most so many clients are remembered.
_CLIENT_COUNT = 20_000
_REASON_LENGTH = 400
_REFUSAL_TIMEOUTS = 3
"""A refused leader is reported for so many election timeouts."""
_ASK_EVERY = 10
"""If a node has other members, one in this many of its envelopes is answered, even if this node knows of no change."""


class PeerStoreMismatchError(PaxosError):
    """Other nodes remember another store under this node's name."""


class StoreBehindError(PeerStoreMismatchError):
    """A copy of this node's store has made promises that this one lacks, so this one is never used again."""

    def __init__(self, node: str, store: str, reporter: str) -> None:
        super().__init__(
            f"the {store} store of node {node} is stale: it lacks writes that {reporter} knew of, and may have "
            f"forgotten promises. Start the node with --rejoins, which sets the store aside, or {REPLACE_ADVICE}"
        )


class CloneRunsError(PeerStoreMismatchError):
    """Another process runs as this node on a copy of its store, and was there first."""

    def __init__(self, node: str) -> None:
        super().__init__(
            f"another process is running as node {node} on a copy of this directory, and keeps running. To try out a "
            "clone, give it its own Redis server; to move a node, stop it before you copy it"
        )


class EnvelopeRejectedError(PaxosError):
    """An envelope that the roles must not see.

    It is counted by `kind` and `sender`, and `answer` is sent if there is one.

    If `is_transient`, the cause may pass by itself, for example because the sender is about to restart. Without a
    `kind` it is part of an ordinary start, and is not counted.
    """

    def __init__(
        self, kind: str, sender: str, reason: str, answer: Send | None = None, *, is_transient: bool = False
    ) -> None:
        super().__init__(reason)
        self.is_transient = is_transient
        self.kind = kind
        self.sender = sender
        self.answer = answer


class MembershipChangedError(PaxosError):
    """The members have changed, so this actor's promises and votes belong to the former ones."""

    def __init__(self, membership: Membership) -> None:
        super().__init__(f"the members are now {membership.shown}")
        self.membership = membership


class PassedSenders(Protocol):
    """The senders whose next frames skip check_envelope(), because passes_again() was true for their last one."""

    # How many envelopes of each node have passed, with the check or without it.
    passed_counts: Counter[str]

    def clear(self) -> None:
        """Check the next frame of every sender, because that check may have to correct the notes about the sender."""
        ...


def _asks_report(envelope: Envelope) -> bool:
    return all(type(group_message.message) is AskReport for group_message in envelope.messages)


def _refuses_store(envelope: Envelope) -> bool:
    return any(type(group_message.message) is StoreMismatch for group_message in envelope.messages)


class RefusalNotes:
    """What an actor's report says about the frames that the actor has refused."""

    def __init__(self, context: NodeContext, passed: PassedSenders) -> None:
        self._context = context
        # The senders whose frames skip the checks. It is cleared whenever a note here may have to be corrected.
        self._passed = passed
        # Why the last message of each member was refused, if it was.
        self.refused_members: dict[str, str] = {}
        # The wire version of each member whose last message had another one than this node's.
        self.other_versions: dict[str, int] = {}
        # The sender and the reason of the last refused message to everyone, and its time.
        # Only a leader keeps sending to everyone.
        self._leader_refusal = ""
        self._leader_refused_at = 0

    def note_refused(self, channel: str, reason: str) -> None:
        """Note why a frame on this channel was refused, so that `status --check` can name the sender."""
        self._passed.clear()
        # A channel's name ends with TARGET:from:SENDER.
        source = channel.rpartition(":from:")[2]
        if source in self._context.quorum.members:
            self.refused_members[source] = reason
        if channel.endswith(f":{EVERYONE}:from:{source}") and not source.startswith(CLIENT_PREFIX):
            self._leader_refusal = f"{source}: {reason}"[:_REASON_LENGTH]
            self._leader_refused_at = self._context.time.milliseconds

    def note_version(self, channel: str, version: int) -> None:
        """Note that a frame on this channel has another wire version.

        Otherwise `status` would call a node healthy that understands no other node.
        """
        self._passed.clear()
        source = channel.rpartition(":from:")[2]
        if source in self._context.quorum.members:
            self.other_versions[source] = version

    @property
    def refused_leader(self) -> str:
        """Return the name of a leader whose heartbeats are being refused, and the reason; empty if there is none."""
        age_milliseconds = self._context.time.milliseconds - self._leader_refused_at
        is_recent = age_milliseconds < _REFUSAL_TIMEOUTS * 1000 * self._context.settings.election_timeout_seconds
        return self._leader_refusal if is_recent else ""


class Peers(RefusalNotes):
    """The stores that one actor remembers, and the members that remember another store for this actor."""

    def __init__(
        self,
        context: NodeContext,
        store_reader: StoreReader,
        store: str,
        last_sent: Callable[[str], int],
        passed: PassedSenders,
    ) -> None:
        super().__init__(context, passed)
        self._node = context.node
        self._quorum = context.quorum
        self._fingerprint = context.quorum.fingerprint
        self._membership = context.membership
        # Which of the node's stores this actor has: "acceptor" or "log".
        self._store = store
        self._identity = store_reader.identity
        self._incarnation = store_reader.identity.incarnation
        self._store_reader = store_reader
        # Returns the number of the last frame that this actor sent on a channel.
        self._last_sent = last_sent
        # The id of each remembered store, by node and store name, such as n1/log.
        # An id changes only with the member's seat.
        self.known = context.membership.present_stores(context.node, store_reader.peer_stores())
        self._releases = context.releases
        self._releases.cluster = recorded_release(self.known)
        self._cluster_id = context.cluster_id
        self._cluster_id.known = recorded_cluster_id(self.known)
        self._id_proof = IdProof(context, store_reader, store)
        # The release as which each recent client spoke last.
        self.client_releases: dict[str, int] = {}
        # Members that remember another store for this actor, and so reject its messages.
        self._rejected_by: set[str] = set()
        # How many envelopes came from each node that has other members.
        self._other_members_count: Counter[str] = Counter()

    def check_envelope(self, channel: str, envelope: Envelope) -> tuple[PeerStore, ...]:
        """Check the sender's name, store and members. Return the records to write before anything is sent.

        Raise MembershipChangedError if the sender knows newer members, and EnvelopeRejectedError or MalformedError if
        it must be ignored.
        """
        # A channel's name ends with :from:SENDER, and a Redis ACL allows a sender any text before that, even another
        # :from:NAME. So all behind the first :from: has to be the sender's name, and that name has no colon.
        if channel.partition(":from:")[2] != envelope.source or ":" in envelope.source:
            raise MalformedError("forged", f"sender {envelope.source!r} on channel {channel!r}")
        # An acceptor's answer names the store that asked, so that no other store of this node counts that answer.
        if envelope.addressee not in ("", self._identity.store_id):
            raise MalformedError(
                "other store",
                f"{envelope.source} answers store {envelope.addressee}, this is {self._identity.store_id}",
            )
        # The frame was decoded, so its sender has this node's wire version now.
        self.other_versions.pop(envelope.source, None)
        # A sender without a store is a client, and so is one with a client's name, whatever store it claims.
        if not envelope.store_id or envelope.source.startswith(CLIENT_PREFIX):
            self._check_client(envelope)
            return ()
        return self._check_node(channel, envelope)

    def _check_client(self, envelope: Envelope) -> None:
        """Check that a client neither poses as a node nor means another cluster, and note the client's release."""
        if envelope.source in self._quorum.members:
            raise MalformedError("forged", f"a client uses the name {envelope.source!r} of a member")
        for group_message in envelope.messages:
            if type(group_message.message) not in CLIENT_MESSAGES:
                kind = type(group_message.message).__name__
                raise MalformedError("forged", f"client {envelope.source} sends {kind}, which only nodes may")
        # To bound the memory, all clients are forgotten. Each one's next frame notes its release again.
        if len(self.client_releases) >= _CLIENT_COUNT:
            self.client_releases.clear()
            self._passed.clear()
        if envelope.release < self.client_releases.get(envelope.source, 0):
            # This frame lowers the noted release. The client's frames with the higher release skip this check, so they
            # have to be checked again to correct the note.
            self._passed.clear()
        self.client_releases[envelope.source] = envelope.release
        means_other_cluster = envelope.cluster_id not in ("", self._cluster_id.known)
        # Only a request for a report is answered whatever cluster it names.
        if means_other_cluster and not _asks_report(envelope):
            raise self._other_cluster(envelope, Send(envelope.source, OtherCluster()), sender="clients")

    def passes_again(self, envelope: Envelope) -> bool:
        """Return whether each later frame with the header of this checked one would pass too, and change nothing here.

        That holds once both sides know the cluster's id and the store is remembered, because none of these ever
        changes.
        """
        cluster_id = self._cluster_id.known
        if not cluster_id:
            return False
        if not envelope.store_id:
            return envelope.cluster_id in ("", cluster_id)
        may_be_clone = envelope.source == self._node and envelope.store == self._store
        # Each frame of a possible clone is checked, and so is each frame of a client that names a store.
        if may_be_clone or envelope.source.startswith(CLIENT_PREFIX):
            return False
        return envelope.cluster_id == cluster_id and f"{envelope.source}/{envelope.store}" in self.known

    def _check_node(self, channel: str, envelope: Envelope) -> tuple[PeerStore, ...]:
        """Check the cluster, the members and the store of a node that sends. Return the records of what is new."""
        own_id = self._cluster_id.known or self._cluster_id.given
        if envelope.cluster_id != own_id:
            self._check_other_id(envelope)
        if envelope.quorum != self._fingerprint:
            raise self._membership_mismatch(envelope)
        if envelope.source == self._node and envelope.store == self._store:
            self._check_own_store(channel, envelope)
        store = f"{envelope.source}/{envelope.store}"
        known = self.known.get(store)
        if known is not None and known != envelope.store_id:
            reason = f"{store} has store {envelope.store_id}, expected {known}"
            if self._is_mutual_mismatch(envelope):
                raise EnvelopeRejectedError("stranger", store, reason)
            answer = Send(envelope.source, StoreMismatch(envelope.store, known, envelope.store_id))
            raise EnvelopeRejectedError("stranger", store, reason, answer)
        brings_id = bool(envelope.cluster_id) and not self._cluster_id.known
        if brings_id and not self._id_proof.is_proven(envelope, is_remembered=known is not None):
            # Even without a proof these messages pass: they reach no role, and may tell this store that it must stop.
            if all(
                isinstance(group_message.message, RollbackMessage | StoreMismatch)
                for group_message in envelope.messages
            ):
                return ()
            raise self._other_cluster(envelope, self._id_proof.ask())
        self.refused_members.pop(envelope.source, None)
        # The offer is the highest release to which the sender would upgrade. Only a checked frame can correct it here.
        if envelope.offer != self._releases.offered.get(envelope.source):
            self._passed.clear()
        self._releases.offered[envelope.source] = envelope.offer
        if known is None:
            records = self._register_store(store, envelope)
            # A store that is new here is believed about the release only if its frame has this cluster's id.
            return records + self._follow(envelope) if envelope.cluster_id else records
        # The count shows that the remembered store is in use (_is_mutual_mismatch).
        self._passed.passed_counts[envelope.source] += 1
        if brings_id or envelope.release > self._releases.cluster:
            return self._follow(envelope)
        return ()

    def _follow(self, envelope: Envelope) -> tuple[PeerStore, ...]:
        """Take the release and the cluster's id from a frame. The sender names them only after they are decided."""
        records = self._releases.turn_to(envelope.release)
        if envelope.cluster_id:
            records += self._cluster_id.adopt(envelope.cluster_id)
        return records

    def _check_other_id(self, envelope: Envelope) -> None:
        """Raise EnvelopeRejectedError for a sender with an unexpected id, unless one side may only lack the id so far.

        This check comes first, so no frame of another cluster can stop an actor that has an id or was given one.
        """
        mine = self._cluster_id
        theirs = envelope.cluster_id
        # A sender with an id is of an existing cluster, and may be a rival. A sender without one may only have missed
        # the id: it passes if this actor knows the id, or if both run on one node.
        if theirs:
            mine.note_foreign_cluster(envelope.source, theirs, self._context.time.milliseconds)
        elif mine.known and _refuses_store(envelope):
            # The sender may be bootstrapping a rival. A member of this cluster repeats its refusal once it has the id.
            raise self._other_cluster(envelope)
        elif mine.known or envelope.source == self._node:
            return
        if mine.expected:
            raise self._other_cluster(envelope)

    def _other_cluster(
        self, envelope: Envelope, answer: Send | None = None, *, sender: str = ""
    ) -> EnvelopeRejectedError:
        """Return the error for a frame whose cluster id this actor does not share, or may not take yet.

        The error is counted under `sender`, or else under the name of the node that sent the frame.
        """
        theirs = envelope.cluster_id
        mine = self._cluster_id.expected
        reason = f"{envelope.source} has the cluster id {theirs or 'none'}, and this node {mine or 'none'}"
        # A missing id is no lasting error, because each node hears the id a moment after it is decided.
        ids_differ = bool(theirs and mine) and theirs != mine
        is_transient = not ids_differ
        if ids_differ:
            reason += ": two clusters have this name; stop one, or check --data-dir and --cluster-id"
        # A node that starts waits for a proof of the id.
        # That is ordinary, so the error has no kind, and is not counted.
        awaits_proof = is_transient and bool(theirs)
        if awaits_proof and not sender:
            return EnvelopeRejectedError("", envelope.source, reason, answer, is_transient=True)
        return EnvelopeRejectedError(
            "other cluster id", sender or envelope.source, reason, answer, is_transient=is_transient
        )

    def _membership_mismatch(self, envelope: Envelope) -> PaxosError:
        """Return the error for a node with other members. Either node may have missed a change."""
        mine = self._membership
        source = envelope.source
        theirs = [
            group_message.message.membership
            for group_message in envelope.messages
            if isinstance(group_message.message, Members)
        ]
        if (
            any(isinstance(group_message.message, Heartbeat) for group_message in envelope.messages)
            and not self._cluster_id.known
        ):
            # A cluster of an earlier release has no id, and shows by its leader that it is bootstrapped.
            self._cluster_id.note_foreign_cluster(source, envelope.cluster_id, self._context.time.milliseconds)
        # The sender knows later members, so this node has missed a change.
        if any(other.follows(mine) for other in theirs):
            return MembershipChangedError(max(theirs, key=lambda other: other.number))
        # Answer with this node's members if the sender is behind. If it may be ahead, do so now and then, which makes
        # it send its own. Members that neither follow nor precede this node's get no answer, or the two nodes would
        # answer each other forever.
        self._other_members_count[source] += 1
        count = self._other_members_count[source]
        if theirs:
            should_answer = any(mine.follows(other) for other in theirs)
        else:
            # The sender's members are unknown. It can be behind only if this node's members have changed.
            should_answer = mine.number > 0 or count % _ASK_EVERY == 1
        answer = Send(source, Members(mine)) if should_answer and source != self._node else None
        # The first few such envelopes may come from a node that is about to restart with the new members.
        is_transient = count < _ASK_EVERY
        advice = "check --members of both, and restart the one with a typo"
        reason = f"node {source} has a member list that differs from {mine.shown}: {advice}"
        return EnvelopeRejectedError("other members", source, reason, answer, is_transient=is_transient)

    def handle_mismatch(self, source: str, message: StoreMismatch) -> str:
        """Return a warning if a peer remembers another store for this actor.

        Raise PeerStoreMismatchError if the node has to stop: its acceptor's store is not admitted to vote yet, or the
        members that still accept the store are no quorum.
        """
        found = message.found_store_id
        is_about_own_store = message.store == self._store and found == self._identity.store_id
        # Both actors of a node get the message, and only the one whose store it names acts on it. Under this node's own
        # name only a clone sends it, which _check_own_store() handles.
        if not is_about_own_store or source == self._node:
            return ""
        warning = f"has {self._store} store {found}, but {source} remembers {message.expected_store_id}"
        members = self._quorum.members
        self._rejected_by |= {source} & members
        is_unadmitted = self._store == ACCEPTOR_STORE and not StoreFacts(self._store_reader).is_admitted
        if is_unadmitted or not self._quorum.prepared(members - self._rejected_by):
            raise PeerStoreMismatchError(f"node {self._node} {warning}: {LOST_STORE_ADVICE}")
        # A quorum still accepts this store.
        # The others may have met an empty disk under this name, or run on another cluster's directory.
        return warning

    def _is_mutual_mismatch(self, envelope: Envelope) -> bool:
        """Return whether the sender rejects this actor's store too.

        Then neither actor is told, or they would answer each other forever. The actor's own node is never told either.

        Raise PeerStoreMismatchError if too many members reject this store: then the store belongs to another cluster of
        this name, or to an earlier one.
        """
        if envelope.source == self._node:
            return True
        theirs = [
            group_message.message
            for group_message in envelope.messages
            if isinstance(group_message.message, StoreMismatch)
        ]
        mine = (self._store, self._identity.store_id)
        # If the sender's known store has sent many frames, the other store is the wrong one, and its rejection does not
        # count.
        is_in_use = self._passed.passed_counts[envelope.source] >= _KNOWN_COUNT
        if not is_in_use and any((message.store, message.found_store_id) == mine for message in theirs):
            self._rejected_by |= {envelope.source} & self._quorum.members
            if not self._quorum.prepared(self._quorum.members - self._rejected_by):
                others = ", ".join(sorted(self._rejected_by))
                raise PeerStoreMismatchError(
                    f"node {self._node} and {others} do not know each other's stores: {LOST_STORE_ADVICE}"
                )
        return bool(theirs)

    def _register_store(self, store: str, envelope: Envelope) -> tuple[PeerStore, ...]:
        """Remember a store if its messages prove that it takes part.

        The other store of this node is always remembered.
        """
        messages = (group_message.message for group_message in envelope.messages)
        if envelope.source != self._node and not should_remember_store(envelope.store, messages, self._store):
            return ()
        self.known[store] = envelope.store_id
        if envelope.source != self._node:
            # On disk another node's store is kept by seat, so that a name that returns can get a new record.
            store = f"{self._membership.member_id_of(envelope.source)}/{envelope.store}"
        return (PeerStore(store, envelope.store_id),)

    def _check_own_store(self, channel: str, envelope: Envelope) -> None:
        """Check a frame that has this actor's own node and store name. Raise StoreBehindError if a clone sent it.

        A clone that sends as this very incarnation is found in every release. Before release 4, stores have no marks
        that tell a copy from its original, so any process on a copy stops this one. Late frames of this node's former
        stores and runs may raise EnvelopeRejectedError.
        """
        store_id = self._identity.store_id
        if envelope.store_id != store_id:
            # A late message from a store that this node had before. No process uses that store, so none is told.
            store = f"{self._node}/{self._store}"
            raise EnvelopeRejectedError(
                "stranger", store, f"{store} has store {envelope.store_id}, expected {store_id}"
            )
        mine = self._incarnation
        # This actor has not sent a frame with so high a number, so a machine that was cloned with its memory has.
        if envelope.incarnation == mine and envelope.sequence > self._last_sent(channel):
            raise StoreBehindError(self._node, self._store, "its twin")
        # From release 4 on, paxos/rollback_detection/ finds the other clones.
        if max(envelope.release, self._releases.cluster) >= ROLLBACK_DETECTION_RELEASE:
            return
        # Each opening of a store has its own boot count. Only a copy can have the same count with another nonce.
        is_other_process = envelope.incarnation != mine
        # Without its nonce, this incarnation is the lowest number with this boot count. No earlier run has reached it.
        is_later = is_other_process and envelope.incarnation >= mine - self._identity.nonce
        # The other process may have noticed first, and may have a lower boot count.
        is_reported = any(
            isinstance(group_message.message, StoreMismatch) and group_message.message.found_store_id == store_id
            for group_message in envelope.messages
        )
        if is_later or is_reported:
            raise StoreBehindError(self._node, self._store, "its twin")
        if is_other_process and any(
            isinstance(group_message.message, AskReport) for group_message in envelope.messages
        ):
            # The message may be a late one of an earlier incarnation.
            # It may also come from a copy with a lower boot count, which stops when it gets the answer.
            store = f"{self._node}/{self._store}"
            answer = Send(self._node, AskReport())
            raise EnvelopeRejectedError("former life", store, "it is late", answer, is_transient=True)
