"""Stop the Pykka actors that a test has started, and keep them from preventing the exit of the process."""

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import cache, partial, wraps
from time import monotonic
from typing import Any

import pykka

from redpaxos.support.actor_failures import thread_of_actor
from redpaxos.support.stacks import describe_stack
from redpaxos.support.text import printable

type _Ref = pykka.ActorRef[Any]

_STOP_SECONDS = 60.0  # Each actor gets this long while its calls can still decide a test's outcome.
# Otherwise, an application's actor that takes no message for this long hangs. Each further actor then gets less.
_HUNG_SECONDS = 5.0
_FURTHER_SECONDS = 1.0
_BUSY_SECONDS = 20.0  # For a long queue, on_stop(), and the library's own actors.
_POLL_SECONDS = 0.1
_MADE_DAEMON = "is_daemon_for_redpaxos"

_daemon_blocks: list[None] = []  # One item for each running block of daemon_actors().
_given_up: set[str] = set()  # The URNs of the actors that have not stopped in time.


@contextmanager
def daemon_actors() -> Iterator[None]:
    """Give daemon threads to the actors that start during the block, whatever their classes say."""
    _wrap_pykka()
    _daemon_blocks.append(None)
    try:
        yield
    finally:
        _daemon_blocks.pop()


@cache
def _wrap_pykka() -> None:
    start_loop = pykka.ThreadingActor._start_actor_loop  # noqa: SLF001

    @wraps(start_loop)
    def start(self: pykka.ThreadingActor) -> None:
        if _daemon_blocks and not self.use_daemon_thread:
            vars(self).update(use_daemon_thread=True, _actor_loop=partial(_run_loop, self))
        start_loop(self)

    pykka.ThreadingActor._start_actor_loop = start  # type: ignore[method-assign]  # noqa: SLF001


def _run_loop(actor: pykka.ThreadingActor) -> None:
    """Run an actor on a thread that is a daemon against the wish of its class.

    New threads inherit their starter's flag, and the exit must still wait for those that the actor starts. So this
    clears the flag. Python has read it already, and does not wait for this thread.
    """
    del vars(actor)["_actor_loop"]
    vars(threading.current_thread()).update({"_daemonic": False, _MADE_DAEMON: True})
    actor._actor_loop()  # noqa: SLF001


def was_made_daemon(thread: threading.Thread) -> bool:
    """Return whether this is the thread of an actor that daemon_actors() has changed."""
    return hasattr(thread, _MADE_DAEMON)


class HungActorError(pykka.Timeout):
    """Some actors have not stopped in time. Their requests to stop stay queued."""


@contextmanager
def stopping_new_actors(has_failed: Callable[[], bool] = lambda: False) -> Iterator[None]:
    """When the block ends, stop every actor that was started during it. Raises HungActorError.

    A long call cannot be told from a hung one, so this waits only briefly if the test `has_failed()` anyway.
    """
    earlier = {actor.actor_urn for actor in pykka.ActorRegistry.get_all()}
    try:
        yield
    finally:
        problems: list[str] = []
        # A supervisor may start further actors while these stop.
        while started := [actor for actor in pykka.ActorRegistry.get_all() if actor.actor_urn not in earlier]:
            earlier.update(actor.actor_urn for actor in started)
            problems += stop_or_name(started) if problems or has_failed() else _await_or_name(started)
        if problems:
            raise HungActorError("\n".join(problems))


def was_given_up(actor: _Ref) -> bool:
    """Return whether an actor has outlasted the cleanup of its test."""
    return actor.actor_urn in _given_up


def _await_or_name(actors: Sequence[_Ref]) -> list[str]:
    """Like stop_or_name(), but give each actor the full time, until one has exceeded it."""
    for index in reversed(range(len(actors))):
        stopping = _Stopping(actors[index], _STOP_SECONDS)
        if not stopping.wait(_STOP_SECONDS):
            problem = stopping.describe()
            return _stop_briefly(actors[:index], [stopping]) or [problem]
    return []


def stop_or_name(actors: Sequence[_Ref]) -> list[str]:
    """Stop these actors, the last first, and return a sentence for each that hangs. That does not spare the others."""
    return _stop_briefly(actors, [])


def _stop_briefly(actors: Sequence[_Ref], pending: list[_Stopping]) -> list[str]:
    for actor in reversed(actors):
        stopping = _Stopping(actor, _BUSY_SECONDS)
        is_late = any(each.is_in_call for each in pending)
        if not stopping.wait(_FURTHER_SECONDS if is_late else _HUNG_SECONDS):
            pending.append(stopping)
    # A learner stops only after the calls of its workers, so it is not to blame while one of those hangs.
    hung = [each for each in pending if each.is_in_call] or [each for each in pending if not each.wait(_BUSY_SECONDS)]
    _given_up.update(each.urn for each in pending)
    return [each.describe() for each in hung]


class _Stopping:
    """An actor that was asked to stop."""

    def __init__(self, actor: _Ref, limit_seconds: float) -> None:
        self.urn = actor.actor_urn
        self._actor = actor
        self._deadline = monotonic() + limit_seconds
        self._future = actor.stop(block=False)

    @property
    def is_in_call(self) -> bool:
        """Whether an application's actor has yet to get to the request."""
        return self._actor.is_alive() and not self._actor.actor_class.__module__.startswith("redpaxos.")

    def wait(self, idle_seconds: float) -> bool:
        """Return whether the actor stops. Give up if it neither takes a message for this long nor runs on_stop()."""
        queued_count = self._queued_count()
        progress_at = monotonic()
        while True:
            try:
                self._future.get(timeout=_POLL_SECONDS)
            except pykka.Timeout:
                pass
            else:
                return True
            count = self._queued_count()
            if count < queued_count or not self._actor.is_alive():
                progress_at = monotonic()
            queued_count = count
            if monotonic() >= min(progress_at + idle_seconds, self._deadline):
                return False

    def describe(self) -> str:
        stack = describe_stack(thread_of_actor(self._actor), self._actor.actor_class)
        return f"the actor {self._actor} did not stop, because it is blocked or busy in {printable(stack)}"

    def _queued_count(self) -> int:
        return int(getattr(self._actor.actor_inbox, "qsize", int)())
