"""Observe the exceptions of all Pykka actors, for the pytest plugin and for the commands that run actors.

Pykka only logs them. A program can turn that log off, and it lacks the traceback of a sys.exit() or pytest.fail(). But
Pykka calls one of two public methods while it handles any such exception. The first observer wraps these methods,
without changing what they do.
"""

import sys
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache, wraps
from types import FrameType
from typing import Any, NamedTuple

import pykka

# The modules that call an actor's hooks, and catch their exceptions.
_CATCHERS = ("pykka.", "redpaxos.actors.member.")


class Failure(NamedTuple):
    """An exception in an actor."""

    actor: pykka.ActorRef[Any]
    error: BaseException
    is_fatal: bool  # Whether the actor has stopped. Otherwise a caller has got the exception.


_observers: list[Callable[[Failure], object]] = []


@contextmanager
def observing(observer: Callable[[Failure], object]) -> Iterator[None]:
    """Report each exception that stops an actor or fails a call of consume(), and each failed assertion in a call."""
    _wrap_pykka()
    _observers.append(observer)
    try:
        yield
    finally:
        _observers.remove(observer)


def notify(failure: Failure) -> None:
    """Pass a failure to the observers, on this thread."""
    for observer in tuple(_observers):
        observer(failure)


def actor_of(frame: FrameType) -> pykka.Actor | None:
    """Return the actor whose hooks this frame calls, if it is a frame of Pykka or of Member."""
    if not f"{frame.f_globals.get('__name__')}.".startswith(_CATCHERS):
        return None
    owner = frame.f_locals.get("self")
    return owner if issubclass(type(owner), pykka.Actor) else None


def thread_of_actor(actor: pykka.ActorRef[Any]) -> int:
    """Return the id of the thread that runs an actor, or 0."""
    for thread_id, innermost in sys._current_frames().items():  # noqa: SLF001 - it is documented.
        # Only the outermost actor counts, because its hooks may construct or call others.
        owners = [owner for frame, _ in traceback.walk_stack(innermost) if (owner := actor_of(frame)) is not None]
        if owners and getattr(owners[-1], "actor_urn", None) == actor.actor_urn:
            return thread_id
    return 0


def _catcher_of(error: BaseException | None) -> pykka.Actor | None:
    """Return the actor whose loop has just caught this exception."""
    if not _observers or error is None or error.__traceback__ is None:
        return None
    return actor_of(error.__traceback__.tb_frame)


@cache
def _wrap_pykka() -> None:
    unregister = pykka.ActorRegistry.unregister
    set_exception = pykka.ThreadingFuture.set_exception

    @wraps(unregister)
    def observed_unregister(actor_ref: pykka.ActorRef[Any]) -> None:
        error = sys.exception()
        actor = _catcher_of(error)
        if error is not None and actor is not None and actor.actor_urn == actor_ref.actor_urn:
            notify(Failure(actor_ref, error, is_fatal=True))
        unregister(actor_ref)

    @wraps(set_exception)
    def observed_set_exception(self: pykka.ThreadingFuture[Any], exc_info: Any = None) -> None:
        error = sys.exception()
        actor = _catcher_of(error)
        if isinstance(error, AssertionError) and actor is not None:  # Its caller may never read the future.
            notify(Failure(actor.actor_ref, error, is_fatal=False))
        set_exception(self, exc_info)

    pykka.ActorRegistry.unregister = staticmethod(observed_unregister)  # type: ignore[method-assign]
    pykka.ThreadingFuture.set_exception = observed_set_exception  # type: ignore[method-assign]
