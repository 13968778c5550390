"""Run an event loop as a Pykka actor: start, serve, stop, fail.

Pykka provides the thread and calls the four hooks. Its inbox carries the commands to serve and to stop, and queries
from `node.actors`. Protocol messages go through the mailbox, because the thread must also wait for sockets and timers.
A query interrupts that wait, so queries add no overhead to the serving loop.

Only Pykka's public API is used. An application's `ActorRegistry.stop_all()` and `broadcast()` do not affect a node.
"""

import copy
import logging
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any, cast

import pykka
from pykka.messages import ProxyCall, ProxyGetAttr

from redpaxos.event_loop.cycles.cycle import EventLoop
from redpaxos.event_loop.incoming.mailbox import Mailbox
from redpaxos.support.threads import AdoptedThread

_log = logging.getLogger("redpaxos")


class RoleActor(pykka.ThreadingActor):
    """Runs the event loop of an acceptor, proposer or learner until an error occurs or the mailbox is stopped."""

    use_daemon_thread = True

    def __init__(self, node: str, loop: EventLoop, mailbox: Mailbox) -> None:
        super().__init__()
        self.node = node
        self.kind = loop.kind
        self._loop = loop
        self._mailbox = mailbox
        self._thread = AdoptedThread(f"{loop.kind.title()}Actor-{node}")
        self._has_failed = False
        # One item for each mailbox stop that only interrupts the serving loop for a query.
        self._interruptions: deque[None] = deque()
        self._public_ref = NodeActorRef(self, partial(_interrupt, self._interruptions, mailbox))
        self._own_ref = pykka.ActorRef(self)
        self._own_ref.tell("serve")

    @classmethod
    def start(cls, node: str, loop: EventLoop, mailbox: Mailbox) -> NodeActorRef:
        """Start the actor, and remove it from Pykka's registry, which belongs to the application."""
        try:
            return cast("NodeActorRef", super().start(node, loop, mailbox))
        finally:
            # Pykka leaves an actor registered even if its thread could not start.
            for ref in pykka.ActorRegistry.get_by_class(cls):
                pykka.ActorRegistry.unregister(ref)

    @property
    def actor_ref(self) -> NodeActorRef:
        """Return the reference that Pykka registers.

        The reference is read-only, because an application's stop_all() might reach the actor during start().
        """
        return self._public_ref

    def on_start(self) -> None:
        """Start the roles. If that fails, Pykka calls no other hook, so the event loop itself notifies the node."""
        self._run(self._loop.start)

    def on_receive(self, message: Any) -> Any:
        """Answer a query, or serve until the mailbox is stopped or the next query arrives."""
        if message == "report":
            return self.report()
        try:
            self._run(self._serve)
        except MemoryError as error:
            # Pykka logs before it calls on_failure(). If logging also ran out of memory, the node would not be
            # notified.
            self.on_failure(type(error), error, error.__traceback__)
        if self._interruptions and not self._has_failed:
            self._interruptions.pop()
            self._own_ref.tell("serve")  # This is queued behind the query.
        else:
            self._own_ref.stop(block=False)
        return None

    def report(self) -> dict[str, Any]:
        """Return a copy of the event loop's state, with the fields of `redpaxos status -o json`."""
        if self._has_failed:
            raise pykka.ActorDeadError(f"{self} has failed")
        return copy.deepcopy(self._loop.report())

    def on_stop(self) -> None:
        """Close the store."""
        if not self._has_failed:
            self._run(self._loop.stop)

    def on_failure(self, exception_type: Any, exception_value: Any, traceback: Any) -> None:
        """Stop the whole node."""
        self._has_failed = True
        self._run(lambda: self._loop.fail(exception_value))

    def _serve(self) -> None:
        while self._mailbox.wait():
            if not self._loop.is_start_aborted:
                self._loop.run()

    def _run(self, step: Callable[[], None]) -> None:
        try:
            self._thread.run(step)
        except Exception:
            raise
        except BaseException as error:
            # On SystemExit and the like, Pykka would report no failure, and would stop the application's actors.
            raise RuntimeError(f"{error!r} was raised on the thread of its {self._loop.kind}") from error


class NodeActorRef(pykka.ActorRef[Any]):
    """A read-only reference to an event loop of a node. Only the node may stop that event loop or call its hooks."""

    def __init__(self, actor: RoleActor, interrupt: Callable[[], None]) -> None:
        super().__init__(actor)
        self._interrupt = interrupt

    def tell(self, message: Any) -> None:
        """Ignore the message. Raising an exception would break a broadcast() that reaches the actor during start()."""
        _log.warning("%s belongs to a node, and answers only ask()", self, extra={"event": "unexpected_message"})

    def ask(self, message: Any, *, block: bool = True, timeout: float | None = None) -> Any:
        """Request the "report". Any other message fails with TypeError.

        The event loop builds the report between two cycles.
        """
        answer: pykka.Future[Any]
        if _is_read(message):
            answer = super().ask(message, block=False)
            if self.is_alive():
                self._interrupt()
        else:
            answer = pykka.ThreadingFuture()
            error = TypeError(f'{self} belongs to a node, and answers only ask("report") and proxy().report()')
            answer.set_exception((TypeError, error, None))
        return answer.get(timeout=timeout) if block else answer

    def stop(self, *, block: bool = True, timeout: float | None = None) -> Any:
        """Do nothing and return False. stop_all() may call this while the actor starts."""
        answer: pykka.Future[bool] = pykka.ThreadingFuture()
        answer.set(False)
        return answer.get() if block else answer


def _interrupt(interruptions: deque[None], mailbox: Mailbox) -> None:
    """Make the event loop pause serving, so that Pykka can deliver the next message in its inbox.

    This function holds no reference to the event loop, so that the event loop's state can be freed.
    """
    interruptions.append(None)
    mailbox.stop()


def _is_read(message: Any) -> bool:
    if isinstance(message, ProxyCall):
        return tuple(message.attr_path) == ("report",)
    return isinstance(message, ProxyGetAttr) or (isinstance(message, str) and message == "report")
