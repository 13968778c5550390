"""Inject the faults of a plan, and restore the core at the end of the fault phase.

`world.fired` counts how often each kind of fault took effect. A fault has no effect on a node that is already down.
"""

import contextlib
from collections.abc import Callable, Iterable, Iterator
from functools import partial

from msgspec.structs import replace

from redpaxos.protocol.effects import ACCEPTORS, EVERYONE, LEARNERS, PROPOSERS
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.members import Membership
from redpaxos.protocol.messages.codec import Codec
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.simulation.runs.member_changes import MEMBER_CHANGES
from redpaxos.simulation.scenarios.fault_kinds import (
    AFTER,
    BEFORE,
    BURSTS,
    COPIES,
    EMPTIED,
    ERROR,
    FLIPPED,
    FULL,
    JOINED,
    LATENT,
    LINKS,
    OUTAGES,
    REPLACED,
    RETIRED,
    SECOND_BOOTSTRAP,
    SNAPSHOT_LOST,
    WALL_CLOCK_SET,
    Pair,
    cut_links,
)
from redpaxos.simulation.scenarios.plan import CHANNELS, CLUSTER, LEADER, SOURCE, Fault, Plan
from redpaxos.simulation.world.disks import Disk
from redpaxos.simulation.world.network import Network
from redpaxos.simulation.world.node import SimulatedNode
from redpaxos.simulation.world.servers import Outage
from redpaxos.simulation.world.world import World
from redpaxos.transport.base import TransportError

# How long flapping links stay cut, and then restored.
_FLAP_SECONDS = 0.15
# How often the recovery phase checks whether the core is admitted.
_STOP_OTHERS_SECONDS = 0.02
# The longest time until a participant has subscribed again at a restarted server.
_RESUBSCRIBE_SECONDS = 0.1
# How often a replacement that has to wait is tried again.
_REPLACE_SECONDS = 0.05


class Nemesis:
    """Injects the faults of one plan."""

    def __init__(self, plan: Plan, world: World, network: Network, nodes: dict[str, SimulatedNode]) -> None:
        self._plan = plan
        self._world = world
        self._network = network
        self._nodes = nodes
        self._rng = world.stream("nemesis")
        # An endpoint outside the cluster that publishes garbage.
        self._foreign_endpoint = network.endpoint("evil")
        # Whether the fault phase is over.
        self._is_recovering = False
        # Whether any disk was lost, damaged or replaced by a stale copy.
        self._has_lost_disk = False
        # The nodes that have joined the members, or are about to.
        self._joined_names: set[str] = set()
        # The next four are placeholders, which simulation.py replaces as it builds the other parts of the run.
        # Returns the node that leads the log, or an empty string if none has led yet.
        self.leader: Callable[[], str] = lambda: ""
        # Lets a node join the members or replace one.
        self.add_member: Callable[[SimulatedNode, str, Membership], None] = lambda node, lost, members: None
        # Causes the faults of clones.py.
        self.copy: Callable[[Fault], None] = lambda fault: None
        # Causes the faults of damage.py.
        self.damage: Callable[[Fault], None] = lambda fault: None
        self._handlers: dict[str, Callable[[Fault], None]] = {
            "crash": self._crash,
            "stop": self._stop,
            "power cut while sending": self._cut_while_sending,
            "pause": self._pause,
            "wipe": partial(self._lose_disks, SimulatedNode.wipe),
            "wrong disk": self._show_wrong_disk,
            "slow node": self._slow,
            "fast clock": self._drift,
            "slow clock": self._drift,
            "clock jump": self._jump,
            WALL_CLOCK_SET: self._set_wall_clock,
            "slow disk": self._slow_disk,
            "restart loop": self._restart_again_and_again,
            "old copy": partial(self._lose_disks, SimulatedNode.restore_stale_copies),
            "old log": partial(self._lose_disks, SimulatedNode.roll_back_log, store="log"),
            FLIPPED: self._flip_bit,
            SNAPSHOT_LOST: self._lose_snapshot,
            REPLACED: self._replace,
            JOINED: self._replace,
            "garbage frame": self._garbage,
            "subscriptions lost": self._lose_subscriptions,
            "subscriber cut off": self._lose_subscriptions,
            **dict.fromkeys((*COPIES, EMPTIED, SECOND_BOOTSTRAP), self._copy),
            **dict.fromkeys(LATENT, self._damage),
            **dict.fromkeys(BURSTS, self._burst),
            **dict.fromkeys(("server down", "server killed", "server frozen", *OUTAGES), self._server_fault),
            **dict.fromkeys((BEFORE, AFTER, ERROR, FULL), self._disk_fault),
            **dict.fromkeys(LINKS, self._cut),
        }

    def schedule_faults(self) -> None:
        """Schedule the recovery phase, and all faults except those of member_changes.py and retirements.py."""
        for fault in (fault for fault in self._plan.faults if fault.kind not in (*MEMBER_CHANGES, RETIRED)):
            self._world.at(fault.at, partial(self._inject, fault))
        if self._plan.calm_seconds:
            self._world.at(self._plan.chaos_seconds, self.begin_recovery)

    def _inject(self, fault: Fault) -> None:
        """Inject a fault now, resolving the targets LEADER and SOURCE."""
        if fault.targets == (SOURCE,) and self._plan.budget is not None:
            source_bytes = self._network.bottlenecks[self._plan.budget.name].source_bytes
            fault = replace(fault, targets=(max(self._nodes, key=lambda name: source_bytes[name]),))
        if LEADER in fault.targets:
            # If there has been no leader yet, use the first node.
            leader = self.leader() or next(iter(self._nodes))
            # The leader comes first, because a partition centres on its first target.
            others = [name for name in fault.targets if name not in (LEADER, leader)]
            fault = replace(fault, targets=(leader, *others))
            self._world.fired["aimed at the leader"] += 1
        self._handlers[fault.kind](fault)

    def _record_fault(self, fault: Fault) -> None:
        self._world.fired[fault.kind] += 1
        self._world.note("nemesis", f"{fault.kind} {' '.join(fault.targets)} {fault.seconds:.2f} s {fault.amount:.2f}")

    def _later(self, seconds: float, act: Callable[[], None]) -> None:
        """Call `act` after this time, unless the recovery phase has begun."""
        self._world.after(seconds, lambda: None if self._is_recovering else act())

    # ---- nodes -------------------------------------------------------------------------------------------------------

    def _running_targets(self, fault: Fault) -> list[SimulatedNode]:
        return [node for name in fault.targets if (node := self._nodes[name]).is_up]

    def _strike(self, fault: Fault, store: str = "") -> Iterator[SimulatedNode]:
        """Yield the running targets, and record the fault for each. If `store` is given, skip targets without it."""
        for node in self._running_targets(fault):
            if not store or store in node.disks:
                self._record_fault(fault)
                yield node

    def _restart_later(self, node: SimulatedNode, fault: Fault) -> None:
        self._later(fault.seconds, node.start)

    def _crash(self, fault: Fault) -> None:
        """Crash all running targets simultaneously, and restart them later."""
        victims = self._running_targets(fault)
        if not victims:
            return
        self._record_fault(fault)
        if len(victims) == len(self._nodes):
            self._world.fired["crash of all"] += 1
        for node in victims:
            node.crash()
            self._restart_later(node, fault)

    def _stop(self, fault: Fault) -> None:
        for node in self._strike(fault):
            node.stop()
            self._restart_later(node, fault)

    def _cut_while_sending(self, fault: Fault) -> None:
        """Cut each target's power after `amount` further publishes."""
        for node in self._strike(fault):
            node.endpoint.publishes_left = int(fault.amount)
            self._restart_later(node, fault)

    def _disk_fault(self, fault: Fault) -> None:
        """Make the next write to each target's disks fail, and restart the target later if it has stopped."""
        for node in self._running_targets(fault):
            for disk in node.disks.values():
                disk.next_fault = fault.kind
                # The fault is counted only when a write triggers it.
                disk.on_fault = lambda kind: self._world.fired.update((kind,))
            self._world.note("nemesis", f"{fault.kind} {node.name}")
            self._restart_later(node, fault)

    def _lose_disks(self, lose: Callable[[SimulatedNode], None], fault: Fault, store: str = "") -> None:
        """Crash each target, damage its disks with `lose`, and restart it later."""
        for node in self._strike(fault, store):
            self._has_lost_disk = True
            node.crash()
            lose(node)
            self._restart_later(node, fault)

    def _copy(self, fault: Fault) -> None:
        """Delegate to `copy`, which is assigned only after the handler table is built."""
        self.copy(fault)

    def _damage(self, fault: Fault) -> None:
        """Delegate to `damage`, which is assigned only after the handler table is built."""
        self.damage(fault)

    def _show_wrong_disk(self, fault: Fault) -> None:
        """Restart each target on empty disks, and later on its own disks again.

        If the fault phase ends first, the node stays on the empty disks, as if it had lost its own.
        """
        for node in self._strike(fault):
            self._has_lost_disk = True
            node.crash()
            own = node.take_out_disks()
            node.start()
            self._later(fault.seconds, partial(self._put_disks_back, node, own))

    @staticmethod
    def _put_disks_back(node: SimulatedNode, own: dict[str, Disk]) -> None:
        node.crash()
        node.put_back_disks(own)
        node.start()

    def _pause(self, fault: Fault) -> None:
        for node in self._strike(fault):
            node.runner.pause()
            self._later(fault.seconds, node.runner.resume)

    def _slow(self, fault: Fault) -> None:
        for node in self._strike(fault):
            node.runner.lag_seconds = fault.amount
            self._later(fault.seconds, partial(setattr, node.runner, "lag_seconds", node.plan.lag_seconds))

    def _drift(self, fault: Fault) -> None:
        for node in self._strike(fault):
            node.set_clock_rate(fault.amount)
            self._later(fault.seconds, partial(node.set_clock_rate, node.plan.clock_rate))

    def _jump(self, fault: Fault) -> None:
        for node in self._strike(fault):
            node.clock.jump(fault.amount)

    def _set_wall_clock(self, fault: Fault) -> None:
        for node in self._strike(fault):
            node.clock.move_wall_clock(fault.amount)

    def _slow_disk(self, fault: Fault) -> None:
        for node in self._strike(fault):
            self._set_sync_seconds(node, fault.amount)
            self._later(fault.seconds, partial(self._set_sync_seconds, node, 0.0))

    @staticmethod
    def _set_sync_seconds(node: SimulatedNode, seconds: float) -> None:
        for disk in node.disks.values():
            disk.sync_seconds = seconds

    def _restart_again_and_again(self, fault: Fault) -> None:
        """Crash and restart the targets every `amount` seconds, for the fault's `seconds`."""
        until = self._world.now + fault.seconds

        def again(node: SimulatedNode) -> None:
            node.crash()
            self._later(fault.amount, node.start)
            if self._world.now < until:
                self._later(2 * fault.amount, partial(again, node))

        for node in self._strike(fault):
            again(node)

    def _lose_snapshot(self, fault: Fault) -> None:
        """Crash each target, delete the snapshot of its state machines, and restart it later."""
        for node in self._strike(fault):
            node.crash()
            node.disks["log"].lose_snapshot()
            self._restart_later(node, fault)

    def _replace(self, fault: Fault) -> None:
        """Replace a member with a new node, or add a member.

        The last target is the new node, and the preceding target, if any, is the departing member. If the fault has an
        `amount`, the departing member restarts later, unaware of the change. A replacement waits until all other
        members are up and admitted.
        """
        *leaving, new_node = (self._nodes[name] for name in fault.targets)
        leaving_count = 1 if fault.kind == REPLACED else 0
        if len(leaving) != leaving_count:
            # The plan was shrunk, and one of the nodes is missing.
            return
        lost = leaving[0].name if leaving else ""
        latest = max((node.membership for node in self._nodes.values()), key=lambda members: members.number)
        others = [self._nodes[name] for name in latest.members if name != lost]
        # Only one member may be missing at a time. So the others must all be available, and every earlier new node must
        # have become a member. A node that only joins need not wait, because no member leaves.
        is_whole = all(node.is_up and node.is_admitted and node.membership == latest for node in others)
        are_earlier_changes_over = self._joined_names <= {*latest.members} and lost in latest.members
        may_replace = are_earlier_changes_over and is_whole
        if leaving and not may_replace:
            self._later(_REPLACE_SECONDS, partial(self._replace, fault))
            return
        self._record_fault(fault)
        self._joined_names = (self._joined_names - {lost}) | {new_node.name}
        for node in leaving:
            node.crash()
            # An absent node ignores the start below. A new member that has never run must first learn its membership.
            node.is_absent = not fault.amount or not node.incarnation
            self._later(fault.seconds + self._rng.random(), node.start)
        # The change is made even if the recovery phase has begun by then. It starts from the membership of a random
        # other member.
        self._world.after(fault.seconds, lambda: self.add_member(new_node, lost, self._rng.choice(others).membership))

    def _flip_bit(self, fault: Fault) -> None:
        """Crash each target and flip a bit on one of its disks, then restart it later.

        Skip targets without real files.
        """
        for node in self._running_targets(fault):
            if node.flip_bit():
                self._record_fault(fault)
                self._has_lost_disk = True
            self._restart_later(node, fault)

    # ---- the network -------------------------------------------------------------------------------------------------

    def _cut(self, fault: Fault) -> None:
        """Cut the links of a partition, and schedule its changes and its end. fault_kinds.py describes the kinds."""
        self._record_fault(fault)
        pairs = cut_links(fault)
        self._change(pairs, by=1)
        if fault.kind == "constrained":
            self._later(fault.seconds / 2, partial(self._change_to_star, pairs, fault))
        elif fault.kind == "patchwork":
            self._patch(pairs, fault.amount, self._world.now + fault.seconds)
        elif fault.kind == "flapping":
            self._flap(pairs, self._world.now + fault.seconds)
        else:
            self._later(fault.seconds, partial(self._change, pairs, by=-1))

    def _change_to_star(self, pairs: list[Pair], fault: Fault) -> None:
        """Reconnect the isolated node to all other nodes, and cut the links between those other nodes."""
        star = cut_links(replace(fault, kind="star"))
        self._change(pairs, by=-1)
        self._change(star, by=1)
        self._later(fault.seconds / 2, partial(self._change, star, by=-1))

    def _flap(self, pairs: list[Pair], until: float, by: int = -1) -> None:
        """Alternately restore and cut the links, and leave them restored at the end.

        `by` gives the next step: -1 restores the links, and 1 cuts them.
        """

        def toggle() -> None:
            self._change(pairs, by)
            if by > 0 or self._world.now < until:
                self._flap(pairs, until, -by)

        self._later(_FLAP_SECONDS, toggle)

    def _patch(self, cut: list[Pair], period_seconds: float, until: float) -> None:
        """After each period, restore the cut links and cut a new random set."""

        def again() -> None:
            self._change(cut, by=-1)
            if self._world.now < until:
                fresh = [(a, b) for a in self._nodes for b in self._nodes if a != b and self._rng.random() < 0.4]
                self._change(fresh, by=1)
                self._patch(fresh, period_seconds, until)

        self._later(period_seconds, again)

    def _change(self, pairs: list[Pair], by: int) -> None:
        """Add `by`, which is 1 or -1, to the cut count of each link. Several faults can cut the same link."""
        for pair in pairs:
            self._network.cuts[pair] += by

    def _burst(self, fault: Fault) -> None:
        """Degrade the links for the duration of the fault."""
        self._record_fault(fault)
        # BURSTS names the properties of the links that get worse, each with a factor for the fault's amount.
        changes = {name: share * fault.amount for name, share in BURSTS[fault.kind].items()}
        end_burst = self._network.quality.worsen(changes)
        self._later(fault.seconds, end_burst)

    def _garbage(self, fault: Fault) -> None:
        """Publish malformed frames on the internal channels: random bytes, some with a valid header and signature."""
        codec = Codec(CLUSTER, self._plan.secret)
        for target in (ACCEPTORS, PROPOSERS, LEARNERS, EVERYONE, *fault.targets):
            self._record_fault(fault)
            channel = CHANNELS.outgoing(target, "evil")
            start = self._rng.choice((b"", b"rp", None))
            body = self._rng.randbytes(self._rng.randint(0, 60))
            payload = codec.frame(body, RELEASE, channel) if start is None else start + body
            with contextlib.suppress(TransportError):
                self._foreign_endpoint.publish(channel, payload)

    def _lose_subscriptions(self, fault: Fault) -> None:
        """Drop the subscriptions of each target for a random time. A fault without targets affects all endpoints."""
        self._record_fault(fault)
        self._network.drop_subscriptions(
            fault.targets or self._network.names, lambda: self._rng.random() * fault.seconds
        )

    def _server_fault(self, fault: Fault) -> None:
        """Fail one of several Redis servers, or freeze, stop or kill all of them."""
        self._record_fault(fault)
        network = self._network
        now = self._world.now
        if fault.kind in OUTAGES:
            # The fault's amount is the number of the server.
            network.outages.append(
                Outage(int(fault.amount), fault.targets, now, now + fault.seconds, **OUTAGES[fault.kind])
            )
        elif fault.kind == "server frozen":
            network.frozen_until = now + fault.seconds
        else:
            network.is_down = True
            self._later(fault.seconds, partial(setattr, network, "is_down", False))
        if fault.kind == "server killed":
            # A killed server is down as above. It also loses the messages in flight, and all subscriptions.
            network.killed_at = now
            network.drop_subscriptions(network.names, lambda: fault.seconds + self._rng.random() * _RESUBSCRIBE_SECONDS)

    # ---- recovery phase ----------------------------------------------------------------------------------------------

    @property
    def must_progress(self) -> bool:
        """Return whether the core must make progress.

        The core is exempt if a disk was lost and the core is still not admitted, because the loss can prevent
        admission. It is also exempt if it lacks chosen slots that only the stopped nodes have.
        """
        return (not self._has_lost_disk or self._is_core_admitted()) and not self._core_lacks_deleted_slots()

    def _core_lacks_deleted_slots(self) -> bool:
        """Return whether an acceptor has deleted votes for slots that no replica of the core has learned.

        An acceptor without a replica deletes votes once f + 1 replicas have the slots (docs/guarantees.md). This is
        therefore allowed only if more than f replicas are outside the core.
        """
        plan = self._plan
        stopped_count = sum(node.roles != ("acceptor",) and node.name not in plan.core for node in plan.nodes)
        if stopped_count <= (len(plan.members) - 1) // 2:
            return False
        core = [self._nodes[name].stores for name in plan.core if self._nodes[name].is_up]
        learned_end = max((stores["log"].learned_end(LOG)[0] for stores in core if "log" in stores), default=0)
        acceptors = [stores["acceptor"] for stores in core if stores.keys() == {"acceptor"}]
        return any(store.truncated(LOG) > learned_end for store in acceptors)

    def begin_recovery(self) -> None:
        """End all faults, and start the nodes of `Plan.core`. Once they may vote, stop all other nodes."""
        self._is_recovering = True
        self._world.note("nemesis", f"calm: the core is {' '.join(self._plan.core)}")
        network = self._network
        network.cuts.clear()
        network.is_down = False
        network.frozen_until = 0.0
        network.begin_recovery(self._plan.calm_delay_seconds)
        for node in self._nodes.values():
            node.runner.lag_seconds = node.plan.lag_seconds
            node.set_clock_rate(node.plan.clock_rate)
            # Cancel any scheduled power cut.
            node.endpoint.publishes_left = -1
            for disk in node.disks.values():
                disk.next_fault = ""
                disk.sync_seconds = 0.0
        self._bring_up(self._plan.core)
        if not self._is_core_admitted():
            # The core may need the other acceptors to be admitted.
            self._world.fired["calm before the first start was over"] += 1
            self._bring_up(self._nodes)
        self._stop_others()

    def _bring_up(self, names: Iterable[str]) -> None:
        for name in names:
            self._nodes[name].runner.resume()
            self._nodes[name].start()

    def _is_core_admitted(self) -> bool:
        return all(self._nodes[name].is_admitted for name in self._plan.core)

    def _stop_others(self) -> None:
        """Stop all nodes outside the core, once the core is admitted."""
        if not self._is_core_admitted():
            self._world.after(_STOP_OTHERS_SECONDS, self._stop_others)
            return
        for node in self._nodes.values():
            if node.name not in self._plan.core:
                node.crash()
