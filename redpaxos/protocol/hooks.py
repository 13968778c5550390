"""The optional hooks of a role.

A role gets a hook by inheriting from its class. The hook is abstract there, so a misspelled one is a type error. These
classes do not use ABCMeta, because that would slow down isinstance() for every new role group.
"""

from abc import abstractmethod
from collections.abc import Sized

from redpaxos.protocol.effects import Effects


class Flushing:
    """A role that defers effects until the end of an event loop iteration."""

    @abstractmethod
    def flush(self) -> Effects:
        """Return the deferred effects. They are written together with all other effects of the iteration."""


class Working:
    """A role that defers long work until the pending messages are sent. A group has at most one such role."""

    backlog: Sized

    @abstractmethod
    def work(self) -> Effects:
        """Do part of the work. Called after each event loop iteration has sent its messages, while work remains."""


class Observing:
    """A role that can skip slots while it is idle, because it needs to know only the latest one."""

    @property
    @abstractmethod
    def observes(self) -> type:
        """The message type of which the role needs only the last instance: Chosen or Executed."""

    @property
    @abstractmethod
    def is_idle(self) -> bool:
        """Whether the role is not waiting for any slot and has nothing to flush.

        The messages of normal operation (`STEADY` in role_group.py) must not change this property.
        """


class ObservingEntries(Observing):
    """An observer that also receives every slot that has log entries."""
