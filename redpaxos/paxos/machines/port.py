"""The interface of replicated state machines.

A state machine is deterministic: its state and its results depend only on the commands it has executed, in order.

- It reads no clock, draws no random number, and never iterates over a set.
- If `execute` raises, the exception becomes the command's result, and the command's changes are not rolled back.
  MemoryError and OSError stop the node instead. In a log from before 0.4, every exception stops the node.
- Replicas regularly compare digests of their results and machines. A replica that differs from the majority stops.

These rules do not apply to a replicated class, whose replicas only apply the changes that the leader's calls made.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from typing import Protocol, cast, runtime_checkable

from redpaxos.machines.raised import Raised, is_fault_of_node
from redpaxos.protocol.errors import ConfigurationError
from redpaxos.protocol.releases import RAISED_RELEASE

LARGE_BYTES = 64 * 1024
"""A batch ends early once its results reach this size, so that they are sent before more are produced."""


class Executes(Protocol):
    """The part of the Machine interface that is needed to execute a batch of commands."""

    def execute(self, command: bytes) -> bytes:
        """See Machine.execute()."""
        ...


class Machine(Protocol):
    """A state machine, of which every replica has a copy.

    examples/votes.py is a complete example. The core is `execute`::

        class Sum:
            total = 0

            def execute(self, command):
                self.total += len(command)
                return b"%d" % self.total
    """

    def execute(self, command: bytes) -> bytes:
        """Execute the next command and return its result. A result of more than 15 MiB does not reach the client.

        If it raises, or returns anything but bytes, the caller gets `CommandRaisedError`.
        """
        ...

    def query(self, question: bytes) -> bytes:
        """Answer a query without changing the state."""
        ...

    def digest(self) -> int:
        """Return a 64-bit checksum of the state. Replicas with the same state must return the same value.

        It is called about once a second. A small machine may compute it from the whole state; a large one should update
        it incrementally.
        """
        ...

    def snapshot(self) -> Iterator[bytes]:
        """Return the state at the time of the call, in parts. Later commands must not change those parts.

        A generator function is consumed immediately. If that takes too long, copy what may change, and return an
        iterator over the copy.
        """
        ...

    def restore(self, parts: Iterable[bytes]) -> None:
        """Load the state from the parts of a snapshot, so that the digest is the same.

        Called only on a new machine, so there is no state to clear.

        Before the log is truncated, each snapshot is tested by restoring it into a new machine, in a separate thread.
        """
        ...

    def waiter(self, question: bytes) -> Waiter:
        """Return a function that answers the query, or returns b"" while there is no answer.

        The node calls that function immediately, and again after each change.
        """
        ...


@runtime_checkable
class BatchMachine(Machine, Protocol):
    """A machine that executes many commands faster together than one by one, with the same results.

    It adds one method, and promises that no command raises::

        never_raises = True

        def execute_some(self, commands):
            return [self.execute(command) for command in commands]

    An exception would not reveal which of the commands ran, so it stops the node. Unless `never_raises` is true, the
    node only calls `execute`.
    """

    def execute_some(self, commands: Sequence[bytes]) -> list[bytes]:
        """Execute commands in order and return their results.

        It may stop early when the results grow large, but executes at least the first command.
        """
        ...


@runtime_checkable
class SessionMachine(Machine, Protocol):
    """A machine that keeps per-session state until the session ends.

    This one tracks the current session, and frees its seat when the session ends::

        def enter_session(self, session):
            self.session = session

        def end_session(self, session):
            self.seats.pop(session, None)
    """

    def enter_session(self, session: int) -> None:
        """Record that the following commands belong to this session."""
        ...

    def end_session(self, session: int) -> None:
        """Remove the state of this session, which has ended."""
        ...


@runtime_checkable
class UpgradableMachine(Machine, Protocol):
    """A machine whose behaviour depends on the cluster version. It starts with the behaviour of release 1."""

    def turn_to(self, release: int) -> None:
        """Switch to the behaviour of this release.

        Called when the log finalizes an upgrade, and before a snapshot of that release is restored.
        """
        ...


@runtime_checkable
class LeftoverMachine(Machine, Protocol):
    """A machine that frees deleted state later, incrementally.

    Deleted entries that are awaiting cleanup must not be visible in any command result, query result, digest or
    snapshot.
    """

    def leftover_count(self) -> int:
        """Return the number of entries awaiting cleanup. The replica takes no snapshot while there are many."""
        ...

    def free_leftovers(self, count: int) -> None:
        """Free at most `count` deleted entries."""
        ...


Waiter = Callable[[], bytes]
"""Returns the result of a blocking query, or b"" while there is none yet."""


class WatchRegistry(Protocol):
    """The waiters of a machine: functions that answer queries after a change."""

    def waiter(self, question: bytes) -> Waiter:
        """Return a new waiter for this query, as Machine.waiter() does."""
        ...

    def roused(self) -> Iterable[Waiter]:
        """Return the waiters that may have an answer because of changes since the last call."""
        ...

    def so_far(self, waiter: Waiter) -> bytes:
        """Return a progress response saying that nothing has happened yet, or b"" if the machine has none."""
        ...

    def dismiss(self, waiter: Waiter) -> None:
        """Remove this waiter."""
        ...


@runtime_checkable
class WatchableMachine(Machine, Protocol):
    """A machine that knows which waiters a change affects, so that large numbers of waiters are cheap.

    It returns a custom `WatchRegistry`::

        def watched(self) -> WatchRegistry:
            self.registry = WaitersByKey(self)
            return self.registry
    """

    def watched(self) -> WatchRegistry:
        """Return a new registry.

        When a node restarts its roles it keeps its machines, and drops the waiters of the old registry.
        """
        ...


class _WatchAll:
    """A registry for any machine, in which every change wakes every waiter."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        self._waiters: dict[Waiter, None] = {}

    def waiter(self, question: bytes) -> Waiter:
        # A machine may return the same function twice. The partial makes each waiter a distinct key.
        waiter = partial(self._machine.waiter(question))
        self._waiters[waiter] = None
        return waiter

    def roused(self) -> Iterable[Waiter]:
        return list(self._waiters)

    def so_far(self, waiter: Waiter) -> bytes:
        return b""

    def dismiss(self, waiter: Waiter) -> None:
        del self._waiters[waiter]


METHODS = ("execute", "query", "digest", "snapshot", "restore", "waiter")


def missing_methods(instance: object) -> list[str]:
    """Return the methods of Machine that an object lacks."""
    return [method for method in METHODS if not callable(getattr(instance, method, None))]


def why_incomplete(name: str, missing: list[str]) -> str:
    """Return the error message for a state machine that lacks these methods."""
    return f"state machine {name!r} needs the methods {', '.join(missing)}: see redpaxos.paxos.machines.port"


def checked(name: str, instance: object) -> Machine:
    """Return the object as a machine. Every user-defined machine passes through this function.

    Raises ConfigurationError if the object is not a machine, because the node would otherwise fail at the first
    command. A replicated class must already be wrapped (redpaxos/classes/wrapping.py).
    """
    if missing := missing_methods(instance):
        raise ConfigurationError(why_incomplete(name, missing))
    machine = cast(Machine, instance)
    digest: object = machine.digest()
    if not isinstance(digest, int) or not -(1 << 63) <= digest < 1 << 64:
        raise ConfigurationError(f"state machine {name!r} has the digest {digest!r}, expected a number of 64 bits")
    return machine


def watched(machine: Machine) -> WatchRegistry:
    """Return a new registry for the waiters of this machine."""
    return machine.watched() if isinstance(machine, WatchableMachine) else _WatchAll(machine)


def batch_executor(machine: Executes, release: int) -> Callable[[Sequence[bytes]], Sequence[bytes | Raised]]:
    """Return a function that executes a batch of commands on this machine, with the semantics of this release.

    Any exception from that function must stop the node.
    """
    # Since RAISED_RELEASE, an exception is the result of its command, so commands run one by one unless the machine
    # promises never to raise. In all other cases an exception stops the node.
    if release >= RAISED_RELEASE and not getattr(machine, "never_raises", False):
        return partial(_one_by_one, partial(_result_or_raised, machine))
    if isinstance(machine, BatchMachine):
        return machine.execute_some
    return partial(_one_by_one, partial(_result, machine))


def _one_by_one(execute: Callable[[bytes], bytes | Raised], commands: Sequence[bytes]) -> list[bytes | Raised]:
    """Execute commands until their results reach LARGE_BYTES, and return the results."""
    results: list[bytes | Raised] = []
    size = 0
    for command in commands:
        results.append(execute(command))
        size += len(results[-1])
        if size >= LARGE_BYTES:
            break
    return results


def _result(machine: Executes, command: bytes) -> bytes:
    result: object = machine.execute(command)
    if not isinstance(result, bytes):
        raise TypeError(f"the result of a command is of type {type(result).__name__}, expected bytes")
    return result


def _result_or_raised(machine: Executes, command: bytes) -> bytes | Raised:
    """Return a command's result. An exception that every replica would raise is returned as the result."""
    try:
        return _result(machine, command)
    except BaseException as error:
        # SystemExit is a result too: parsers raise it for bad input. KeyboardInterrupt comes from the person who runs a
        # simulation.
        if isinstance(error, KeyboardInterrupt) or is_fault_of_node(error):
            raise
        return Raised.of(error)
