"""Remove members and let nodes rejoin on empty disks, one change at a time, concurrently with other faults."""

from collections.abc import Callable
from functools import partial

from redpaxos.protocol.members import Membership
from redpaxos.simulation.clients.membership_change import MembershipChanger
from redpaxos.simulation.scenarios.fault_kinds import REMOVED, RETURNED
from redpaxos.simulation.scenarios.plan import Fault, Plan
from redpaxos.simulation.world.cluster import SimulatedCluster
from redpaxos.simulation.world.node import SimulatedNode

MEMBER_CHANGES = (REMOVED, RETURNED)
_POLL_SECONDS = 0.05


class MemberChanges:
    """Executes the REMOVED and RETURNED faults of a plan.

    The changes continue in the recovery phase, where they must complete.
    """

    def __init__(
        self, plan: Plan, cluster: SimulatedCluster, nodes: dict[str, SimulatedNode], changer: MembershipChanger
    ) -> None:
        self._cluster = cluster
        self._world = cluster.world
        self._nodes = nodes
        self._changer = changer
        self._waiting = [fault for fault in plan.faults if fault.kind in MEMBER_CHANGES]
        self.is_over = not self._waiting

    def start(self) -> None:
        """Schedule the first change."""
        if self._waiting:
            self._continue()

    def _continue(self) -> None:
        """Begin the next change when it is due and possible. After the last one, wait until all members may vote."""
        members = max((node.membership for node in self._nodes.values()), key=lambda members: members.number)
        if not self._waiting:
            self.is_over = all(node.is_admitted for node in self._remaining(members))
        elif self._world.now >= self._waiting[0].at and self._begin(self._waiting[0], members):
            del self._waiting[0]
            # The change calls this method again when it has ended.
            return
        if not self.is_over:
            self._world.after(_POLL_SECONDS, self._continue)

    def _remaining(self, members: Membership) -> list[SimulatedNode]:
        """Return the members that damage has not stopped permanently."""
        return [self._nodes[name] for name in members.members if not self._nodes[name].is_stopped_by_damage]

    def _begin(self, fault: Fault, members: Membership) -> bool:
        """Begin a change if enough other members can vote. Return True if it has begun or has been skipped."""
        node = self._nodes[fault.targets[0]]
        others = [self._nodes[name] for name in members.members if name != node.name]
        proposers = [each.name for each in self._nodes.values() if each is not node and _may_lead(each, members)]
        # The node cannot vote on its own change if its disks are wiped, or if it is lost before (`amount`). Then the
        # others must be a whole quorum.
        needs_quorum_of_others = fault.kind == RETURNED or fault.amount
        # Otherwise a majority of those that stay is enough.
        needed_count = members.quorum.accept_count if needs_quorum_of_others else len(others) // 2 + 1
        is_possible = fault.kind == RETURNED or node.name in members.members
        has_enough_nodes = proposers and sum(other is not node for other in self._remaining(members)) >= needed_count
        if not is_possible or not has_enough_nodes:
            # Damage or the minimizer has removed something that this change needs, so skip the change.
            self._world.after(0.0, self._continue)
            return True
        # The change can be made, but has to wait until enough of the others are up and may vote.
        voting = [other for other in others if other.is_up and other.is_admitted and other.has_state]
        if len(voting) < needed_count:
            return False
        self._world.fired[fault.kind] += 1
        self._world.note("nemesis", f"{fault.kind} {node.name}")
        if fault.kind == RETURNED:
            self._empty(node, fault)
            # A node that is still a member replaces itself. One that was removed joins again.
            self._changer.add_member(node, node.name if node.name in members.members else "", members, self._continue)
        else:
            self._remove(
                node, fault, partial(self._changer.remove_member, node.name, members, proposers, self._continue)
            )
        return True

    def _empty(self, node: SimulatedNode, fault: Fault) -> None:
        """Give the node empty disks.

        If the fault has an `amount`, another process starts on the old disks after `seconds`, unaware of the change.
        """
        node.crash()
        # `old` is that other process. The node itself stays down until it is a member again.
        old = SimulatedNode(node.plan, self._cluster)
        node.is_absent = True
        old.membership = node.membership
        old.disks = node.take_out_disks()
        if fault.amount and old.disks:
            self._world.fired["old disk turned up"] += 1
            self._world.after(fault.seconds, partial(old.become_member, old.membership))

    def _remove(self, node: SimulatedNode, fault: Fault, decide: Callable[[], None]) -> None:
        """Remove a node by calling `decide`. The node keeps running, unless the fault has an `amount`.

        With an `amount`, the node crashes first, and starts again after `seconds`.
        """
        if fault.amount:
            node.crash()
            node.is_absent = True
            # It does not come back if a later change has given it other disks.
            disks = dict(node.disks)
            self._world.after(
                fault.seconds, lambda: node.become_member(node.membership) if node.disks == disks else None
            )
        decide()


def _may_lead(node: SimulatedNode, members: Membership) -> bool:
    """Return whether a node can lead: it must be a proposer with nonzero priority.

    If the node is also an acceptor, it must still be a member.
    """
    if "proposer" not in node.plan.roles or node.plan.priority <= 0 or node.is_stopped_by_damage:
        return False
    return node.name in members.members or "acceptor" not in node.plan.roles
