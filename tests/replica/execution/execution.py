"""Sample machines and batches, and a way to execute them."""

from collections.abc import Callable, Iterable, Iterator

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import Chosen
from redpaxos.protocol.messages.wire import Result, ResultKind
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.values import Action, Batch, OpenSession, Operations, Upgrade
from redpaxos.replica.execution.executor import Executor
from redpaxos.replica.execution.replica import Replica
from tests.helpers.node_context import FIRST, empty_store

OPEN = OpenSession("c", 7, 1000)


class Echoes:
    """A machine that returns each command with its number."""

    def __init__(self) -> None:
        self.received: list[bytes] = []

    def execute(self, command: bytes) -> bytes:
        self.received.append(command)
        return b"%d:%s" % (len(self.received), command)

    def digest(self) -> int:
        return len(self.received)

    def snapshot(self) -> Iterator[bytes]:
        return iter(list(self.received))

    def restore(self, parts: Iterable[bytes]) -> None:
        self.received = list(parts)

    def query(self, question: bytes) -> bytes:
        return question

    def waiter(self, question: bytes) -> Callable[[], bytes]:
        return lambda: question


def new_executor(machines) -> Executor:
    """An executor that follows today's rules, and whose next slot is 0."""
    replica = Replica(LOG, empty_store(), machines)
    replica.handle("p1", Chosen(0, FIRST, encode_batch(FIRST, (Upgrade(RELEASE),))))
    replica.executor.end_slot = 0
    return replica.executor


def batch(*actions: Action, timestamp: int = 0) -> Batch:
    """The decoded value of a slot."""
    return Batch(FIRST, actions, timestamp)


def operation(number: int, body: bytes = b"x", *, first_unanswered: int = 0, machine: str = "echo") -> Operations:
    """An operation of session 1."""
    return Operations(1, number, first_unanswered, machine, (body,))


def done(number: int, body: bytes) -> tuple[str, Result]:
    """The result for client c."""
    return "c", Result(1, number, ResultKind.DONE, (body,))


def run(number: int, *bodies: bytes, first_unanswered: int = 0) -> Operations:
    """Consecutive operations of session 1."""
    return Operations(1, number, first_unanswered, "echo", bodies)


class Newer(Echoes):
    """A version that computes its digest in another way."""

    def digest(self) -> int:
        return 1000 + len(self.received)


class MuteError(Exception):
    def __str__(self):
        raise MuteError

    __repr__ = __str__
