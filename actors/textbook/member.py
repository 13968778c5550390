"""Run one role as a Pykka actor that an application may subclass."""

import logging
import sys
import threading
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from contextlib import ExitStack, suppress
from contextvars import ContextVar
from functools import partial, wraps
from typing import TYPE_CHECKING, Any, Self, TypeVar, cast

import pykka
from pykka.messages import ProxyCall

from redpaxos.actors.textbook import directories
from redpaxos.actors.textbook.arguments import NODE_KEYWORDS, NoAcceptorsError, can_call, can_take_node, takes_node
from redpaxos.actors.textbook.messages import receipt_of
from redpaxos.actors.textbook.reference import MemberRef, new_reference, reference_for_caller
from redpaxos.actors.textbook.runtime import ChangedSettings, Directory, Network, Runtime
from redpaxos.errors import AddressError
from redpaxos.support.threads import OWN_FLAG, start_thread

T = TypeVar("T")

_log = logging.getLogger("redpaxos")

_OMITTED: Any = object()
# The cleanup for the running start() if it fails. Pykka gives it no access to the actor in that case.
_undo: ContextVar[ExitStack] = ContextVar("undo")
# How long start() lets a stopping actor finish its hook before it takes the directory. The hook may wait for start().
_HOOK_SECONDS = 2.0
_NAMES_FOR_PYKKA = frozenset(("actor_ref", "on_start", "on_stop", "on_failure"))


class _Stopped(threading.Event):
    """An actor's `actor_stopped`. Pykka sets it while it handles the actor's failure, before it calls on_failure()."""

    def __init__(self, note_failure: Callable[[Exception], None]) -> None:
        super().__init__()
        self._note_failure = note_failure

    def set(self) -> None:
        """Record the failure first, so that whoever waits for the event finds the cause."""
        error = sys.exception()
        if isinstance(error, Exception):
            self._note_failure(error)
        super().set()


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
        if not (hasattr(node, "config") and hasattr(network, "make_runtime")):
            args = (*(each for each in (node, network) if each is not _OMITTED), *args)
            node, network = self.__node_for(args, kwargs)
        self._paxos_runtime: Runtime = network.make_runtime(node)
        self._paxos_closing = threading.Event()
        self._paxos_stop_requested = threading.Event()
        self.name: str = self._paxos_runtime.name
        self.__interceptor = self._paxos_runtime.interceptor
        self.__inbox = self.__interceptor.inbox
        self.actor_inbox = self.__inbox
        self.actor_stopped = _Stopped(self.__interceptor.note_failure)
        self.__reference: MemberRef[Any] = new_reference(self)
        # The thread that may call on_receive(): this one during the constructors, and then the actor's own.
        self.__thread = threading.current_thread()
        self.__has_thread = threading.Event()
        self.__waiting_count = 0
        self.__helpers: list[threading.Thread] = []
        self.__forget_directory: Callable[[], None] = lambda: None
        undo = _undo.get(None)
        self.__is_actor = undo is not None  # False if the class was instantiated without start().
        if undo is not None:
            undo.callback(pykka.ActorRegistry.unregister, self.__reference)
            undo.callback(self._close_runtime)
        self._paxos_runtime.start()
        if self._paxos_runtime.directory is not None:
            self.__forget_directory = directories.hold(self._paxos_runtime.directory, self.__release_directory)
        self.__interceptor.node_failure.add_done_callback(self.__fail_with_node)

    @classmethod
    def __node_for(cls, args: tuple[Any, ...], kwargs: dict[str, Any]) -> tuple[Any, Network]:
        """Return the node and the network for the arguments of start()."""
        network = args[0] if args else kwargs.get("network")
        if not hasattr(network, "make_node"):
            # The message names only the type, because a URL may contain a password.
            raise AddressError(
                f"the first argument of {cls.__name__}.start() must be a network, found {type(network).__name__}: "
                "create one with memory_network(), redis_network(url_or_client) or Network(open_transport)"
            )
        if not args[2:] and "acceptors" not in kwargs:
            raise NoAcceptorsError(f"{cls.__name__} needs the argument 'acceptors', a list such as [1, 2, 3]")
        return cls.__make_node(*args, **kwargs)

    @classmethod
    def __make_node(
        cls,
        network: Network,
        name: str | int,
        acceptors: Iterable[Any],
        *,
        data_dir: Directory | None = None,
        settings: ChangedSettings = None,
    ) -> tuple[Any, Network]:
        try:
            listed = iter(acceptors)
        except TypeError:
            raise AddressError(
                f"acceptors must be a list such as [1, 2, 3], found {type(acceptors).__name__}"
            ) from None
        names = [name_of(each, "acceptor") for each in listed]
        if data_dir is not None:
            directories.take_over(data_dir)
        options = {} if settings is None else {"settings": settings}  # A subclass of Network may not take it.
        return network.make_node(cls.role, name_of(name, cls.role), names, data_dir, **options), network

    @classmethod
    @_shows_arguments_of(__make_node)
    def start(cls, *args: Any, **kwargs: Any) -> MemberRef[Any]:
        """Start the actor `name`, and return its ActorRef. As in Pykka, the arguments go to the constructor.

        - `acceptors` lists all acceptors or their names.
        - With `data_dir` the actor keeps its state on disk, and can be started again. If the directory belongs to an
          actor of this process that is stopping or has failed, this call takes it over.
        - `settings` is a dictionary such as `{"election_timeout_seconds": 1}`, as in redpaxos.serve().

        If a subclass defines `ask`, `tell`, `proxy` or `is_alive`, Pykka's method is on the result's `actor_ref`.

        Raises AddressError if an argument is invalid, and NodeFailedError if the directory is in use.
        """
        if cls.__init__ is Member.__init__:
            return cls.__start(args, kwargs, passes_node=False)
        if not takes_node(cls.__init__, args, kwargs):
            try:
                return cls.__start(args, kwargs, passes_node=False)
            except NoAcceptorsError:
                if not can_take_node(cls.__init__, args, kwargs):
                    raise
        return cls.__start(args, kwargs, passes_node=True)

    @classmethod
    def __start(cls, args: tuple[Any, ...], kwargs: dict[str, Any], *, passes_node: bool) -> MemberRef[Any]:
        with ExitStack() as undo:
            if passes_node:
                node, network = cls.__node_for(args, {key: kwargs.pop(key) for key in NODE_KEYWORDS & kwargs.keys()})
                # Such a constructor may use its node before it calls super().__init__().
                runtime = network.make_runtime(node)
                undo.callback(runtime.close)
                runtime.start()
                args = (node, network)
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
        return cast("MemberRef[Self]", vars(self).get("actor_ref", self.__reference))

    @actor_ref.setter
    def actor_ref(self, value: Any) -> None:
        vars(self)["actor_ref"] = value

    # Type checkers would take this method to mean that every attribute exists.
    if not TYPE_CHECKING:

        def __getattribute__(self, name: str) -> Any:
            """Give Pykka the real reference and guarded hooks, even if a subclass overrides or assigns those names."""
            if name in _NAMES_FOR_PYKKA and sys._getframe(1).f_globals.get("__package__") == "pykka":  # noqa: SLF001
                return self.__for_pykka(name)
            return super().__getattribute__(name)

    def __for_pykka(self, name: str) -> Any:
        if name == "actor_ref":
            return self.__reference
        return self.__start_or_close if name == "on_start" else partial(self.__run_and_close, name)

    def __start_or_close(self) -> None:
        self.__thread = threading.current_thread()
        self.__has_thread.set()
        with ExitStack() as undo:
            undo.callback(self._close_runtime)  # Pykka calls no other hook after on_start() has raised.
            if self.__is_hook("on_start"):
                self.on_start()
            undo.pop_all()

    def __run_and_close(self, hook: str, *args: Any) -> None:
        try:
            if self.__is_hook(hook):
                getattr(self, hook)(*args)
        finally:
            self._close_runtime()

    def __is_hook(self, name: str) -> bool:
        """Return False if a subclass for release 0.6 has assigned something else to this name, such as None."""
        return name not in vars(self) or can_call(vars(self)[name])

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
            if self.__is_hook("on_stop"):
                self.on_stop()
        except Exception:
            logging.getLogger("pykka").exception("Unhandled exception in %s:", self)
        finally:
            self._close_runtime()

    def __fail_with_node(self, failure: Future[Exception]) -> None:
        """Fail the actor, and end its calls. One of them may occupy its thread, and would wait for its timeout."""
        self._fail_actor(failure.result())
        self._paxos_runtime.interrupt()

    def _fail_actor(self, error: Exception) -> None:
        """Raise the error on the actor's thread, so that Pykka stops the actor and calls on_failure()."""
        self.__interceptor.note_failure(error)
        with suppress(pykka.ActorDeadError):
            self.__reference.tell(ProxyCall(attr_path=("_raise_failure",), args=(error,), kwargs={}))

    def _raise_failure(self, error: Exception) -> None:
        raise error

    def _close_runtime(self) -> None:
        """Free the node's threads, connections and store; idempotent."""
        self._paxos_closing.set()
        self._paxos_runtime.close()
        self.__forget_directory()
        for thread in self.__helpers:
            thread.join()

    def _join_at_close(self, thread: threading.Thread) -> None:
        """Join this thread when the actor stops. The thread must exit once the runtime is closed."""
        self.__helpers.append(thread)

    def __release_directory(self) -> None:
        """Free the data directory for a successor, if this actor is stopping or has failed."""
        is_ending = self._paxos_stop_requested.is_set() or self.__interceptor.cause is not None
        if not is_ending and not self.actor_stopped.is_set():
            return
        if threading.current_thread() is not self.__thread:
            self._paxos_closing.wait(_HOOK_SECONDS)
        self._close_runtime()


def name_of(given: Any, role: str) -> Any:
    """Return the name of an actor that is given as itself, its reference, its proxy, its name or its number.

    Textbooks number each role from 1, but no two actors may have the same name. So a number gets the role's initial.
    """
    if isinstance(given, pykka.ActorProxy):
        given = given.actor_ref
    if isinstance(given, Member):
        return given.name
    return f"{role[0]}{given}" if isinstance(given, int) else given


def _complete(result: Future[T], call: Callable[[], T]) -> None:
    try:
        result.set_result(call())
    except BaseException as error:
        result.set_exception(error)
