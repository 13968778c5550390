"""Provide the ActorRef of a member, which can also be used as the member itself."""

import inspect
import re
from datetime import timedelta
from functools import partial
from typing import TYPE_CHECKING, Any, Self, TypeVar

import pykka
from pykka.messages import ProxyCall

from redpaxos.actors.textbook.arguments import can_call
from redpaxos.support.durations import to_seconds
from redpaxos.support.signatures import signature_of

A = TypeVar("A", bound=pykka.Actor)

_REFERENCE_METHODS = ("ask", "tell", "proxy", "is_alive")
# These special methods belong to the member object itself, or already work through a reference.
_NOT_FORWARDED = re.compile(r"__(init|del|enter|exit|getattr|getattribute|setattr|delattr|annotate\w*)__")


class MemberRef(pykka.ActorRef[A]):
    """An ActorRef that forwards `with`, isinstance() and all attributes that Pykka does not define to its actor.

    So `proposer.propose("blue")` is a direct call, on the caller's thread. The reference equals its actor.
    """

    _member: Any

    def __init__(self, member: A) -> None:
        super().__init__(member)
        self._member = member

    if not TYPE_CHECKING:

        @property
        def __class__(self) -> type:
            return self.actor_class

        def stop(self, *, block: bool = True, timeout: float | timedelta | None = None) -> Any:
            """Stop the actor. Without arguments this calls its own stop(), which a subclass may extend."""
            if not block or timeout is not None or not can_call(self._member.stop):
                self._member._paxos_stop_requested.set()  # noqa: SLF001
                reply = self.ask(ProxyCall(attr_path=("_end_actor",), args=(), kwargs={}), block=False)
                result = pykka.ThreadingFuture()
                result.set_get_hook(partial(_was_alive, reply))
                return result.get(timeout=to_seconds(timeout)) if block else result
            was_alive = self.is_alive()
            own_result = self._member.stop()
            return was_alive if own_result is None else own_result

    def __eq__(self, other: object) -> bool:
        actor = vars(other).get("_member") if issubclass(type(other), MemberRef) else other
        return True if actor is self._member else NotImplemented

    def __hash__(self) -> int:
        return object.__hash__(self._member)

    def __str__(self) -> str:
        # Pykka's ActorDeadError begins with this text, so a call through a proxy explains a failure too.
        failure = self._member._paxos_runtime.explain_failure()  # noqa: SLF001
        return f"{super().__str__()} [{failure}]" if failure else super().__str__()

    def __enter__(self) -> Self:
        entered: Self = self._member.__enter__()
        return self if entered is self._member else entered

    def __exit__(self, *error: object) -> Any:
        return self._member.__exit__(*error)

    def __getattr__(self, name: str) -> Any:
        if "_member" not in vars(self):
            raise AttributeError(name)
        return getattr(self._member, name)

    def __setattr__(self, name: str, value: Any) -> None:
        if "_member" in vars(self) and name not in vars(self):
            setattr(self._member, name, value)
        else:
            vars(self)[name] = value

    def __delattr__(self, name: str) -> None:
        delattr(self._member, name)


class _ReferenceType(type):
    """The type of a reference's class. It forwards to the actor's class, so that `type(actor).start()` works."""

    _actor_class: type

    def __getattr__(cls, name: str) -> Any:
        if name.startswith("__"):
            raise AttributeError(name)
        return getattr(cls._actor_class, name)


def new_reference(member: A, attributes: dict[str, Any] | None = None) -> MemberRef[A]:
    """Return a reference whose class has these attributes, and the name of the member's class."""
    kind = type(member)
    namespace = {"_actor_class": kind, "__qualname__": kind.__qualname__, **(attributes or {})}
    reference: MemberRef[A] = _ReferenceType(kind.__name__, (MemberRef,), namespace)(member)
    return reference


def reference_for_caller(registered: MemberRef[A], base: type) -> MemberRef[A]:
    """Return the reference for the caller of start(), on which the methods of a subclass of `base` take precedence.

    Pykka keeps using the `registered` one. The two are different objects only if that would hide such a method.
    """
    member = registered._member  # noqa: SLF001
    hidden = [name for name in _REFERENCE_METHODS if name in dir(member)] + _special_methods(type(member), base)
    if set(signature_of(member.stop).parameters) - {"args", "kwargs"}:
        hidden.append("stop")
    if not hidden:
        return registered
    # The remaining methods are bound to the registered reference, because they call each other.
    kept = {name: _attribute_of(registered, name) for name in (*_REFERENCE_METHODS, "stop", "__hash__")}
    own = {name: _attribute_of(member, name) for name in hidden}
    return new_reference(member, kept | own)


def _special_methods(kind: type, base: type) -> list[str]:
    """Return the names such as `__call__` that a subclass adds. Python looks these up without __getattr__()."""
    return [
        name
        for each in kind.__mro__
        if each not in base.__mro__
        for name, value in vars(each).items()
        if name.startswith("__") and inspect.isfunction(value) and not _NOT_FORWARDED.fullmatch(name)
    ]


def _attribute_of(target: object, name: str) -> Any:
    return property(lambda _: getattr(target, name))


def _was_alive(reply: pykka.Future[None], timeout: float | None) -> bool:
    """Wait for the reply to a stop request, and return False if the actor had already stopped."""
    try:
        reply.get(timeout=timeout)
    except pykka.ActorDeadError:
        return False
    return True
