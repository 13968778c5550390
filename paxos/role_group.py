"""The roles that one actor plays for one group, and the messages between them.

Each role handles the messages of its types, from the network and from the other roles, in the order of the group. Local messages are
handled before the next message from the network. So a role group is deterministic, and is itself a role.
"""

from collections.abc import Sequence, Sized
from typing import Any, Protocol, TypeVar, cast

from redpaxos.paxos.effects import NOTHING, Effects, merge_effects
from redpaxos.paxos.messages.local import Message

Kind = TypeVar("Kind")


class Role(Protocol):
    """A role of a role group."""

    @property
    def handles(self) -> tuple[type, ...]:
        """The types of the messages that the role handles."""
        ...

    def handle(self, source: str, message: Any) -> Effects:
        """Handle one message, and return what has to be done."""
        ...


class Flushing(Protocol):
    """A role that holds something back until the end of a cycle."""

    def flush(self) -> Effects:
        """Return what was held back. It is written together with all other effects of the cycle."""
        ...


class Working(Protocol):
    """The one role of a group that puts off long work until the cycle's messages are sent."""

    @property
    def backlog(self) -> Sized:
        """What the role has put off."""
        ...

    def work(self) -> Effects:
        """Do a part of the work. It is called after the cycle's messages are sent, until the backlog is empty."""
        ...


class _Handlers(dict[type, list[Role]]):
    """The roles that handle each type of message. They are looked for when the first message of a type comes."""

    def __init__(self, roles: Sequence[Role]) -> None:
        self._roles = roles

    def __missing__(self, kind: type) -> list[Role]:
        return self.setdefault(kind, [role for role in self._roles if kind in role.handles])


class RoleGroup:
    """The roles of one group on one actor."""

    def __init__(self, node: str, roles: Sequence[Role]) -> None:
        self._node = node
        self._roles = tuple(roles)
        self._handlers = _Handlers(self._roles)
        self._flushing = [cast(Flushing, role) for role in roles if hasattr(role, "flush")]
        self.worker = next((cast(Working, role) for role in roles if hasattr(role, "work")), None)

    @property
    def roles(self) -> tuple[Role, ...]:
        """The roles, in the order in which they handle a message."""
        return self._roles

    def role(self, kind: type[Kind]) -> Kind:
        """Return the role of this class."""
        (role,) = (role for role in self.roles if isinstance(role, kind))
        return role

    def handle(self, source: str, message: Message) -> Effects:
        """Let the roles handle the message, and then the local messages that follow from it."""
        effects = NOTHING
        for role in self._handlers[type(message)]:
            if (more := role.handle(source, message)) is not NOTHING:
                effects = more if effects is NOTHING else effects + more
        return self._with_local_messages(effects) if effects.send_local else effects

    def flush(self) -> Effects:
        """Flush each role in turn. A role's local messages are handled before the next role is flushed."""
        effects = NOTHING
        for role in self._flushing:
            if (more := role.flush()) is not NOTHING:
                more = self._with_local_messages(more) if more.send_local else more
                effects = more if effects is NOTHING else effects + more
        return effects

    def work(self) -> Effects:
        """Let the worker do a part of its backlog."""
        return NOTHING if self.worker is None else self._with_local_messages(self.worker.work())

    def _with_local_messages(self, effects: Effects) -> Effects:
        """Return these effects, and those of all local messages that follow from them."""
        # The list grows while this loop reads it.
        parts = [effects]
        for part in parts:
            for message in part.send_local:
                for role in self._handlers[type(message)]:
                    if (more := role.handle(self._node, message)) is not NOTHING:
                        parts.append(more)  # noqa: PERF401 - a comprehension would cost a call for each message.
        return merge_effects(parts) if len(parts) > 1 else effects
