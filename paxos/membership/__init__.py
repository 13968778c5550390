"""Decides which stores may vote, and how the members change.

Paxos assumes that an acceptor never forgets a promise or vote. An empty disk under a member's name breaks that, so the
right to vote belongs to a store, not to a name. A new store earns it in one of two ways: by admission while the cluster
has its first members, and by state transfer after any change. Each change is a numbered decree, which the members
before it decide. A copy of a store has the id of its original, and is left to paxos/rollback_detection/.

gate            the interface of both ways, and the role group that is silent until the store may vote
admission       a store may vote once enough members have registered it
state_transfer  how a new member, or each member after a removal, copies the votes of the others
changes         which change of the members may be proposed, and which were decided
peers           which stores and members an actor accepts messages from
id_proof        from which frames an actor may take the cluster's id
seats           whether the stores of a node belong together, and to the members
facts           what a store keeps about itself: that it is admitted, its members, and more

Terms:

- A store is *admitted* once it may vote.
- The *first members* *bootstrap* the cluster: they decide its id, in the group `FOUNDING`.
- A *rival* is another bootstrapped cluster of the same name.
- A *seat* is a node's place among the members. A name that returns on a new disk gets a new seat, so that the old disk
  can never vote again.
- A *refresh* is the state transfer by which each remaining member copies the votes of a quorum after a removal.
- A store *abstains* from a decree for which it has copied two values at one ballot, because either may be chosen.
"""
