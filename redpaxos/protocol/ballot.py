"""Ballots: the totally ordered proposal numbers of Paxos.

A ballot is a round and the node that owns it. Two nodes never own the same ballot. A node never uses a ballot twice,
because it persists the round before it uses it. Lamport, "Paxos Made Simple", sections 2.2 and 2.5.
"""

from typing import Annotated, NamedTuple

from msgspec import Meta

_LIMIT = 2**62

NodeName = Annotated[str, Meta(max_length=64)]
StoreId = Annotated[str, Meta(max_length=64)]
Round = Annotated[int, Meta(ge=0, lt=_LIMIT)]
Slot = Annotated[int, Meta(ge=0, lt=_LIMIT)]
Priority = Annotated[int, Meta(ge=0, lt=_LIMIT)]
Revision = Annotated[int, Meta(ge=0, lt=_LIMIT)]
Digest = Annotated[int, Meta(ge=0, lt=_LIMIT)]


class Ballot(NamedTuple):
    """A proposal number. Ballots compare by round, then by node."""

    round: Round
    node: NodeName

    def above(self, node: str) -> Ballot:
        """Return the ballot of `node` in the next round. It is greater than every ballot of this round."""
        return Ballot(self.round + 1, node)

    @property
    def shown(self) -> str:
        """Return the ballot in human-readable form, such as 3.n1."""
        return f"{self.round}.{self.node}"


ZERO = Ballot(0, "")
"""Less than every ballot that is used. It is the promise of an acceptor that has promised nothing."""

FORGOTTEN = Ballot(_LIMIT - 1, "")
"""Greater than every ballot that is used.

A decree is a named value that is decided once. An acceptor that forgets one promises this ballot, and so never votes
in that decree again.
"""

END_SLOT = _LIMIT - 1
"""Greater than every slot that is used."""
