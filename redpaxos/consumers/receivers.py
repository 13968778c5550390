"""A worker's view of an actor that handles its entries: whether it has started, is idle, and can handle an entry."""

import inspect
import math
import queue
import sys
import threading
from collections.abc import Callable
from time import monotonic
from traceback import walk_tb
from types import FunctionType, MethodType
from typing import Any, NamedTuple

import pykka
from pykka.messages import ProxyGetAttr

from redpaxos.consumers.calls import Call
from redpaxos.consumers.failures import log
from redpaxos.consumers.handlers import CHECK_SECONDS, ActorAnswer, UnusableHandlerError
from redpaxos.rpc import spans
from redpaxos.rpc.futures import Reply, wait_for
from redpaxos.rpc.thread import ClientThread
from redpaxos.support.actor_failures import thread_of_actor
from redpaxos.support.stacks import describe_stack
from redpaxos.support.text import printable

START_SECONDS = 10.0
"""A start that takes longer than this is logged."""

LOOKUP = ProxyGetAttr(attr_path=("on_receive",))
"""A message that Pykka answers itself, without calling the actor."""

_STOCK_MODULES = ("pykka.", "redpaxos.actors.")


class Receiver:
    """One actor of a worker."""

    def __init__(self, actor: pykka.ActorRef[Any]) -> None:
        self.actor = actor
        self.actor_class: type = getattr(actor, "actor_class", object)
        self.thread_id = 0
        self.last_call: Call | None = None
        self.failure_count = 0  # How many of its calls have failed since the last success.
        # A mock has no inbox.
        self._inbox: Any = getattr(actor, "actor_inbox", None) if issubclass(type(actor), pykka.ActorRef) else None
        # Whether the actor's own thread may queue its entries. A custom ask() must run, and a custom inbox may block.
        has_plain_inbox = type(self._inbox) is queue.Queue and not self._inbox.maxsize
        self.is_plain = has_plain_inbox and _module_of(actor.ask).startswith("pykka.")
        self._answer: _Answer | None = None
        self._is_checked = self._inbox is None

    @property
    def has_started(self) -> bool:
        """Whether on_start() is known to have returned."""
        has_answered = self._answer is not None and self._answer.done()
        return self._is_checked or (has_answered and self.actor.is_alive())

    @property
    def is_idle(self) -> bool:
        """Whether the worker's last call to this actor is over."""
        call = self.last_call
        return call is None or call.has_ended or call.is_withdrawn

    def ask(self, message: object, activate: spans.Activate | None) -> ActorAnswer:
        """Send a message without waiting. `activate` has its span, which only a program's own ask() must pass on."""
        if activate is None or self._inbox is None or not _is_stock(self.actor.ask) or not self.actor.is_alive():
            return ActorAnswer(self.actor, self.actor.ask(message, block=False))
        envelope = _TracedEnvelope(message, self.thread_id, activate)
        self._inbox.put(envelope)
        return ActorAnswer(self.actor, envelope.future)

    def watch_start(self) -> None:
        """Queue a lookup, whose answer shows that on_start() has returned; idempotent."""
        if self._inbox is not None and self._answer is None:
            self._answer = _Answer()
            self._inbox.put(_Envelope(LOOKUP, self._answer))

    def await_start(self, client: ClientThread, consumer: str) -> None:
        """After watch_start(), wait until on_start() has returned, or the client is closed.

        Raises ActorDeadError if the actor stops first, and UnusableHandlerError if it would drop or fail every entry.
        """
        if self._is_checked:
            return
        assert self._answer is not None
        warn_at = monotonic() + START_SECONDS
        while self.actor.is_alive() and not wait_for(self._answer, CHECK_SECONDS):
            client.pause(0)  # This raises once the client is closed.
            if monotonic() >= warn_at:
                line = "consumer %s: a worker cannot join until %s has started, which is blocked in %s"
                stack = describe_stack(thread_of_actor(self.actor), self.actor_class)
                log.warning(line, consumer, self.actor, printable(stack))
                warn_at = math.inf
        if not self.actor.is_alive():
            raise pykka.ActorDeadError(f"{self.actor} stopped before handling an entry")
        self.thread_id, on_receive = self._answer.take()
        # A program's own ask() may turn an entry into any other message.
        if _is_stock(self.actor.ask) and _drops_entries(self.actor_class, on_receive):
            name = self.actor_class.__name__
            raise UnusableHandlerError(f"{name} would drop every entry: give it a method on_receive(self, entry)")
        self._is_checked = True


def receivers_of(handler: Any) -> list[Receiver]:
    """Return the receiver if a handler is a running actor's ask(), and otherwise none."""
    # A program's own ask() may be any function, so it stays on the caller's thread.
    if not _is_stock(handler) or handler.__name__ != "ask":
        return []
    return [Receiver(handler.__self__)] if handler.__self__.is_alive() else []


class _Answer(Reply[tuple[int, object]]):
    """The future of a lookup, which also notes the actor's thread."""

    def set(self, value: object = None) -> None:
        self.finish((threading.get_ident(), value))

    def set_exception(self, exc_info: Any = None) -> None:
        error = (exc_info or sys.exc_info())[1]
        modules = [str(frame.f_globals.get("__name__")) for frame, _ in walk_tb(getattr(error, "__traceback__", None))]
        # A program that dispatches its messages itself need not know lookups.
        if not modules or not all(each.startswith(_STOCK_MODULES) for each in modules):
            self.set()
            return
        problem = f"the installed Pykka cannot take a worker's messages, and has raised {error!r}"
        self.finish(error=UnusableHandlerError(f"{problem}: install a release that redpaxos supports, such as 4.5"))


class _Envelope(NamedTuple):
    """The fields of the envelope that Pykka creates for ask()."""

    message: object
    reply_to: _Answer


class _TracedEnvelope:
    """Like the envelope of ask(), but makes a span current on the actor's thread until the actor answers."""

    def __init__(self, message: object, thread_id: int, activate: spans.Activate) -> None:
        self.future: pykka.Future[object] = pykka.ThreadingFuture()
        self._message = message
        self._thread_id = thread_id
        self._activate = activate
        self._deactivate: Callable[[], None] | None = None

    @property
    def message(self) -> object:
        if self._deactivate is None and threading.get_ident() == self._thread_id:  # An inbox may read it earlier.
            self._deactivate = self._activate()
        return self._message

    @property
    def reply_to(self) -> "_TracedEnvelope":
        return self

    def set(self, value: object = None) -> None:
        self._leave_span()
        self.future.set(value)

    def set_exception(self, exc_info: Any = None) -> None:
        self._leave_span()
        self.future.set_exception(exc_info)

    def _leave_span(self) -> None:
        if self._deactivate is not None:
            self._deactivate()


def _module_of(method: object) -> str:
    """Return the module that has a method's code, or "". A wrapper or a mock may have copied `__module__`."""
    function = method.__func__ if type(method) is MethodType else None
    return str(function.__globals__.get("__name__")) if type(function) is FunctionType else ""


def _is_stock(method: object) -> bool:
    """Return whether a method is that of Pykka or of our actors, and not a program's own."""
    return _module_of(method).startswith(_STOCK_MODULES)


def _drops_entries(kind: type, on_receive: object) -> bool:
    """Return whether an actor has only an inherited on_receive() that logs an entry and returns."""
    module = _module_of(on_receive)
    if not module.startswith("pykka."):
        return module == "redpaxos.actors.member"
    # A class that replaces one of Pykka's private methods may dispatch its messages in another way.
    methods = inspect.getmembers(pykka.ThreadingActor, inspect.isfunction)
    private = [(name, method) for name, method in methods if name.startswith("_") and not name.endswith("__")]
    return all(getattr(kind, name, None) is method for name, method in private)
