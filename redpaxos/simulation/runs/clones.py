"""Revert the disks of nodes to copies, start clones of nodes, and wipe all disks.

A copy is taken when its fault begins, and used after the fault's `seconds`. Its use is deferred until the cluster
has its id, and is skipped if the recovery phase begins first.
"""

from collections.abc import Callable
from functools import partial

from msgspec.structs import replace

from redpaxos.protocol.members import first_members
from redpaxos.protocol.store.cluster_id import recorded_cluster_id
from redpaxos.simulation.clients.client import SimulatedClient
from redpaxos.simulation.scenarios.fault_kinds import (
    CLONED,
    EMPTIED,
    LOG_REVERTED,
    MEMORY_REVERTED,
    SECOND_BOOTSTRAP,
    STOPPED_COPY,
)
from redpaxos.simulation.scenarios.plan import Fault, NodePlan, Plan
from redpaxos.simulation.world.cluster import SimulatedCluster
from redpaxos.simulation.world.disks import Disk
from redpaxos.simulation.world.node import SimulatedNode

_POLL_SECONDS = 0.05
_EMPTY_SECONDS = 0.2


class Clones:
    """Injects the faults that revert, clone or wipe disks, and the fault that bootstraps a second cluster."""

    def __init__(
        self,
        plan: Plan,
        cluster: SimulatedCluster,
        nodes: dict[str, SimulatedNode],
        clients: list[SimulatedClient],
        begin_history: Callable[[], None],
    ) -> None:
        """`begin_history` creates new checkers for the cluster that bootstraps after all disks are wiped."""
        self._recovery_at = plan.chaos_seconds
        self._cluster = cluster
        self._world = cluster.world
        self._nodes = nodes
        self._clients = clients
        self._begin_history = begin_history

    def inject(self, fault: Fault) -> None:
        """Take the copies that a fault needs, and schedule their use."""
        # EMPTIED and SECOND_BOOTSTRAP need no copy.
        if fault.kind == EMPTIED:
            return self._once_bootstrapped(fault, partial(self._prepare_emptying, fault))
        if fault.kind == SECOND_BOOTSTRAP:
            return self._once_bootstrapped(fault, partial(self._start_second_bootstrap, fault))
        for node in (self._nodes[name] for name in fault.targets):
            if node.is_up and not node.has_store_mismatch:
                self._world.note("nemesis", f"copies the disks of {node.name}")
                self._world.after(fault.seconds, partial(self._once_bootstrapped, fault, self._copy(node, fault)))
        return None

    def _copy(self, node: SimulatedNode, fault: Fault) -> Callable[[], None]:
        """Copy a node's disks, and return the function that uses the copies."""
        if fault.kind == STOPPED_COPY:
            node.stop()
        # LOG_REVERTED copies only the log store, and leaves the acceptor's as it is.
        disks = {
            store: disk.copy() for store, disk in node.disks.items() if store == "log" or fault.kind != LOG_REVERTED
        }
        for store, copy in disks.items():
            self._cluster.on_disk_copied(node.disks[store], copy)
        # Only a node that was stopped for the copy is down.
        node.start()
        if fault.kind == CLONED:
            return partial(self._clone, node, disks, fault.amount)
        resume = node.save_memory(disks) if fault.kind == MEMORY_REVERTED else None
        return partial(self._revert, node, disks, fault.amount, resume)

    def _once_bootstrapped(self, fault: Fault, act: Callable[[], None]) -> None:
        """Call `act` as soon as all running nodes have stored the cluster id.

        If the recovery phase begins first, the fault is dropped.
        """
        if self._world.now >= self._recovery_at:
            return
        stores = [store for node in self._nodes.values() if node.is_up for store in node.stores.values()]
        if stores and all(recorded_cluster_id(store.peer_stores()) for store in stores):
            self._world.fired[fault.kind] += 1
            self._world.note("nemesis", f"{fault.kind} {' '.join(fault.targets)}")
            act()
        else:
            self._world.after(_POLL_SECONDS, partial(self._once_bootstrapped, fault, act))

    def _revert(
        self, node: SimulatedNode, disks: dict[str, Disk], down_seconds: float, resume: Callable[[], bool] | None
    ) -> None:
        """Revert a node to the copies of its disks.

        If `resume` succeeds, the node's memory is reverted too. Otherwise the node crashes and restarts on the copies.
        """
        if resume is not None and resume():
            self._world.fired["memory taken back"] += 1
        # There are no copies if the fault wanted only the log store, and the node has none.
        elif disks:
            node.crash()
            node.put_back_disks(node.disks | disks)
            self._world.after(down_seconds, lambda: node.start() if self._world.now < self._recovery_at else None)

    def _clone(self, node: SimulatedNode, disks: dict[str, Disk], life_seconds: float) -> None:
        """Start a clone on the copied disks. Crash it after `life_seconds`, or when the recovery phase begins."""
        clone = SimulatedNode(node.plan, self._cluster, is_clone=True)
        clone.disks = disks
        end = min(self._world.now + life_seconds, self._recovery_at)
        # An original that starts before this time may detect its clone and stop, which is not a violation.
        node.cloned_until = max(node.cloned_until, end)
        # This starts the clone.
        clone.become_member(node.membership)
        self._world.at(end, clone.crash)

    def _start_second_bootstrap(self, fault: Fault) -> None:
        """Start a node that tries to bootstrap alone under the same cluster name. It must not decide anything."""
        node = SimulatedNode(NodePlan("founder"), self._cluster)
        # This starts the node.
        node.become_member(first_members((node.name,)))
        self._world.at(min(self._world.now + fault.seconds, self._recovery_at), node.crash)

    def _prepare_emptying(self, fault: Fault) -> None:
        """Drop the frames in flight, and schedule the wiping of all disks.

        Those frames may not carry the cluster id yet, so the next cluster could not distinguish them from its own.
        Frames sent from now on may reach the next cluster.
        """
        # The network loses every frame that was sent up to `killed_at`.
        self._cluster.network.killed_at = self._world.now
        for client in self._clients:
            client.cut_off_unless_protected()
        # The disks have to be wiped before the recovery phase begins, so wait at most half of the time until then.
        self._world.after(min(_EMPTY_SECONDS, self._recovery_at - self._world.now) / 2, partial(self._empty, fault))

    def _empty(self, fault: Fault) -> None:
        """Wipe all disks, so that the nodes bootstrap a new cluster.

        In-flight frames of the previous cluster are dropped, unless the fault has an `amount`.
        """
        if not fault.amount:
            self._cluster.network.killed_at = self._world.now
        for node in self._nodes.values():
            node.crash()
            node.wipe()
            self._world.after(fault.seconds, node.start)
        self._begin_history()
        if fault.amount:
            self._world.after(fault.seconds + _POLL_SECONDS, partial(self._watch_first_start, fault, set()))

    def _watch_first_start(self, fault: Fault, admitted: set[str]) -> None:
        """Wipe all disks again if a delayed frame of the previous cluster blocks the bootstrap.

        A blocked node logs a warning that tells an operator to do the same. `admitted` collects the members that have
        been admitted so far. A quorum of them bootstraps the cluster and invites the others.
        """
        quorum = self._cluster.quorum
        running = [self._nodes[name] for name in sorted(quorum.members) if self._nodes[name].is_up]
        admitted.update(node.name for node in running if node.is_admitted)
        if quorum.accepted(admitted):
            return
        if any(node.refuses_to_bootstrap for node in running):
            self._world.fired["begun afresh"] += 1
            self._empty(replace(fault, amount=0.0))
        else:
            self._world.after(_POLL_SECONDS, partial(self._watch_first_start, fault, admitted))
