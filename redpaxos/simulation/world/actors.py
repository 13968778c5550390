"""Hold the production actors of a simulated node, and let frames into them as a real node does.

A frame that comes alone is offered to the actor's lane. A frame for the node's other actor visits that actor. The
leader's lane lets its own acceptor vote beside it. All this happens in the middle of the caller's step, so a power cut
there ends both actors.
"""

from collections.abc import Callable
from functools import cache, partial
from typing import Any

from redpaxos.actors.base import RoleActor
from redpaxos.actors.incoming.mailbox import Mailbox
from redpaxos.actors.wiring import Wiring
from redpaxos.paxos.consensus.partners import Partners
from redpaxos.paxos.effects import ACCEPTORS, Effects
from redpaxos.paxos.groups import LOG
from redpaxos.paxos.messages.codec import Envelope
from redpaxos.paxos.replica.replica import Replica
from redpaxos.paxos.role_group import RoleGroup
from redpaxos.simulation.scenarios.fault_kinds import IN_LANE, OWN_VOTE, SILENT_PARTNER, TO_PARTNERS, VISIT
from redpaxos.simulation.world.cluster import SimulatedCluster
from redpaxos.simulation.world.network import Endpoint


@cache
def exposing_roles(kind: type[RoleActor]) -> type[RoleActor]:
    """Return a subclass of this actor that exposes two roles of its log, as `log_replica` and `log_partners`."""

    def make_role_group(self: Any, group: str) -> RoleGroup:
        role_group = kind.make_role_group(self, group)
        if group == LOG:
            self.log_replica = next((role for role in role_group.roles if isinstance(role, Replica)), None)
            self.log_partners = next((role for role in role_group.roles if isinstance(role, Partners)), None)
        return role_group

    return type(
        f"Watched{kind.__name__}",
        (kind,),
        {"make_role_group": make_role_group, "log_replica": None, "log_partners": None},
    )


class SimulatedActor:
    """Hold an actor, and note how far it has come."""

    def __init__(self, kind: type[RoleActor], wiring: Wiring) -> None:
        self.actor: Any = exposing_roles(kind)(wiring)
        self.wiring = wiring
        # The replica's `next_slot` when `progress` was last read.
        self._next_slot = -1

    @property
    def progress(self) -> Replica | None:
        """Return the log's replica if it has executed slots since the last read, else None."""
        replica: Replica | None = self.actor.log_replica
        if replica is None or replica.next_slot == self._next_slot:
            return None
        self._next_slot = replica.next_slot
        return replica

    @property
    def lacks_state(self) -> bool:
        """Return whether the actor has a replica of the log without the state of its machines."""
        return self.actor.log_replica is not None and self.actor.log_replica.is_without_state


class Entrances:
    """Pass frames between the actors of one machine, and count the short paths that frames take."""

    def __init__(self, cluster: SimulatedCluster, machine: str) -> None:
        self._cluster = cluster
        self._world = cluster.world
        self._chance = cluster.world.stream(f"busy {machine}")

    def is_busy(self) -> bool:
        """Draw whether an actor's thread is not waiting just now, so that a frame has to queue."""
        return self._chance.random() < self._cluster.busy_chance

    def connect(self, endpoint: Endpoint, first: Wiring, second: Wiring) -> None:
        """Wire the second actor of a node to the first one, which is the acceptor."""
        first.hand_over = partial(self._hand_over, endpoint, second.mailbox)
        second.hand_over = partial(self._hand_over, endpoint, first.mailbox)
        second.vote_beside = partial(self._vote_beside, endpoint, first.mailbox)

    def open(self, simulated_actor: SimulatedActor) -> None:
        """Let frames visit an actor that has started, and take its lane."""
        actor = simulated_actor.actor
        mailbox = simulated_actor.wiring.mailbox
        self._count_calls(actor, "take_in_lane", IN_LANE, bool)
        if mailbox.visit is not None:
            self._count_calls(mailbox, "visit", VISIT, bool)
        if actor.log_partners is not None:
            self._count_calls(actor.log_partners, "propose", TO_PARTNERS, _sends_to_partners)
            self._count_calls(actor.log_partners, "handle", SILENT_PARTNER, _sends_to_all)
        mailbox.let_in()

    def _count_calls(self, owner: object, method: str, consequence: str, counts: Callable[[Any], bool]) -> None:
        """Count a consequence for each call of this method whose result `counts`."""
        call = getattr(owner, method)

        def counted(*arguments: object) -> object:
            result = call(*arguments)
            if counts(result):
                self._world.fired[consequence] += 1
            return result

        setattr(owner, method, counted)

    def _hand_over(self, endpoint: Endpoint, mailbox: Mailbox, channel: str, payload: bytes) -> None:
        self._observe(endpoint, channel, payload)
        if self.is_busy():
            mailbox.deliver(channel, payload)
        else:
            mailbox.hand_over(channel, payload)

    def _vote_beside(
        self, endpoint: Endpoint, mailbox: Mailbox, channel: str, proposal: Envelope
    ) -> tuple[str, Envelope] | None:
        if self.is_busy():
            return None
        encode = self._cluster.codec.encode
        # The checkers have to know a proposal before its vote is written.
        self._observe(endpoint, channel, encode(proposal, channel))
        answer = mailbox.vote_beside(channel, proposal)
        if answer is None:
            # The proposal is handed over next, and the trace shows it then.
            self._world.trace.notes.pop()
            return None
        self._world.fired[OWN_VOTE] += 1
        vote_channel, vote = answer
        self._observe(endpoint, vote_channel, encode(vote, vote_channel))
        return answer

    def _observe(self, endpoint: Endpoint, channel: str, payload: bytes) -> None:
        """Let the checkers inspect a frame that stays inside the node, and add it to the trace."""
        traced = self._cluster.network.inspect(endpoint, channel, payload)
        self._world.note(f"{endpoint.name} -> {endpoint.name}", traced)


def _sends_to_all(effects: Effects) -> bool:
    return any(send.target == ACCEPTORS for send in effects.send)


def _sends_to_partners(effects: Effects) -> bool:
    return not _sends_to_all(effects)
