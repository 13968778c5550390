"""Membership: which nodes vote.

A member whose disk is lost has forgotten its promises, so a new store replaces it, under the same name or another one.
A node can also join as an additional member, and a member can be removed. The members decide each change as a decree,
which names the new node and its store. A node that learns of the change restarts with the new members.
docs/internals/protocol.md#membership-changes shows why no chosen value is lost.

A member that reuses a name gets a new member id, and shares nothing with earlier members of that name. Nodes record the
new member's stores separately, and its ballots use higher rounds.
"""

from collections.abc import Collection, Iterable, Mapping

import msgspec
from msgspec import Struct

from redpaxos.protocol.ballot import NodeName, Slot, StoreId
from redpaxos.protocol.errors import ConfigurationError
from redpaxos.protocol.quorum import Quorum, majority

# A campaign raises the highest round of its group by at most one, and waits for a disk write. No group has this many
# campaigns in one membership.
_ROUNDS_PER_MEMBERSHIP = 10**9


class Membership(Struct, frozen=True, gc=False):
    """The sorted names of the members. `number` starts at 0 and grows with every change."""

    number: Slot = 0
    members: tuple[NodeName, ...] = ()
    # The name and acceptor store of each member that joined later. No other store is admitted for that member id.
    newcomers: tuple[tuple[NodeName, StoreId], ...] = ()
    # The names of the replaced and removed members, in the order in which they left. A reused name may appear several
    # times.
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
        """Return the number of members from which a store must copy votes in order to know every chosen value.

        After a removal this is a full quorum, because the removed member may have known a chosen value.
        """
        return self.quorum.prepare_count if self.has_shrunk else self.quorum.transfer_count

    @property
    def returned(self) -> frozenset[str]:
        """Return the members that reuse the name of an earlier member."""
        return frozenset(self.members).intersection(self.former)

    def store_of(self, name: str) -> str:
        """Return the acceptor store of a member that joined later, or an empty string for any other node."""
        return dict(self.newcomers).get(name, "")

    def member_id_of(self, name: str) -> str:
        """Return the member id for this name.

        The id is normally the name itself. If the name was reused, the id also has the number of earlier uses, as in
        n3+1. That form is not a valid node name, so the id cannot collide with one.
        """
        return f"{name}+{self.former.count(name)}" if name in self.returned else name

    def used_round(self, name: str) -> int:
        """Return a round higher than any that a former member with this name has used, or 0 if there was none.

        The new member starts above this round, so no ballot is used twice.
        """
        return self.number * _ROUNDS_PER_MEMBERSHIP if name in self.former else 0

    def present_stores(self, node: str, recorded: Mapping[str, str]) -> dict[str, str]:
        """Return the stores that `node` has recorded, keyed by names such as n3/log.

        If another member has reused a name, only the stores under its current member id are included. They are keyed by
        the plain name.
        """
        present = dict(recorded)
        # A node records its own stores under its plain name, regardless of its member id.
        for name in self.returned - {node}:
            present = {store: store_id for store, store_id in present.items() if not store.startswith(f"{name}/")}
            member_id = self.member_id_of(name)
            for store, store_id in recorded.items():
                if store.startswith(f"{member_id}/"):
                    present[name + store.removeprefix(member_id)] = store_id
            # The decision that gave the name its new member id also named its acceptor store.
            present[f"{name}/acceptor"] = self.store_of(name)
        return present

    def follows(self, earlier: Membership) -> bool:
        """Return whether this membership came after `earlier`.

        Each member of `earlier` must be a current or former member of this membership. Otherwise `earlier` might belong
        to another cluster.
        """
        return self.number > earlier.number and {*earlier.members} <= {*self.members, *self.former}

    def succeeds(self, earlier: Membership) -> bool:
        """Return whether this membership differs from `earlier` by exactly one change, as each decree must."""
        # Infer the change from the last newcomer and the first member that left. Applying it to `earlier` must give
        # this membership.
        name, store_id = self.newcomers[-1] if self.newcomers else ("", "")
        leavers = self.former[len(earlier.former) :]
        lost = leavers[0] if leavers else ""
        try:
            if self.has_shrunk:
                return self == earlier.without(lost, self.number)
            return self == earlier.joined(name, store_id, self.number, lost=lost)
        except ConfigurationError:
            return False

    def joined(self, name: str, store_id: str, number: int, *, lost: str = "") -> Membership:
        """Return the membership after `name` has replaced `lost`, or has been added if `lost` is empty.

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

    def without(self, name: str, number: int) -> Membership:
        """Return the membership after removing `name`. Raise ConfigurationError if that is not allowed."""
        return msgspec.structs.replace(self._leaving(name, "removed"), number=number, has_shrunk=True)

    def _leaving(self, name: str, how: str) -> Membership:
        """Return a copy without `name`. `how` is the verb for error messages: "replaced" or "removed"."""
        if self.members == (name,):
            raise ConfigurationError(f"{name} is the only member: no other node knows what was chosen")
        if name not in self.members:
            raise ConfigurationError(f"{name} is not a member, so it cannot be {how}. The members are {self.shown}")
        members = tuple(member for member in self.members if member != name)
        newcomers = tuple((newcomer, store_id) for newcomer, store_id in self.newcomers if newcomer != name)
        return Membership(self.number, members, newcomers, (*self.former, name))

    @property
    def shown(self) -> str:
        """Return the members' names, separated by commas."""
        return ",".join(self.members)


def first_members(members: Iterable[str]) -> Membership:
    """Return a cluster's initial membership."""
    return Membership(members=tuple(sorted(set(members))))


def encode_members(membership: Membership) -> bytes:
    """Encode the membership as JSON, the form in which it is decided and stored."""
    return msgspec.json.encode(membership)


def decode_members(text: bytes | str) -> Membership | None:
    """Decode the result of encode_members(), or return None if the input is not a membership."""
    try:
        found = msgspec.json.decode(text, type=Membership)
    except msgspec.MsgspecError:
        return None
    return found if found.members else None


def successor(earlier: Membership, number: int, decided: bytes | str) -> Membership | None:
    """Return the membership that results from the decree with this number.

    Return None unless the decided value is one valid change of `earlier`. An invalid decree only uses up its number.
    """
    found = decode_members(decided)
    if found is None or found.number != number:
        return None
    return found if found.succeeds(earlier) else None


def first_ballot_owner(members: Collection[str]) -> str:
    """Return the member that owns all first ballots, or "" if there are no members. Nodes and clients agree on it."""
    return min(members, default="")
