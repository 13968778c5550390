"""Tell the callers of one object apart, and know which `with` ends.

The current thread identifies no caller, because tasks share a thread, and pools and generators move work between threads.
"""

import inspect
import threading
from collections.abc import Callable, Container, Hashable
from contextvars import ContextVar, Token
from functools import partial, update_wrapper
from typing import Any, TypeVar, cast
from weakref import ref

from msgspec import Struct

F = TypeVar("F", bound=Callable[..., Any])
S = TypeVar("S", bound=Any)

_FLOW_COUNT = 8
"""A flow knows this many of the flows that it comes from, since each task may start the next for ever."""


class Flow:
    """One flow of control, which is one `contextvars` context. A copy of the context is another flow."""

    __slots__ = ("__weakref__",)


class Caller(Struct, frozen=True):
    """Who calls."""

    runner: Hashable  # The thread or task.
    flows: tuple[Flow, ...]  # Its own flow, and then those from whose contexts its own was copied.


class Callers:
    """Tells the callers of a lock apart by their threads. redpaxos.asyncio has a subclass for tasks."""

    def current(self) -> Caller:
        """Return the caller."""
        return Caller(threading.current_thread(), _flows.get(((),))[0])

    def bind(self, on_lost: Callable[[], object]) -> Callable[[], object]:
        """Return a function by which any thread calls `on_lost` for the caller."""
        return on_lost


_flows: ContextVar[tuple[tuple[Flow, ...], list[Token[None]]]] = ContextVar("redpaxos.flows")
_probe: ContextVar[None] = ContextVar("redpaxos.probe")


def begin_flow() -> None:
    """Give the present context a flow of its own, unless it has one.

    No code that gives up calls this. It may run in the collector, where setting a context variable can corrupt memory in Python 3.11.
    """
    flows, tokens = _flows.get(((), []))
    try:
        # A copy of a context has the same values, but cannot use the tokens of the original.
        _probe.reset(tokens[0])
        tokens[0] = _probe.set(None)
    except (IndexError, ValueError, RuntimeError):
        _flows.set(((Flow(), *flows[:_FLOW_COUNT]), [_probe.set(None)]))


def current_flows() -> tuple[Flow, ...]:
    """Return the flow of the present context, if it has begun one, and those that it comes from."""
    return _flows.get(((),))[0]


class Block:
    """One `with` statement. `__enter__` notes here what it has acquired, so `__exit__` releases that and nothing else, on any thread.

    An exception from a signal handler may come between `__enter__` and the block, or before the first line of `__exit__`. Python drops the
    statement's `__exit__` in any case, and then this calls `end`.
    """

    def __init__(self, subject: object = None) -> None:
        self.before: Container[object] = ()  # What the caller had before the statement.
        self.caller: Caller | None = None  # Who has begun it. The collector may end it in the middle of another caller.
        self.held: Any = None
        self.end: Callable[[], object] | None = (
            None  # Gives up without waiting, and does nothing if that was done before.
        )
        self.subject_id = id(subject)
        self.watch: object = None

    @staticmethod
    def of(subject: object) -> "Block":
        """Return the statement for which Python calls `subject.__enter__` now. A call by hand gets one that never ends."""
        block: Block | None = (found := vars(_next).pop("block", None)) and found()
        if block is None or block.subject_id not in (id(subject), id(None)):
            return Block()
        block.subject_id = id(subject)
        return block

    def note_end(self, _: object) -> None:
        end, self.end, self.held, self.watch = self.end, None, None, None
        if end is not None:
            end()


class _Marker:
    """Dies with a statement's `__exit__`. If both are garbage, as in an abandoned generator, Python calls no callback but `__exit__`."""


_next = threading.local()


class _StackExit(partial[Any]):
    """An `__exit__` that was fetched from its class. It passes its block on only for the object that was entered just after that."""

    def __get__(self, subject: object, kind: type | None = None) -> Callable[..., Any]:
        return self if subject is None else partial(self.func, subject)

    def __call__(self, subject: object, /, *error: object) -> Any:
        block = self.keywords["block"]
        return self.func(subject, *error, block=block if block.subject_id == id(subject) else None)


class _BlockExit(partial[Any]):
    """An `__exit__` in its class. As a partial, it counts as a function or a coroutine function for mocks that replace it."""

    def __init__(self, method: Callable[..., Any]) -> None:
        self._is_async = inspect.iscoroutinefunction(method)
        update_wrapper(self, method)

    def __get__(self, subject: object, kind: type | None = None) -> Callable[..., Any]:
        try:
            if subject is None:
                # ExitStack fetches it from the class. Dropping that ends nothing, because pop_all() lets a program keep what it entered.
                _next.block = ref(block := Block())
                return update_wrapper(_StackExit(self.func, block=block), self.func)
            # A `with` fetches `__exit__` just before it calls `__enter__`, and keeps it until the statement is over.
            block, marker = Block(subject), _Marker()
            bound = partial(self.func, subject, block=block)
            if self._is_async:
                bound = partial(_begin_async_exit, block, bound)
            vars(bound)["marker"], block.watch, _next.block = marker, ref(marker, block.note_end), ref(block)
            return bound
        except BaseException:
            if (abandon := getattr(subject, "_abandon", None)) is not None:
                abandon()
            raise


def _begin_async_exit(block: Block, method: Callable[..., Any], *error: object) -> Any:
    """Watch the coroutine from now on, since an `async with` drops its `__aexit__` before it awaits the result."""
    try:
        block.watch = ref(coroutine := method(*error), block.note_end)
        return coroutine
    except BaseException:
        block.note_end(None)
        raise


def ends_block(method: F) -> F:
    """Let an `__exit__` or `__aexit__` get its statement's Block as the argument `block`."""
    return cast(F, _BlockExit(method))


def enter_held(self: S) -> S:
    """The `__enter__` of what is held before its `with` begins, as a queue item is. Its `_abandon` gives it up without waiting.

    If the statement is interrupted as it begins, the caller has no name for the object yet, and could never give it up.
    """
    try:
        Block.of(self).end = self._abandon
        return self
    except BaseException:
        self._abandon()
        raise


async def aenter_held(self: S) -> S:
    """The same as `__aenter__`."""
    try:
        return enter_held(self)
    except BaseException:
        self._abandon()
        raise
