"""Run the real client library in simulated clusters: `python -m tests.simulation.library 2000 [FILE]`.

This runs the given number of seeds on all cores. Real clients, sessions and locks use all features under every fault,
and their responses are checked as one history. In the recovery phase each client must succeed. An interrupted run
resumes from FILE.
"""

import sys
from collections.abc import Callable
from functools import partial
from random import Random

from msgspec.structs import replace

from redpaxos.client import Client
from redpaxos.errors import LockLostError, RedpaxosError
from redpaxos.kv import Delete, Put
from redpaxos.protocol.messages.codec import Envelope
from redpaxos.protocol.messages.wire import Call, Submit, SubmitMerged
from redpaxos.protocol.values import Operations
from redpaxos.simulation.clients.client import report_failure
from redpaxos.simulation.runs.simulation import LINEARIZABILITY, Result, Simulation
from redpaxos.simulation.scenarios.fault_kinds import EMPTIED
from redpaxos.simulation.scenarios.plan import CLUSTER, Plan
from redpaxos.simulation.scenarios.swarm import draw_general
from redpaxos.simulation.world.network import Endpoint
from tests.helpers.histories import LOG, Chronicle, label_of
from tests.helpers.parts import Ended
from tests.simulation.seeds import try_seeds
from tests.simulation.virtual_threads import VirtualThreads

USER = "user-"
_USER_COUNT = 3
_TTL_SECONDS = 1.0
_PAUSE_SECONDS = 0.05
_TIMEOUT_SECONDS = 2.0
_KEPT_ID_DAYS = 1.0


class ClientSimulation(Simulation):
    """A simulated run in which threads may use real clients, whose endpoints have names that begin with `USER`."""

    def __init__(self, plan: Plan) -> None:
        # The users' requests must fit. All other limits stay as they were drawn.
        settings = replace(
            plan.settings,
            value_bytes=max(plan.settings.value_bytes, 1024),
            waiting_bytes=max(plan.settings.waiting_bytes, 10_000),
        )
        # The users have to finish, which they cannot once their cluster is gone.
        faults = tuple(fault for fault in plan.faults if fault.kind != EMPTIED)
        super().__init__(replace(plan, clients=(), settings=settings, faults=faults))
        self.threads = VirtualThreads(self.world, partial(report_failure, self.invariants, "a user"))
        self._inspect_before, self.network.inspect = self.network.inspect, self._inspect
        # The operations that were sent, since a repeated one counts once.
        self._asked: set[tuple[int, int]] = set()

    def _inspect(self, endpoint: Endpoint, channel: str, payload: bytes) -> object:
        """Report the commands and operations that the clients send to the checkers."""
        seen = self._inspect_before(endpoint, channel, payload)
        if endpoint.name.startswith(USER) and isinstance(seen, Envelope):
            for group, message in ((group_message.group, group_message.message) for group_message in seen.messages):
                if isinstance(message, Submit | SubmitMerged):
                    for command in message.commands:
                        self.invariants.requests.note_command(group, command)
                elif isinstance(message, Call):
                    for run in (action for action in message.actions if isinstance(action, Operations)):
                        self._note_operations(run)
        return seen

    def _note_operations(self, run: Operations) -> None:
        for number, body in enumerate(run.bodies, run.number):
            if (run.session, number) not in self._asked:
                self._asked.add((run.session, number))
                self.invariants.requests.note_operation(run.machine, body)

    def run(self) -> Result:
        with self.threads.in_place():
            return super().run()


class LibrarySimulation(ClientSimulation):
    """A simulated run in which real clients use all features, and record their responses."""

    def __init__(self, plan: Plan) -> None:
        # A call that outlasts its id may be executed twice (docs/guarantees.md), and no history would explain that.
        super().__init__(replace(plan, settings=replace(plan.settings, duplicate_window_days=_KEPT_ID_DAYS)))
        self.chronicle = Chronicle()
        self.users = [User(self, f"{USER}{number}") for number in range(_USER_COUNT)]

    def _begin(self) -> None:
        super()._begin()
        for user in self.users:
            self.threads.start(user.run)

    def _has_progressed(self) -> bool:
        return all(user.is_served for user in self.users) and super()._has_progressed()

    def _missing_progress(self) -> str:
        waiting = ", ".join(f"{user.name} {user.doing}" for user in self.users if not user.is_served)
        return f"{super()._missing_progress()}; {waiting or 'all users served'}"

    def judge(self) -> None:
        """Check the responses of the real clients, together with the prober's proposal, which they may have read."""
        for record in self.prober.told:
            if record.request.verb == "propose":
                label = label_of(record.request.id, record.request.value)
                self.chronicle.begin(self.prober.name, LOG, ("propose", label), int(self.plan.chaos_seconds * 1e9))
        if self.invariants.violation is None and (found := self.chronicle.contradictions()):
            self.invariants.fail(LINEARIZABILITY, found[0])


class User:
    """Use one real client, and send one request after the other."""

    def __init__(self, simulation: LibrarySimulation, name: str) -> None:
        self.name = name
        self.is_served = False
        self.doing = "begins"
        self._simulation = simulation
        self._world = simulation.world
        self._rng: Random = simulation.world.stream(name)
        self._timeout = _TIMEOUT_SECONDS
        # The lock must last longer than a keep-alive takes on slow links.
        self._ttl = _TTL_SECONDS + 20 * simulation.plan.calm_delay_seconds

    def run(self) -> None:
        """Send random requests until the recovery phase, then requests that must succeed."""
        simulation, plan = self._simulation, self._simulation.plan
        endpoint = simulation.network.endpoint(self.name)
        with simulation.chronicle.client(endpoint, CLUSTER, secret=plan.secret) as client:
            acts = (
                self._write,
                self._swap,
                self._read,
                self._take_lock,
                self._propose,
                self._decide,
                self._write_many,
                self._read_own,
            )
            while self._world.now < plan.chaos_seconds:
                self._try(self._rng.choice(acts), client)
                simulation.threads.sleep(self._rng.expovariate(1 / _PAUSE_SECONDS))
            # Links may stay slow in the recovery phase, and a lock needs many messages one after the other.
            self._timeout = plan.calm_seconds
            for act in (self._write, self._take_lock, self._propose):
                while not self._try(act, client):
                    simulation.threads.sleep(_PAUSE_SECONDS)
            self.doing, self.is_served = "closes", True

    def _try(self, act: Callable[[Client], None], client: Client) -> bool:
        self.doing = act.__name__
        try:
            act(client)
        except RedpaxosError as error:
            self._world.note(self.name, f"{act.__name__}: {error!r}")
            return False
        return True

    def _value(self) -> str:
        return f"{self.name} {self._rng.getrandbits(32)}"

    def _key(self) -> str:
        return f"key-{self._rng.randrange(3)}"

    def _node(self) -> str:
        """Return a node to read from, which may be down or behind, or an empty string for any node."""
        return self._rng.choice(("", *self._simulation.plan.members))

    def _write(self, client: Client) -> None:
        client.kv.put(self._key(), self._value(), timeout=self._timeout)

    def _swap(self, client: Client) -> None:
        item = client.kv.get(key := self._key(), timeout=self._timeout)
        client.kv.cas(key, self._value(), revision=item.revision if item else 0, timeout=self._timeout)

    def _read(self, client: Client) -> None:
        client.kv.get(self._key(), node=self._node(), timeout=self._timeout)

    def _read_own(self, client: Client) -> None:
        """Check that a session read shows the client's own write, whichever node answers."""
        written = client.kv.put(self.name, self._value(), timeout=self._timeout)
        item = client.kv.get(self.name, consistency="session", node=self._node(), timeout=self._timeout)
        if item is None or item.revision < written.revision:
            self._simulation.invariants.fail(
                "session reads", f"{self.name} has written revision {written.revision}, and reads {item}"
            )

    def _take_lock(self, client: Client) -> None:
        lock = client.lock(f"lock-{self._rng.randrange(2)}", holder=self.name, ttl=self._ttl)
        if not lock.acquire(self._timeout * self._rng.random(), timeout=self._timeout):
            return
        try:
            self._simulation.threads.sleep(self._rng.expovariate(1 / _PAUSE_SECONDS))
            client.kv.txn([lock.guard], [Put("guarded", b"%d" % lock.token)], timeout=self._timeout)
        finally:
            try:
                lock.release(timeout=self._timeout)
            except LockLostError:
                self._world.note(self.name, "lost its lock")

    def _propose(self, client: Client) -> None:
        client.propose(self._value(), timeout=self._timeout)

    def _decide(self, client: Client) -> None:
        client.decide(f"decree-{self._rng.randrange(20)}", self._value(), timeout=self._timeout)

    def _write_many(self, client: Client) -> None:
        commands = [
            Put(self._key(), self._value().encode()) if self._rng.random() < 0.8 else Delete(self._key())
            for _ in range(8)
        ]
        for written in [client.kv.submit(command, timeout=self._timeout) for command in commands]:
            written.result()


def run(seed: int) -> Result:
    """Run the cluster and faults of this seed with real clients."""
    return LibrarySimulation(draw_general(seed)).run()


def try_some(first: int, end: int) -> Ended:
    """Run the seeds from `first` up to `end`."""
    results = [run(seed) for seed in range(first, end)]
    found = [result.report() for result in results if result.violation is not None]
    return Ended("\n".join([f"{end - first} clusters, {len(found)} violations", *found]), is_wrong=bool(found))


if __name__ == "__main__":
    sys.exit(try_seeds(try_some))
