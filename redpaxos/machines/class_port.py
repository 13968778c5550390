"""The interface of a replicated class, which is all that the replica and the request handlers know of one.

The leader's *runner* executes each call outside the replica, and the log carries the resulting *change*. Before release
5 the log carried the calls, and every replica executed them. The state that such calls have produced is the *old
state*, and a *conversion* is the change that replaces it. redpaxos/classes/ has the implementation.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from typing import Any, Protocol

from redpaxos.machines.raised import Raised
from redpaxos.paxos.machines.port import Machine

OLD_STATE_ADVICE = (
    "if a replicated class has changed since 0.4 ran it, start this node with the previous version of the class, and "
    "change it after its conversion (UPGRADING.md)"
)
"""The advice shown when a node's version of a class does not match the old state or the old calls."""


class SharedQuota(Protocol):
    """A class's interface to the cluster's quota. The key-value store owns the quota (kv/quota.py)."""

    @property
    def rejection(self) -> str:
        """The error message for a rejected write."""
        ...

    def has_room(self, growth_bytes: int) -> bool:
        """Return whether the state may grow by this many bytes."""
        ...

    def count_class_bytes(self, growth_bytes: int) -> None:
        """Record that the tables grew by this many bytes, which may be negative."""
        ...


class ClassRunner(Protocol):
    """Runs the methods of one class on one node, one job at a time. Other threads may read its attributes."""

    # The version of the state that the runner has.
    version: int
    # Why the runner cannot load the class or its state; empty if it can.
    problem: str
    # The method that is running, if any.
    method: str

    def run(self, job: Any) -> tuple[list[bytes], list[bytes]]:
        """Run a job from ClassMachine.job_for(). Return the responses to its reads, and the changes of its calls."""
        ...


class ClassMachine(Machine, ABC):
    """The state of one replicated class in one replica.

    This is a base class and not a protocol, because a user's own machine might happen to have the same attributes.
    """

    # Whether the state was produced by calls in the log, or by a snapshot of them.
    has_old_state: bool
    # The number of calls and reads executed on the old state since startup.
    old_use_count: int
    # The number of this machine's changes seen in the log since startup, including those without effect.
    met_count: int
    # The executor sets the quota while the state is still empty.
    quota: SharedQuota | None
    # Why this node could not load the class; empty if it could.
    why_missing: str

    @property
    @abstractmethod
    def takes_calls(self) -> bool:
        """Whether the replica executes the calls in the log."""

    @property
    @abstractmethod
    def needs_code(self) -> bool:
        """Whether this replica needs the code of the class, because it has executed a call or may yet do so."""

    @property
    @abstractmethod
    def version(self) -> int:
        """The version of the state, on which the next change must be based."""

    @abstractmethod
    def apply(self, content: bytes, *, is_conversion: bool = False) -> bytes | Raised | None:
        """Apply a change and return its result, or None if the change is based on another version."""

    @abstractmethod
    def converter(self) -> Callable[[], bytes]:
        """Return a function that encodes the conversion of the old state, on any thread."""

    @abstractmethod
    def new_runner(self) -> ClassRunner:
        """Return a runner that has no state yet."""

    @abstractmethod
    def job_for(self, runner_version: int, reads: list[bytes], calls: list[bytes]) -> object:
        """Return a job on the current state, for a runner that has this version."""

    @abstractmethod
    def verify(self) -> Iterator[int]:
        """Return an iterator that verifies the current state (checksums.py)."""
