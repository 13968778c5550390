"""A node that runs replicated classes, and sample classes for it."""

from itertools import count

from msgspec.msgpack import decode

from redpaxos.classes.replicated import methods_of, read
from redpaxos.classes.wrapping import as_machine
from redpaxos.machines.kv.store import KeyValue
from redpaxos.paxos.consensus.log_proposer import LogProposer
from redpaxos.paxos.role_group import RoleGroup
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import Elected, Executed, Propose, RunJob
from redpaxos.protocol.messages.reads import Answer, Read
from redpaxos.protocol.messages.wire import Call, ResultKind, Results
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.values import Batch, OpenSession, Operations, Upgrade
from redpaxos.replica.execution.executor import Executor
from redpaxos.replica.requests.classes import ClassHandler
from redpaxos.replica.requests.operations import OperationHandler
from redpaxos.replica.requests.queries import QueryHandler
from tests.helpers.node_context import FIRST, context, empty_store


class Sum:
    total: int = 0
    lists: list[list[int]] = []  # noqa: RUF012

    def add(self, amount: int) -> int:
        self.total += amount
        return self.total

    def share(self) -> None:
        self.lists = [[]] * 2

    @read
    def get(self) -> int:
        return self.total


class Texts:
    total: str = ""

    def add(self, amount: int) -> int: ...


def add(amount, number, session=1):
    return Operations(session, number, 0, "sum", (methods_of(Sum)["add"].encode(amount),))


def number_in(body):
    return decode(decode(body))


class Node:
    """The handlers of one node. The test controls when a job runs and what the log contains."""

    def __init__(self, kind=Sum, *, release=RELEASE, settings=None, may_transfer=False):
        self.context = context(settings=settings or Settings())
        self.executor = Executor({"sum": as_machine("sum", kind()), "kv": KeyValue()})
        self.classes = ClassHandler(self.context, self.executor, may_transfer=may_transfer)
        proposer = LogProposer(LOG, self.context, empty_store())
        self.operations = OperationHandler(self.context, proposer, self.executor, self.classes.queues)
        queries = QueryHandler(self.context, self.executor, 0, None, self.classes.queues)
        self.roles = RoleGroup("p1", [self.operations, self.classes, queries])
        self.jobs = []
        self.proposed = []
        self.sent = []
        self._numbers = count(1)
        self.execute(Upgrade(release), OpenSession("c1", 1, 60_000), OpenSession("c1", 2, 60_000))

    def receive(self, message):
        """Run a cycle with this message."""
        effects = self.roles.handle("c1", message) + self.roles.flush()
        self.sent += [send.message for send in effects.send]
        self.jobs += [local for local in effects.send_local if isinstance(local, RunJob)]
        self.proposed += [one for local in effects.send_local if isinstance(local, Propose) for one in local.commands]

    def lead(self, ballot=FIRST, free_slot=0):
        self.receive(Elected(ballot, free_slot))
        return self

    def call(self, *operations):
        self.receive(Call(operations, 1, 1))

    def ask(self, number=None):
        self.receive(Read(number or next(self._numbers), "sum", methods_of(Sum)["get"].encode(), linearizable=False))

    def run(self):
        """Run the jobs, and return what has been proposed since the last call."""
        while self.jobs:
            self.receive(self.jobs.pop().work())
        proposed = self.proposed
        self.proposed = []
        return proposed

    def execute(self, *actions):
        slot = self.executor.end_slot
        self.receive(Executed(slot, FIRST, (), self.executor.execute(slot, Batch(FIRST, actions))))

    @property
    def results(self):
        results = [result for sent in self.sent if isinstance(sent, Results) for result in sent.results]
        return [(result.number, number_in(result.bodies[0])) for result in results if result.kind is ResultKind.DONE]

    @property
    def answers(self):
        return [number_in(sent.body) if sent.known else None for sent in self.sent if isinstance(sent, Answer)]


def changes_of(*calls):
    """Return what another leader would propose for these calls on the initial state."""
    leader = Node().lead()
    leader.call(*calls)
    return leader.run()
