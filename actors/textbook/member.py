"""Run one role as a Pykka actor that an application may subclass."""

import logging
import threading
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from contextlib import ExitStack, suppress
from contextvars import ContextVar
from functools import partial, wraps
from typing import Any, Self, TypeVar, cast

import pykka
from pykka.messages import ProxyCall

from redpaxos.actors.textbook.inbox import Inbox
from redpaxos.actors.textbook.interception import Interceptor
from redpaxos.actors.textbook.messages import receipt_of
from redpaxos.actors.textbook.reference import MemberRef, reference_for_caller
from redpaxos.actors.textbook.runtime import Directory, Network, Runtime
from redpaxos.support.signatures import signature_of
from redpaxos.support.threads import OWN_FLAG, start_thread

T = TypeVar("T")

_log = logging.getLogger("redpaxos")

_OMITTED: Any = object()
# The cleanup for the running start() if it fails. Pykka gives it no access to the actor in that case.
_undo: ContextVar[ExitStack] = ContextVar("undo")
_START_ARGUMENT_COUNT = 3


def _shows_arguments_of(method: Any) -> Callable[[T], T]:
    """Return a decorator that makes help() show the parameters of this class method instead of `*args`."""
    return cast("Callable[[T], T]", wraps(method.__func__, assigned=()))


class Member(pykka.ThreadingActor):
    """A Pykka actor with one role. Private names are mangled or long, to avoid collisions with subclasses."""

    role = ""
    use_daemon_thread = True

    # ---- start -------------------------------------------------------------------------------------------------------

    def __init__(self, node: Any = _OMITTED, network: Any = _OMITTED, *args: Any, **kwargs: Any) -> None:
        """Accept the arguments of start(), or `(node, network)` as passed by subclasses written for release 0.6."""
        super().__init__()
        if not hasattr(network, "make_runtime") or node is _OMITTED:
            args = (*(each for each in (node, network) if each is not _OMITTED), *args)
            node, network = self.__make_node(*args, **kwargs)
        self._paxos_runtime: Runtime = network.make_runtime(node)
        self._paxos_closing = threading.Event()
        self.name: str = self._paxos_runtime.name
        self.__inbox = Inbox(self.name)
        self.actor_inbox = self.__inbox
        self.__reference: MemberRef[Any] = MemberRef(self)
        self.__interceptor = Interceptor(self.__inbox.put_from_network, self._fail_actor)
        # The thread that may call on_receive(): this one during the constructors, and then the actor's own.
        self.__thread = threading.current_thread()
        self.__has_thread = threading.Event()
        self.__waiting_count = 0
        self.__helpers: list[threading.Thread] = []
        self.__guard_hooks()
        undo = _undo.get(None)
        self.__is_actor = undo is not None  # False if the class was instantiated without start().
        if undo is not None:
            undo.callback(pykka.ActorRegistry.unregister, self.__reference)
            undo.callback(self._close_runtime)
        self._paxos_runtime.start(self.__interceptor)

    @classmethod
    def __make_node(
        cls, network: Network, name: str | int, acceptors: Iterable[Any], *, data_dir: Directory | None = None
    ) -> tuple[Any, Network]:
        given = [each.actor_ref if isinstance(each, pykka.ActorProxy) else each for each in acceptors]
        names = [each.name if isinstance(each, Member) else full_name(each, "acceptor") for each in given]
        return network.make_node(cls.role, full_name(name, cls.role), names, data_dir), network

    @classmethod
    @_shows_arguments_of(__make_node)
    def start(cls, *args: Any, **kwargs: Any) -> MemberRef[Any]:
        """Start the actor `name`, and return its ActorRef. As in Pykka, the arguments go to the constructor.

        `acceptors` lists all acceptors or their names. With `data_dir` the actor keeps its state on disk, and can be
        started again. Raises AddressError if an argument is invalid, and NodeFailedError if the directory is in use.
        """
        with ExitStack() as undo:
            if _takes_node(cls, args, kwargs):
                args = cls.__make_node(*args, **kwargs)
                kwargs = {}
                undo.callback(args[0].stop)
            token = _undo.set(undo)
            try:
                reference: Any = super().start(*args, **kwargs)
            finally:
                _undo.reset(token)
            undo.pop_all()
        # Until then, the caller's thread would count as the actor's own.
        reference.__has_thread.wait()  # noqa: SLF001
        return reference_for_caller(reference, Member)

    @property
    def actor_ref(self) -> MemberRef[Self]:
        """Return the registered reference. Its ask(), tell(), proxy() and is_alive() are always Pykka's."""
        return self.__reference

    # ---- messages ----------------------------------------------------------------------------------------------------

    def on_receive(self, message: Any) -> Any:
        """Pass a Paxos message to the role, which persists its state and then replies.

        An override drops a message by not calling this method. It may call it later, repeatedly, and from any thread.
        """
        receipt = receipt_of(message)
        if receipt is not None and receipt.recipient is self.__interceptor:
            receipt.deliver()
        else:
            line = "actor %s ignores a message that the network has not sent to it: %.200r"
            _log.warning(line, self.name, message, extra={"event": "unexpected_message"})

    def report(self) -> dict[str, Any]:
        """Return the actor's fields of `redpaxos status -o json`. `dropped` includes what did not fit its inbox."""
        report = self._paxos_runtime.report()
        return report | {"dropped": report["dropped"] + self.__inbox.dropped_count}

    def _call_while_receiving(self, call: Callable[[], T], *, may_nest: bool = True) -> T:
        """Make a blocking call. The actor's own thread keeps receiving Paxos messages, which the call may need.

        If `may_nest` is False, no messages are received when on_receive() makes this call during another such call.
        """
        if threading.current_thread() is not self.__thread or (self.__waiting_count and not may_nest):
            return call()
        result: Future[T] = Future()
        result.add_done_callback(lambda _: self.__inbox.wake())
        thread = start_thread("redpaxos-call", partial(_complete, result, call))
        self.__waiting_count += 1
        try:
            while (message := self.__inbox.next_paxos_message(result.done)) is not None:
                self.on_receive(message)
        except Exception as error:
            self._join_at_close(thread)
            self._fail_actor(error)  # As after any other tell().
            raise
        finally:
            self.__waiting_count -= 1
        thread.join()
        return result.result()

    # ---- stop --------------------------------------------------------------------------------------------------------

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.stop()

    def stop(self) -> None:
        """Stop the actor after the messages in its inbox; idempotent.

        Blocks unless called on the actor's thread or on a redpaxos thread, which the actor may need in order to stop.
        """
        if not self.__is_actor:
            self._close_runtime()
            return
        self.__reference.stop(block=False)
        caller = threading.current_thread()
        if caller is not self.__thread and not hasattr(caller, OWN_FLAG):
            self.__has_thread.wait()
            self.__thread.join()

    def _end_actor(self) -> None:
        """Stop on the actor's thread. Pykka does the same in a private method, whose name a subclass may use."""
        pykka.ActorRegistry.unregister(self.__reference)
        self.actor_stopped.set()
        try:
            self.on_stop()
        except Exception:
            logging.getLogger("pykka").exception("Unhandled exception in %s:", self)

    def _fail_actor(self, error: Exception) -> None:
        """Raise the error on the actor's thread, so that Pykka stops the actor and calls on_failure()."""
        with suppress(pykka.ActorDeadError):
            self.__reference.tell(ProxyCall(attr_path=("_raise_failure",), args=(error,), kwargs={}))

    def _raise_failure(self, error: Exception) -> None:
        raise error

    def _close_runtime(self) -> None:
        """Free the node's threads, connections and store; idempotent."""
        self._paxos_closing.set()
        self._paxos_runtime.close()
        for thread in self.__helpers:
            thread.join()

    def _join_at_close(self, thread: threading.Thread) -> None:
        """Join this thread when the actor stops. The thread must exit once the runtime is closed."""
        self.__helpers.append(thread)

    def __guard_hooks(self) -> None:
        """Close the node when the actor stops. A subclass's hooks need not call super(), and may raise."""
        on_start = self.on_start

        def start_or_close() -> None:
            self.__thread = threading.current_thread()
            self.__has_thread.set()
            with ExitStack() as undo:
                undo.callback(self._close_runtime)  # Pykka calls no other hook after on_start() has raised.
                on_start()
                undo.pop_all()

        def run_and_close(hook: Callable[..., None], *args: Any) -> None:
            try:
                hook(*args)
            finally:
                self._close_runtime()

        vars(self).update(
            on_start=start_or_close,
            on_stop=partial(run_and_close, self.on_stop),
            on_failure=partial(run_and_close, self.on_failure),
        )


def full_name(given: Any, role: str) -> Any:
    """Return an actor's name. Textbooks number each role from 1, but no two actors may have the same name."""
    return f"{role[0]}{given}" if isinstance(given, int) else given


def _takes_node(kind: type[Member], args: tuple[Any, ...], kwargs: dict[str, Any]) -> bool:
    """Return whether the constructor of a subclass takes `(node, network)`, as in release 0.6."""
    if kind.__init__ is Member.__init__:
        return False
    names = list(signature_of(kind.__init__).parameters)
    if names[1:3] == ["node", "network"]:
        return True
    if "name" in names or not _accepts(kind, None, None):
        return False
    if not _accepts(kind, *args, **kwargs):
        return True
    # The three arguments of start() may fit by chance, because the constructor has an optional third parameter.
    takes_any_count = _accepts(kind, *[None] * len(names))
    return len(args) == _START_ARGUMENT_COUNT and "acceptors" not in names and not takes_any_count


def _accepts(kind: type[Member], /, *args: Any, **kwargs: Any) -> bool:
    try:
        signature_of(kind.__init__).bind(None, *args, **kwargs)
    except TypeError:
        return False
    return True


def _complete(result: Future[T], call: Callable[[], T]) -> None:
    try:
        result.set_result(call())
    except BaseException as error:
        result.set_exception(error)
