"""The optional hooks of a role.

A role gets a hook by inheriting from its class. The hook is abstract there, so a misspelled one is a type error. These
classes do not use ABCMeta, because that would slow down isinstance() for every new role group.
"""

from abc import abstractmethod
from collections.abc import Sized

from redpaxos.paxos.effects import Effects


class Flushing:
    """A role that defers effects until the end of a cycle."""

    @abstractmethod
    def flush(self) -> Effects:
        """Return the deferred effects. They are written together with all other effects of the cycle."""


class Working:
    """A role that defers long work until the cycle's messages are sent. A group has at most one."""

    backlog: Sized

    @abstractmethod
    def work(self) -> Effects:
        """Do part of the work. Called after each cycle's messages are sent, until the backlog is empty."""


class Observing:
    """A role that can skip slots while it is idle, because it needs to know only the latest one."""

    @property
    @abstractmethod
    def observes(self) -> type:
        """The message type of which the role needs only the last instance: Chosen or Executed."""

    @property
    @abstractmethod
    def is_idle(self) -> bool:
        """Whether the role waits for no slot and has nothing to flush. A STEADY message must not change that."""


class ObservingEntries(Observing):
    """An observer that also receives every slot that has log entries."""
