"""Disturb a simulated restore (tests/simulation/restores.py) at chosen points of its progress."""

from contextlib import suppress

from msgspec.structs import replace

from redpaxos.client import Client
from redpaxos.errors import RedpaxosError
from redpaxos.protocol.effects import EVERYONE
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.codec import Envelope
from redpaxos.protocol.messages.wire import LogPage
from redpaxos.simulation.scenarios.plan import CLUSTER, LinkPlan
from tests.simulation.directed.running import FULL_NODES, losing, poll, quiet_plan
from tests.simulation.library import USER
from tests.simulation.restores import RESTORES, RestoreSimulation


class _DisturbedRestore(RestoreSimulation):
    """A restore beside a thread that calls `script(simulation)`."""

    def __init__(self, seed, script, **settings):
        plan = quiet_plan(seed, FULL_NODES, **settings)
        super().__init__(replace(plan, links=LinkPlan(spread_seconds=0.02), chaos_seconds=4.0, calm_seconds=40.0))
        self.threads.start(lambda: script(self))

    def _inspect(self, endpoint, channel, payload):
        seen = super()._inspect(endpoint, channel, payload)
        for each in seen.messages if isinstance(seen, Envelope) and self._store.is_restoring else ():
            if each.group == LOG and isinstance(each.message, LogPage) and each.message.entries:
                self.invariants.fail(RESTORES, f"{endpoint.name} sends a page of a partly restored log")
        return seen

    def try_to_decide(self, client):
        with suppress(RedpaxosError):
            client.decide("early", 1)
            if self._store.is_restoring:
                self.invariants.fail(RESTORES, "a client decides a decree during the restore")

    def await_entries(self):
        """Wait until some of the backup's entries are chosen."""
        count = self._rng.randint(1, 8)
        while len(self._log.entries) < count:
            self.threads.sleep(0.002)


def poll_before_a_restore(seed):
    """A reader waits for the first entry when the restore begins."""

    def script(run):
        with Client(run.network.endpoint(f"{USER}poller"), CLUSTER) as client:
            client.end_revision()
            poll(client, EVERYONE, 1)

    return _DisturbedRestore(seed, script).run()


def restart_during_a_restore(seed):
    """All nodes restart from snapshots of a partly restored state."""

    def script(run):
        run.await_entries()
        for node in run.nodes.values():
            node.stop()
            node.start()

    return _DisturbedRestore(seed, script, snapshot_bytes=1).run()


def stalled_restore(seed):
    """A client proposes a decree while the pages of a restore are being lost."""

    def script(run):
        with Client(run.network.endpoint(f"{USER}decider"), CLUSTER, timeout=1.0) as client:
            run.await_entries()
            with losing(run.network, lambda source, target, kind: kind == "LoadLog"):
                run.try_to_decide(client)

    return _DisturbedRestore(seed, script).run()
