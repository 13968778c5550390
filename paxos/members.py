"""Membership: which nodes vote.

A member whose disk is lost has forgotten its promises. So a new store takes its place, under the same name or another
one. A node can also join as one more member, and a member can be removed. The members decide each change as a decree,
which names the new node and its store. A node that hears of the change restarts with the new members.
docs/internals/protocol.md#membership-changes shows why no chosen value is lost.

A name that returns gets a new seat, and shares nothing with its former seats: nodes remember its stores apart, and its
rounds are higher.
"""

from collections.abc import Iterable, Mapping

import msgspec
from msgspec import Struct

from redpaxos.paxos.ballot import NodeName, Slot, StoreId
from redpaxos.paxos.errors import ConfigurationError
from redpaxos.paxos.quorum import Quorum, majority
from redpaxos.paxos.releases import MEMBER_ID_RELEASE

# A campaign raises the highest round of its group by one at most, and waits for a disk.
# No group has so many in one membership.
_ROUNDS_PER_MEMBERSHIP = 10**9


class Membership(Struct, frozen=True, gc=False):
    """The members by name, in order. `number` is 0 at first and grows with every change."""

    number: Slot = 0
    members: tuple[NodeName, ...] = ()
    # The name and acceptor store of each member that came later. No other store is ever admitted in that seat.
    newcomers: tuple[tuple[NodeName, StoreId], ...] = ()
    # The name of each member that was replaced or removed, in that order.
    # A name that returned may be here several times.
    former: tuple[NodeName, ...] = ()
    # Whether the last change removed a member. Then the others refresh their votes
    # (paxos/membership/state_transfer.py).
    has_shrunk: bool = False

    @property
    def quorum(self) -> Quorum:
        """Return the quorum: more than half of the members."""
        return majority(self.members, self.number)

    @property
    def transfer_count(self) -> int:
        """Return from how many members a store has to copy votes, so that it knows all that was chosen.

        After a removal, that takes a whole quorum, because the member that left may have known a chosen value.
        """
        return self.quorum.prepare_count if self.has_shrunk else self.quorum.transfer_count

    @property
    def returned(self) -> frozenset[str]:
        """Return the members whose name an earlier member had."""
        return frozenset(self.members).intersection(self.former)

    @property
    def needed_release(self) -> int:
        """Return the first release whose nodes understand these members."""
        return MEMBER_ID_RELEASE if self.has_shrunk or self.returned else 1

    def store_of(self, name: str) -> str:
        """Return the acceptor store of a member that came later, or an empty string for any other node."""
        return dict(self.newcomers).get(name, "")

    def member_id_of(self, name: str) -> str:
        """Return the name or, for a member that returned, the name with the number of its former seats: n3+1.

        No node has such a name.
        """
        return f"{name}+{self.former.count(name)}" if name in self.returned else name

    def used_round(self, name: str) -> int:
        """Return a round above all that a former member of this name has used, or 0 if there was none.

        So no ballot is used twice.
        """
        return self.number * _ROUNDS_PER_MEMBERSHIP if name in self.former else 0

    def present_stores(self, node: str, recorded: Mapping[str, str]) -> dict[str, str]:
        """Return the stores that `node` has recorded, by names such as n3/log.

        The stores of another member's former seats are left out, and those of its present seat get its plain name.
        """
        present = dict(recorded)
        # A node records its own stores under its plain name, whatever its seat.
        for name in self.returned - {node}:
            present = {store: store_id for store, store_id in present.items() if not store.startswith(f"{name}/")}
            seat = self.member_id_of(name)
            for store, store_id in recorded.items():
                if store.startswith(f"{seat}/"):
                    present[name + store.removeprefix(seat)] = store_id
            # The decision that gave the name its new seat has also named its acceptor store.
            present[f"{name}/acceptor"] = self.store_of(name)
        return present

    def follows(self, earlier: "Membership") -> bool:
        """Return whether these members came after `earlier`.

        Each earlier member has to be a present or a former one. Otherwise `earlier` may belong to another cluster.
        """
        return self.number > earlier.number and {*earlier.members} <= {*self.members, *self.former}

    def succeeds(self, earlier: "Membership") -> bool:
        """Return whether these members differ from `earlier` by one change. No decree may change more."""
        # The change is read from the last newcomer and the first new leaver. Applied to `earlier`, it has to give these
        # members.
        name, store_id = self.newcomers[-1] if self.newcomers else ("", "")
        leavers = self.former[len(earlier.former) :]
        lost = leavers[0] if leavers else ""
        try:
            if self.has_shrunk:
                return self == earlier.without(lost, self.number)
            return self == earlier.joined(name, store_id, self.number, lost=lost)
        except ConfigurationError:
            return False

    def joined(self, name: str, store_id: str, number: int, *, lost: str = "") -> "Membership":
        """Return the members after `name` replaced `lost`, or joined if none is lost.

        Raise ConfigurationError if that change is not allowed.
        """
        if name in self.members and name != lost:
            raise ConfigurationError(
                f"{name} is already a member, with a different store. If its disk is lost, start it with --waits, "
                f"and run redpaxos member replace {name}"
            )
        rest = self._leaving(lost, "replaced") if lost else self
        members = tuple(sorted((*rest.members, name)))
        return Membership(number, members, (*rest.newcomers, (name, store_id)), rest.former)

    def without(self, name: str, number: int) -> "Membership":
        """Return the members after `name` was removed. Raise ConfigurationError if it may not be."""
        return msgspec.structs.replace(self._leaving(name, "removed"), number=number, has_shrunk=True)

    def _leaving(self, name: str, how: str) -> "Membership":
        """Return these members without `name`. `how` is the word for the error: "replaced" or "removed"."""
        if self.members == (name,):
            raise ConfigurationError(f"{name} is the only member: no other node knows what was chosen")
        if name not in self.members:
            raise ConfigurationError(f"{name} is not a member, so it cannot be {how}. The members are {self.shown}")
        members = tuple(member for member in self.members if member != name)
        newcomers = tuple((newcomer, store_id) for newcomer, store_id in self.newcomers if newcomer != name)
        return Membership(self.number, members, newcomers, (*self.former, name))

    @property
    def shown(self) -> str:
        """Return the members' names as people read them."""
        return ",".join(self.members)


def first_members(members: Iterable[str]) -> Membership:
    """Return the membership that a cluster begins with."""
    return Membership(members=tuple(sorted(set(members))))


def encode_members(membership: Membership) -> bytes:
    """Encode the membership as JSON, the form in which it is decided and stored."""
    return msgspec.json.encode(membership)


def decode_members(text: bytes | str) -> Membership | None:
    """Decode what encode_members() returned, or return None if the text is no membership."""
    try:
        found = msgspec.json.decode(text, type=Membership)
    except msgspec.MsgspecError:
        return None
    return found if found.members else None


def successor(earlier: Membership, number: int, decided: bytes | str) -> Membership | None:
    """Return the members that the decree of this number has made.

    Return None unless the decided value is one valid change of `earlier`. An invalid decree only uses up its number.
    """
    found = decode_members(decided)
    if found is None or found.number != number:
        return None
    return found if found.succeeds(earlier) else None
