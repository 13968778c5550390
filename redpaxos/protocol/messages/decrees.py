"""Messages that list and forget decrees."""

from typing import Annotated

from msgspec import Meta, Struct

from redpaxos.protocol.ballot import Ballot, Digest, Slot

NAME_COUNT = 100
"""The maximum number of decrees that one message lists or forgets, because votes are delayed in the meantime."""

FORGOTTEN_REASON = "the decree was decided, and then forgotten on purpose; its name is never decided again"

DecreeName = Annotated[str, Meta(max_length=249)]


class ListDecrees(Struct, frozen=True, array_like=True, tag=62, gc=False):
    """The client asks the acceptors for the decrees whose names begin with `prefix` and come after `after`."""

    number: Slot
    prefix: DecreeName
    after: DecreeName


class ListedDecree(Struct, frozen=True, array_like=True, gc=False):
    """An acceptor's vote for a decree. The ballot is ZERO without a vote, and FORGOTTEN for a forgotten decree.

    The digest is 0 unless the acceptor has cast the vote itself.
    """

    name: DecreeName
    ballot: Ballot
    digest: Digest


class DecreesPage(Struct, frozen=True, array_like=True, tag=63, gc=False):
    """The acceptor lists decrees in order. A full page may be followed by another.

    `members` is the fingerprint of the acceptor's quorum. Any `quorum_count` acceptors with that fingerprint together
    know every decided decree.
    """

    number: Slot
    decrees: tuple[ListedDecree, ...]
    quorum_count: Slot
    members: Annotated[str, Meta(max_length=16)]


class ForgetDecrees(Struct, frozen=True, array_like=True, tag=64, gc=False):
    """The client asks every event loop to forget the values of these decided decrees."""

    number: Slot
    names: Annotated[tuple[DecreeName, ...], Meta(max_length=NAME_COUNT)]


class DecreesForgotten(Struct, frozen=True, array_like=True, tag=65, gc=False):
    """An event loop of this kind confirms that it has durably forgotten the decrees."""

    number: Slot
    kind: Annotated[str, Meta(max_length=16)]


DecreesMessage = ListDecrees | DecreesPage | ForgetDecrees | DecreesForgotten
"""Every message about several decrees."""
