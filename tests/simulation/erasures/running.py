"""Run a plan while the real client erases, wipes and reads.

During the faults, any of these calls may fail. Afterwards, an erasure and a wipe must succeed, and every replica must
return exactly the values that are neither erased nor trimmed.
"""

from collections import Counter
from contextlib import suppress
from functools import partial

from redpaxos.client import Client
from redpaxos.errors import RedpaxosError, TrimmedError
from redpaxos.protocol.groups import LOG
from redpaxos.simulation.clients.client import report_failure
from redpaxos.simulation.runs.simulation import Simulation
from redpaxos.simulation.scenarios.plan import CLUSTER
from tests.helpers.parts import Ended
from tests.simulation.erasures.flips import BitFlips
from tests.simulation.erasures.hiding import ACTORS, HIDING, SURVIVAL, HidingChecker
from tests.simulation.erasures.plans import plan_with_erasures
from tests.simulation.erasures.seeker import Seeker
from tests.simulation.erasures.wiping import WIPING, RowChecker, WipeChecker
from tests.simulation.virtual_threads import VirtualThreads

_TIMEOUT_SECONDS = 1.0
_WIPE_SECONDS = 15.0
_FINAL_SECONDS = 60.0


class ErasureSimulation(Simulation):
    """A simulated run with three threads: one erases, one wipes, and one asks all replicas for erased entries."""

    def __init__(self, plan):
        super().__init__(plan, ACTORS)
        self._log = self.invariants.group(LOG)
        self._fired = self.world.fired
        self._rng = self.world.stream("erasures")
        self._threads = VirtualThreads(self.world, partial(report_failure, self.invariants, "the operator"))
        self._hiding = HidingChecker(self.invariants, self.nodes, self._fired)
        self.cluster.disk_observer = RowChecker(self.invariants, self._fired)
        self.cluster.lists_non_members = True
        self._flips = BitFlips(self.cluster, self.nodes)
        # The progress of the most advanced replica.
        self._executed_end = 0
        self._first_revision = 1
        self._running_count = 0
        self._last_error = None

    def run(self):
        with self._threads.in_place():
            return super().run()

    def _check_payload(self, endpoint, channel, payload):
        seen = super()._check_payload(endpoint, channel, payload)
        self._hiding.inspect(endpoint.name, channel, payload, seen)
        return seen

    def _check_replica(self, node, replica):
        super()._check_replica(node, replica)
        self._executed_end = max(self._executed_end, replica.next_slot)
        self._first_revision = max(self._first_revision, replica.horizon.first_revision)

    # ---- the phases --------------------------------------------------------------------------------------------------

    def _begin(self):
        super()._begin()
        self._start("eraser", partial(self._repeat, self._erase, 0.35))
        self._start("wiper", partial(self._repeat, self._wipe_at_random, 0.3))
        self._start("seeker", partial(self._repeat, Seeker(self, self._hiding.requested).seek, 0.025))

    def _recover(self):
        recovery_seconds = super()._recover()
        if self.invariants.violation is None and self.nemesis.must_progress:
            self._await_threads()
            self._start("operator", self._finish)
            self._await_threads()
        return recovery_seconds

    def _start(self, name, use):
        def run():
            endpoint = self.network.endpoint(name)
            with Client(endpoint, CLUSTER, secret=self.plan.secret, timeout=_TIMEOUT_SECONDS) as client:
                use(client)
            self._running_count -= 1

        self._running_count += 1
        self._threads.start(run)

    def _await_threads(self):
        self._until(self.world.now + _FINAL_SECONDS, lambda: not self._running_count)
        if self._running_count:
            self.invariants.fail("progress", f"the operator has not finished; the last error was {self._last_error!r}")

    def _repeat(self, act, pause_seconds, client):
        """Call `act` at random times until the faults end, once the log has an entry."""
        while self.world.now < self.plan.chaos_seconds:
            if self._log.entries:
                self._try(act, client)
            self._threads.sleep(self._rng.uniform(0, 2 * pause_seconds))

    def _try(self, act, client):
        try:
            act(client)
        except RedpaxosError as error:
            self._last_error = error
            self.world.note("operator", repr(error))
            return False
        return True

    def _finish(self, client):
        for act in (self._erase, self._hinder_wipe, self._wipe_running_nodes, self._read_all):
            while not self._try(act, client):
                self._threads.sleep(0.5)
        self._fired["value erased"] += len(self._log.erased)

    # ---- erasing -----------------------------------------------------------------------------------------------------

    def _erase(self, client):
        """Erase some revisions or the beginning of a stream, and then read one of those entries with a quorum."""
        entries = self._log.entries[self._log.first_revision - 1 :]
        # A replica that lags often lacks a recent entry too.
        chosen = [self._rng.choice(entries[-5:]), self._rng.choice(entries)]
        erase = partial(client.erase, [entry.revision for entry in chosen])
        if chosen[0].stream and self._rng.random() < 0.3:
            last = chosen[0]
            chosen = self._log.streams[last.stream][: last.version]
            erase = partial(client.stream(last.stream).erase, before=last.version + 1)
        revisions = [entry.revision for entry in chosen]
        self._hiding.requested.update(revisions)
        erase()
        self._hiding.acknowledge(revisions)
        if self.world.now < self.plan.chaos_seconds - 1 and self._rng.random() < 0.1:
            self._flips.flip(self._rng.choice(entries).revision)
        node = self._rng.choice(self._running_replicas() or [""])
        entry = chosen[-1]
        read = client.stream(entry.stream).read if entry.stream else client.log
        with suppress(TrimmedError):
            (first,) = read(entry.version or entry.revision, limit=1, node=node, needs_quorum=True)
            if not first.is_erased:
                self.invariants.fail(HIDING, f"a confirmed read from {node} has revision {entry.revision}")

    def _running_replicas(self):
        return [name for name, node in self.nodes.items() if node.is_up and "log" in node.stores]

    # ---- reading -----------------------------------------------------------------------------------------------------

    def _read_all(self, client):
        """Check that each replica returns every entry. The checkers compare the values as they are sent."""
        for node in self._running_replicas():
            expected = {entry.revision for entry in self._log.entries[self._log.first_revision - 1 :]}
            found = list(client.log(self._log.first_revision, node=node, needs_quorum=True))
            if missing := expected - {entry.revision for entry in found}:
                self.invariants.fail(SURVIVAL, f"{node} does not return revision {min(missing)}")
            self._fired["value read back"] += sum(not entry.is_erased for entry in found)

    # ---- wiping ------------------------------------------------------------------------------------------------------

    def _wipe_at_random(self, client):
        if self._log.erased:
            self._fired["wipe begun during the faults"] += 1
            self._wipe(client, skip_absent=self._rng.random() < 0.6, timeout=self._rng.choice((1.0, 5.0, 5.0)))
            self._threads.sleep(1.0)

    def _hinder_wipe(self, client):
        """In some runs, try a wipe while a node is down, or let the next wipe meet a node that hears only clients."""
        if not all(node.is_up for node in self.nodes.values()):
            return
        node = self._rng.choice(list(self.nodes.values()))
        chance = self._rng.random()
        if chance < 0.15:
            node.crash()
            with suppress(RedpaxosError):
                self._wipe(client, skip_absent=False, timeout=5.0)
            node.start()
            self._fired["wipe with an absent node"] += 1
        elif chance < 0.4:
            self._cut_off(node.name, 1.5)

    def _cut_off(self, target, seconds):
        self.network.cuts.update((name, target) for name in self.nodes if name != target)
        self.world.after(seconds, self.network.cuts.clear)

    def _wipe_running_nodes(self, client):
        has_absent = not all(node.is_up for node in self.nodes.values())
        running = {name: self.nodes[name].incarnation for name in self.plan.core if self.nodes[name].is_up}
        wiped = self._wipe(client, skip_absent=has_absent, timeout=_WIPE_SECONDS)
        # A node that starts during the wipe may be absent at its roll call.
        if omitted := [name for name in running if self.nodes[name].incarnation == running[name] and name not in wiped]:
            self.invariants.fail(WIPING, f"the wipe omits {omitted}")

    def _wipe(self, client, *, skip_absent, timeout):
        checker = WipeChecker(self.invariants, self._executed_end, self._first_revision)
        wiped = client.wipe(skip_absent=skip_absent, timeout=timeout)
        self.world.note("operator", f"has wiped {wiped}")
        self._fired["wipe finished"] += 1
        # Unless it may skip nodes, a wipe answers for all that have not left the cluster.
        required = [] if skip_absent else [name for name, node in self.nodes.items() if not node.is_absent]
        covered = [node for name, node in self.nodes.items() if name in wiped or name in required]
        self._fired["value searched for"] += checker.check(covered)
        return wiped


def run(seed):
    """Run the plan of this seed."""
    return ErasureSimulation(plan_with_erasures(seed)).run()


def try_some(first, end):
    """Run the seeds from `first` up to `end`."""
    counts = Counter()
    found = []
    for result in map(run, range(first, end)):
        counts += result.fired
        if result.violation is not None:
            found.append(result.report())
    shown = ("value erased", "value read back", "wipe begun during the faults", "wipe finished", "wiped slot repaired")
    summary = ", ".join([*(f"{kind} {counts[kind]}" for kind in shown), f"{len(found)} violations"])
    return Ended("\n".join([summary, *found]), is_wrong=bool(found))
