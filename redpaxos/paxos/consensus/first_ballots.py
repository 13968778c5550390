"""First ballots: one node may propose a decree without phase 1.

Phase 1 finds the values that lower ballots may have chosen. No ballot is below the first, so its owner may propose
immediately, provided that it proposes only one value. One member owns the first ballots of all decrees, in round
FIRST_ROUND. All other ballots are higher. Lamport, "Paxos Made Simple", section 2.2, P2c; see
docs/internals/protocol.md#decrees.

Three rules make sure that a first ballot is never used twice:
- The round is on disk before it is used, so no restart uses it again.
- The node has won a phase 1 of any group. So a quorum of acceptors remembers its store, and ignores any other store of
  this node.
- The members have never changed: none was added, removed or replaced.

An owner with a stale store may still use the ballot twice. An acceptor that voted for the first value rejects the
second. Each vote carries a digest of its value, so the owner never counts a vote for the wrong value, and stops. A
quorum of promises counts only if no two of its votes contradict each other. A decree without such a quorum stays open.

One member owns the first ballots of all decrees. With a separate owner per decree, each node would send smaller
batches, and CPU use would be 1.7 times as high. While the owner is down or partitioned, each client waits half a second
once and then uses the leader. With a shorter wait, two nodes could preempt each other's decrees.
"""

from redpaxos.paxos.context import NodeContext
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.groups import is_decree
from redpaxos.protocol.members import first_ballot_owner

FIRST_ROUND = 0
"""Lower than the round of every campaign."""


class FirstBallots:
    """The first ballots of one node's proposers, which share a store."""

    def __init__(self, context: NodeContext) -> None:
        self._ballot = Ballot(FIRST_ROUND, context.node)
        self._is_owner = first_ballot_owner(context.quorum.members) == context.node
        size = len(context.quorum.members)
        # After a membership change, another member may be the first by name. Then two members would own first
        # ballots.
        has_first_members = context.quorum.number == 0
        # Any two quorums of phase 1 have to share a member, or two stores of this node could each win a phase 1.
        prepares_meet = 2 * context.quorum.prepare_count > size
        # The same holds for phase 2, or two values could be chosen if a stale store uses the ballot again.
        accepts_meet = 2 * context.quorum.accept_count > size
        self._may_skip_phase_1 = has_first_members and prepares_meet and accepts_meet
        # Whether a quorum of acceptors remembers this store, and ignores any other store of this node.
        self._is_known = False

    def won_phase_1(self) -> None:
        """Record that a quorum has promised a ballot to this store, and therefore remembers the store."""
        # Where phase 1 may never be skipped, this stays false, so of() returns no ballot.
        self._is_known = self._may_skip_phase_1

    def of(self, group: str) -> Ballot | None:
        """Return the ballot that this node may use in this group without phase 1, or None.

        The ballot is usable only if the node has not used any ballot in this group yet.
        """
        may_use = self._is_owner and self._is_known
        return self._ballot if may_use and is_decree(group) else None
