"""The cases of an exhaustive search: the actors, and the bounds of the search."""

from functools import partial

from msgspec import Struct

from redpaxos.paxos.consensus.acceptor import Acceptor
from redpaxos.paxos.consensus.decision_broadcaster import DecisionBroadcaster
from redpaxos.paxos.consensus.decree_proposer import BACK_OFF
from redpaxos.paxos.consensus.learner import Learner
from redpaxos.paxos.consensus.proposer import RETRY, Proposer
from redpaxos.paxos.role_group import Role, RoleGroup
from redpaxos.protocol.errors import InvariantViolation
from redpaxos.protocol.groups import LOG, decree_group, is_decree
from redpaxos.protocol.slots.batch import decode_batch
from redpaxos.protocol.store.reader import StoreReader
from redpaxos.protocol.values import Command
from redpaxos.replica import assembly
from redpaxos.replica.execution.replica import Replica
from tests.helpers import node_context
from tests.simulation.scripted.role_driver import FirstOwner, RoleDriver

CHECKS = frozenset(("agreement", "validity", "one value a ballot", "promise"))
"""The rules that are checked in every state. `agreement` also compares learned values with the votes."""


class Case(Struct, frozen=True):
    """A small system and its bounds.

    It has the real roles of replica/assembly.py, without elections and client requests.
    """

    group: str = decree_group("case")
    acceptors: tuple[str, ...] = ("a1", "a2", "a3")
    proposers: tuple[str, ...] = ("p1", "p2")
    learners: tuple[str, ...] = ()
    # The proposers that may use the first ballot without phase 1. More than one would be a bug.
    first_owners: tuple[str, ...] = ()
    # The proposers that may restart from any stale store. They may detect that, and stop.
    forgetful: tuple[str, ...] = ()
    # Whether proposers count votes and inform the learners. If not, each learns at any time what is chosen.
    proposers_learn: bool = False
    # The highest round. Two proposers have twice as many ballots.
    rounds: int = 2
    # Only slots below this one get proposals.
    slots: int = 1
    # The number of crashes, each of any actor at any time.
    crashes: int = 1
    # The timers that may expire at any time. A learner's catch-up timer never ends, so it is not included.
    timers: frozenset[str] = frozenset((RETRY, BACK_OFF))
    checks: frozenset[str] = CHECKS

    @property
    def is_decree(self) -> bool:
        """Return whether the group is a decree, for which proposers campaign without an election."""
        return is_decree(self.group)

    @property
    def majority_count(self) -> int:
        """Return how many votes choose a value, independent of the roles."""
        return len(self.acceptors) // 2 + 1

    def names(self) -> tuple[str, ...]:
        """Return all actors, in the order in which a system has their states."""
        return (*self.acceptors, *self.proposers, *self.learners)

    def kinds(self) -> tuple[str, ...]:
        """Return one kind for all acceptors, which are interchangeable, and one for each other actor."""
        return (
            "acceptor",
            *(f"proposer {name}" for name in self.proposers),
            *(f"learner {name}" for name in self.learners),
        )

    def kind_of(self, name: str) -> str:
        """Return the kind of this actor."""
        if name in self.acceptors:
            return "acceptor"
        return f"proposer {name}" if name in self.proposers else f"learner {name}"

    def node_of(self, kind: str) -> str:
        """Return the node name for an actor of this kind."""
        return self.acceptors[0] if kind == "acceptor" else kind.split()[1]

    def make_driver(self, kind: str) -> RoleDriver:
        """Return a new actor of this kind with an empty disk."""
        context = node_context.context(self.node_of(kind), self.acceptors)
        assemble = getattr(assembly, f"assemble_{kind.split(maxsplit=1)[0]}")
        if context.node in self.first_owners:
            assemble = partial(assemble, first_ballots=FirstOwner(context))

        def make_role_group(store_reader: StoreReader) -> RoleGroup:
            roles = assemble(context, self.group, store_reader).roles
            # The log counts as upgraded, so that its slots have only what clients ask for.
            context.releases.executed = context.releases.cluster
            return RoleGroup(context.node, [role for role in roles if self._has_part(kind, role)])

        return RoleDriver(make_role_group)

    def _has_part(self, kind: str, role: Role) -> bool:
        if not kind.startswith("proposer"):
            return isinstance(role, Acceptor | Learner | Replica)
        return isinstance(role, Replica | Proposer) or (
            self.proposers_learn and isinstance(role, Learner | DecisionBroadcaster)
        )

    def command(self, proposer: str, incarnation: int) -> Command:
        """Return the command that a client sends to this proposer in this incarnation."""
        return Command("", f"{proposer}-{incarnation}".encode())

    def allows(self, value: bytes) -> bool:
        """Return whether all actions of the value were sent by clients."""
        try:
            actions = decode_batch(value).actions
        except InvariantViolation:
            return False
        asked = {
            self.command(name, incarnation) for name in self.proposers for incarnation in range(1, self.crashes + 2)
        }
        return asked.issuperset(actions)


DECREE = Case()
"""Two proposers compete for one slot."""

FORGETFUL = Case(
    first_owners=("p1",),
    forgetful=("p1",),
    proposers_learn=True,
    rounds=1,
    crashes=2,
    checks=CHECKS - {"one value a ballot"},
)
"""A proposer may use its first ballot without phase 1, forget that, and use it again for another value."""

LOG_OF_TWO = Case(group=LOG, slots=2)
"""Each proposer may be asked at any time to lead a log of two slots."""
