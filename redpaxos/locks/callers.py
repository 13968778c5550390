"""Tell the callers of one object apart, and know which `with` ends.

The current thread identifies no caller, because tasks share a thread, and pools and generators move work between
threads. So a caller is known by its flow, which stands for its `contextvars` context.

A caller also knows the flows that its context was copied from. There may be any number of those: asgiref's
`sync_to_async` copies the context for each call and carries the copy's values back, and each task may start the next
for ever. So a new flow keeps exactly those that a lock may still ask for.

Python does not tell `__exit__` which `with` ends. But each `with` fetches `__exit__` just before it calls `__enter__`,
and drops it when the statement is over. `ends_block` uses this: each fetch makes a Block, which `__enter__` fills and
`__exit__` gets as an argument.
"""

import inspect
import threading
from collections.abc import Callable, Container, Hashable
from contextvars import ContextVar, Token
from functools import partial, update_wrapper
from typing import Any, TypeVar, cast
from weakref import ref

from msgspec import Struct

from redpaxos.locks.lookalike import LikeFunction

F = TypeVar("F", bound=Callable[..., Any])
S = TypeVar("S", bound=Any)


class Flow:
    """One flow of control, which is one `contextvars` context. A copy of the context is another flow."""

    __slots__ = ("__weakref__", "owners")

    def __init__(self) -> None:
        self.owners: dict[int, ref[object]] = {}  # By id, the living objects that were passed to keep_for().

    def keep_for(self, *owners: object) -> None:
        """Let the flows that come from this one know it, for as long as one of these objects lives.

        If several flows are kept for one object, a caller that comes from them all knows only the nearest.
        """
        for owner in owners:
            # The callback gets the reference as an argument, which pop() takes as its default.
            self.owners[id(owner)] = ref(owner, partial(self.owners.pop, id(owner)))


class Caller(Struct, frozen=True, weakref=True):
    """Who calls. Each call has an object of its own."""

    runner: Hashable  # The thread or task.
    flows: tuple[Flow, ...]  # The caller's own flow, and then those that it comes from, the nearest first.


class Callers:
    """Tells the callers of a lock apart by their threads. redpaxos.asyncio has a subclass for tasks."""

    def current(self) -> Caller:
        """Return the caller."""
        return Caller(threading.current_thread(), _flows.get(_NO_FLOWS)[0])

    def bind(self, on_lost: Callable[[], object]) -> Callable[[], object]:
        """Return a function by which any thread calls `on_lost` for the caller."""
        return on_lost


_flows: ContextVar[tuple[tuple[Flow, ...], list[Token[None]]]] = ContextVar("redpaxos.flows")
"""A context's flows, as in Caller, and a list with one token of `_probe` from the context that began the first flow."""
_NO_FLOWS: tuple[tuple[Flow, ...], list[Token[None]]] = ((), [])
_probe: ContextVar[None] = ContextVar("redpaxos.probe")
"""Tells a context from its copies. A copy has the same values, but only the original can reset a token."""


def begin_flow() -> None:
    """Give the present context a flow of its own, unless it has one.

    Code that gives a lock up must not call this. Such code may run in the collector, where setting a context variable
    can corrupt memory in Python 3.11.
    """
    flows, tokens = _flows.get(_NO_FLOWS)
    try:
        # This works only in the context that has made the token, which then has its flow already.
        _probe.reset(tokens[0])
        tokens[0] = _probe.set(None)  # A token works only once.
    except (IndexError, ValueError, RuntimeError):
        # There is no token, or it belongs to the context from which this one was copied, or it is used up.
        own_flows = (Flow(), *_still_needed(flows))
        _flows.set((own_flows, [_probe.set(None)]))


def _still_needed(flows: tuple[Flow, ...]) -> list[Flow]:
    """Return each of these flows that is the nearest one for some asker; see Flow.keep_for()."""
    needed = []
    answered: set[int] = set()
    for flow in flows:
        count_before = len(answered)
        answered.update(flow.owners)  # One step, because askers come and go on other threads.
        if len(answered) > count_before:
            needed.append(flow)
    return needed


def current_flows() -> tuple[Flow, ...]:
    """Return the flow of the present context, if it has begun one, and the flows that the context comes from."""
    return _flows.get(_NO_FLOWS)[0]


class Block:
    """One `with` statement.

    `__enter__` notes here what it has acquired, so `__exit__` releases that and nothing else, on any thread.

    An exception from a signal handler may come between `__enter__` and the statement's body, or before the first line
    of `__exit__`. Then no code of `__exit__` runs, but Python still drops the statement's `__exit__`. The block sees
    that through a weak reference, and calls `end`.
    """

    def __init__(self, subject: object = None) -> None:
        """`subject` is the object that the statement enters; None while that is not known."""
        self.before: Container[object] = ()  # What the caller had acquired before the statement.
        # Who has begun the statement. The collector may end the statement inside another caller.
        self.caller: Caller | None = None
        self.held: Any = None  # What `__enter__` has acquired.
        self.end: Callable[[], object] | None = None  # Gives that up without waiting; idempotent.
        self.subject_id = id(subject)
        self.watch: object = None  # The weak reference that calls note_end(). It has to be kept, or it calls nothing.

    @staticmethod
    def of(subject: object) -> "Block":
        """Return the statement for which Python calls `subject.__enter__` now.

        If a program calls `__enter__` by hand, no `__exit__` was fetched. That call gets a block that never ends.
        """
        reference = vars(_next).pop("block", None)  # pop() is one step, so no second `__enter__` gets the same block.
        block: Block | None = None if reference is None else reference()
        # An `__exit__` that was fetched from the class has None as its subject, and fits any object.
        if block is None or block.subject_id not in (id(subject), id(None)):
            return Block()
        block.subject_id = id(subject)
        return block

    def note_end(self, _: object) -> None:
        """Give up what the statement still holds, because the statement is over."""
        end = self.end
        self.end = None
        self.held = None
        self.watch = None
        if end is not None:
            end()


class _Witness:
    """Belongs to one statement's `__exit__`, and dies with it. The block's weak reference watches this object.

    If the block is garbage too, as in an abandoned generator, Python calls no weak reference's callback. It then
    closes the generator, which calls `__exit__`.
    """


_next = threading.local()
"""`_next.block` refers weakly to the Block of this thread's last fetched `__exit__`, until `__enter__` takes it."""


class _StackExit(partial[Any]):
    """An `__exit__` that was fetched from its class, as ExitStack does.

    Such a fetch names no object. So the block is passed on only for the object that was entered just after the fetch.
    """

    def __get__(self, subject: object, kind: type | None = None) -> Callable[..., Any]:
        # A class may take this object as its own `__exit__`. It is then bound as a plain method, without a block.
        return self if subject is None else partial(self.func, subject)

    def __call__(self, subject: object, /, *error: object) -> Any:
        block = self.keywords["block"]
        return self.func(subject, *error, block=block if block.subject_id == id(subject) else None)


class _BlockExit(LikeFunction, partial[Any]):
    """An `__exit__` in its class, which makes a Block whenever Python fetches it.

    It is a partial so that a mock that replaces it takes it for a function, or for a coroutine function.
    """

    def __init__(self, method: Callable[..., Any]) -> None:
        self._is_async = inspect.iscoroutinefunction(method)
        update_wrapper(self, method)

    def __get__(self, subject: object, kind: type | None = None) -> Callable[..., Any]:
        """Return `__exit__` with a new Block, which this thread's next `__enter__` finds by Block.of()."""
        try:
            if subject is None:
                # ExitStack fetches `__exit__` from the class. Dropping that one ends nothing, because pop_all() lets a
                # program keep what it has entered.
                block = Block()
                _next.block = ref(block)
                return update_wrapper(_StackExit(self.func, block=block), self.func)
            # A `with` fetches `__exit__` just before it calls `__enter__`, and keeps it until the statement is over.
            block = Block(subject)
            bound = partial(self.func, subject, block=block)
            if self._is_async:
                bound = partial(_begin_async_exit, block, bound)
            witness = _Witness()
            vars(bound)["witness"] = witness  # So the witness lives exactly as long as `bound`.
            block.watch = ref(witness, block.note_end)
            _next.block = ref(block)
            return bound
        except BaseException:
            # The statement will not begin, so an object that is held already gives itself up; see enter_held().
            if (abandon := getattr(subject, "_abandon", None)) is not None:
                abandon()
            raise


def _begin_async_exit(block: Block, method: Callable[..., Any], *error: object) -> Any:
    """Return the coroutine of `__aexit__`, and let the block end when that coroutine is dropped.

    The block cannot go on watching `__aexit__` itself, because `async with` drops that before it awaits the coroutine.
    """
    try:
        coroutine = method(*error)
        block.watch = ref(coroutine, block.note_end)
        return coroutine
    except BaseException:
        # No coroutine will run, so give up what the statement holds now.
        block.note_end(None)
        raise


def ends_block(method: F) -> F:
    """Let an `__exit__` or `__aexit__` get its statement's Block as the argument `block`."""
    return cast(F, _BlockExit(method))


def enter_held(self: S) -> S:
    """Serve as `__enter__` of an object that is held before its `with` begins, as a queue item is.

    If an exception interrupts the statement as it begins, the caller has no name for the object yet, and could never
    give the object up. So the object's `_abandon` is called, which gives it up without waiting.
    """
    try:
        Block.of(self).end = self._abandon
        return self
    except BaseException:
        self._abandon()
        raise


async def aenter_held(self: S) -> S:
    """Serve as `__aenter__`, as enter_held() serves as `__enter__`."""
    try:
        return enter_held(self)
    except BaseException:  # A signal handler may raise just before or after the `try` in enter_held().
        self._abandon()
        raise
