"""Run a cycle as a Pykka actor: start, serve, stop, fail.

Pykka provides the thread and calls the four hooks. Its inbox carries two messages in an actor's life: serve, and stop.
Protocol messages go through the mailbox, because the thread has to wait for sockets and timers too.

This is the only module that imports Pykka, and it uses only the public API. An application's `ActorRegistry.stop_all()`
and `broadcast()` do not reach a node.
"""

from collections.abc import Callable
from typing import Any, Self

import pykka

from redpaxos.actors.cycle import Cycle
from redpaxos.actors.incoming.mailbox import Mailbox
from redpaxos.transport.threads import AdoptedThread


class RoleActor(pykka.ThreadingActor):
    """Runs the cycle of an acceptor, proposer or learner until it fails or its mailbox is stopped."""

    use_daemon_thread = True

    def __init__(self, node: str, cycle: Cycle, mailbox: Mailbox) -> None:
        super().__init__()
        self._cycle = cycle
        self._mailbox = mailbox
        self._thread = AdoptedThread(f"{cycle.kind.title()}Actor-{node}")
        self._has_failed = False
        self._inert_ref: pykka.ActorRef[Any] = _InertRef(self)
        self._own_ref = pykka.ActorRef(self)
        self._own_ref.tell("serve")

    @classmethod
    def start(cls, node: str, cycle: Cycle, mailbox: Mailbox) -> "pykka.ActorRef[Self]":
        """Start the actor, and remove it from Pykka's registry, which belongs to the application."""
        try:
            return super().start(node, cycle, mailbox)
        finally:
            # Pykka also leaves an actor registered whose thread could not start.
            for ref in pykka.ActorRegistry.get_by_class(cls):
                pykka.ActorRegistry.unregister(ref)

    @property
    def actor_ref(self) -> "pykka.ActorRef[Self]":
        """Return the reference that Pykka registers. It is inert, because stop_all() may run during start()."""
        return self._inert_ref

    def on_start(self) -> None:
        """Start the roles. Pykka calls no hook if that fails, so the cycle tells the node itself."""
        self._run(self._cycle.start)

    def on_receive(self, message: Any) -> None:
        """Serve, and then stop."""
        try:
            self._run(self._serve)
        except MemoryError as error:
            # Pykka logs before it calls on_failure(). If that ran out of memory too, the node would never be told.
            self.on_failure(type(error), error, error.__traceback__)
        self._own_ref.stop(block=False)

    def on_stop(self) -> None:
        """Close the store."""
        if not self._has_failed:
            self._run(self._cycle.stop)

    def on_failure(self, exception_type: Any, exception_value: Any, traceback: Any) -> None:
        """Stop the whole node."""
        self._has_failed = True
        self._run(lambda: self._cycle.fail(exception_value))

    def _serve(self) -> None:
        while self._mailbox.wait():
            self._cycle.run()

    def _run(self, step: Callable[[], None]) -> None:
        try:
            self._thread.run(step)
        except Exception:
            raise
        except BaseException as error:
            # On SystemExit and the like, Pykka would report no failure, and would stop the application's actors.
            raise RuntimeError(f"{error!r} was raised on the thread of its {self._cycle.kind}") from error


class _InertRef(pykka.ActorRef[Any]):
    """Ignores broadcast(), and answers stop_all() as an actor does that has stopped already."""

    def tell(self, message: Any) -> None:
        pass

    def ask(self, message: Any, *, block: bool = True, timeout: float | None = None) -> Any:
        answer: pykka.Future[Any] = pykka.ThreadingFuture()
        answer.set_exception((pykka.ActorDeadError, pykka.ActorDeadError(f"{self} belongs to a node"), None))
        return answer.get(timeout=timeout) if block else answer
