"""Use a cluster from asyncio: the client of `redpaxos.connect`, with `await`, `async for` and `async with`.

    async with redpaxos.asyncio.connect("redis://localhost:6379", cluster="demo") as cluster:
        await cluster.propose({"order": 44}, id="order-44")
        async with cluster.lock("invoices") as lock:
            await cluster.kv.txn([lock.guard], [Put("invoice/7", b"paid")])

Each call of that client runs in a greenlet. Where it would let its thread sleep (redpaxos/rpc/futures.py), the event loop goes on. So no
call takes a thread, and a thousand tasks may wait for locks. A cancelled task stops waiting at once: it leaves the queue for a lock, and
any other request of it may be done, now or later.
"""

import asyncio
import threading
from collections import deque
from collections.abc import AsyncGenerator, Callable, Coroutine, Generator, Iterator
from concurrent.futures import Future
from contextlib import suppress
from contextvars import copy_context
from functools import partial, wraps
from types import MethodType
from typing import Any, Concatenate, Generic, NoReturn, ParamSpec, Self, TypeVar, cast
from weakref import WeakKeyDictionary, ref

try:
    from greenlet import greenlet
except ImportError as error:
    raise ImportError("redpaxos.asyncio needs the package greenlet: pip install 'redpaxos[asyncio]'") from error

import redpaxos
from redpaxos import client, kv, locks, machine
from redpaxos.errors import NotAwaitedError, RejectedError
from redpaxos.paxos.machines.kv.messages import Condition
from redpaxos.rpc.futures import FOREVER_SECONDS, YIELD_TO_LOOP
from redpaxos.transport.open import Servers

__all__ = ["Client", "KeyValueStore", "Lock", "MachineClient", "connect"]

P = ParamSpec("P")
S = TypeVar("S")
T = TypeVar("T")


class _LoopWaker:
    """Wake an event loop, once for all futures that other threads settle in the meantime."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = ref(loop)
        # Weak references, so that a task whose loop was closed can be collected, and then releases what it holds.
        self._settled: deque[ref[asyncio.Future[None]]] = deque()
        self._is_waking = False

    def wake(self, waiting: "ref[asyncio.Future[None]]", _: Future[Any]) -> None:
        """Wake the task that waits for this future. Any thread may call this."""
        self._settled.append(waiting)
        if self._is_waking or (loop := self._loop()) is None:
            return
        self._is_waking = True
        with suppress(RuntimeError):  # The loop is closed.
            loop.call_soon_threadsafe(self._settle_all)

    def _settle_all(self) -> None:
        # First, so that any later future wakes the loop again.
        self._is_waking = False
        while self._settled:
            if (settled := self._settled.popleft()()) is not None:
                _settle(settled)


_wakers: WeakKeyDictionary[asyncio.AbstractEventLoop, _LoopWaker] = WeakKeyDictionary()


async def _settled(future: Future[Any], timeout: float | None) -> None:
    """Wait until another thread has settled the future, or the time is over."""
    loop = asyncio.get_running_loop()
    if (waker := _wakers.get(loop)) is None:
        waker = _wakers[loop] = _LoopWaker(loop)
    settled = loop.create_future()
    future.add_done_callback(partial(waker.wake, ref(settled)))
    # The loop's timer also keeps a reference to the waiting task, which could otherwise be collected.
    over = loop.call_later(FOREVER_SECONDS if timeout is None else timeout, _settle, settled)
    try:
        await settled
    finally:
        over.cancel()


def _settle(settled: "asyncio.Future[None]") -> None:
    if not settled.done():
        settled.set_result(None)


async def _run(function: Callable[[], T]) -> T:
    """Call a function, and let the event loop go on while it waits in futures.result_of()."""
    worker = greenlet(function)
    loop_side = worker.parent
    assert loop_side is not None
    context = copy_context()
    # A waiting greenlet must not refer to the loop, or a task without other references would never be collected.
    context.run(YIELD_TO_LOOP.set, lambda future, timeout: loop_side.switch((future, timeout)))
    worker.gr_context = context
    found = worker.switch()
    while not worker.dead:
        try:
            await _settled(*found)
        except asyncio.CancelledError as error:
            found = worker.throw(error)
        else:
            found = worker.switch()
    return cast(T, found)


class _AsyncWrapper(Generic[S]):
    """The base of the classes here, each of which wraps an object whose calls wait."""

    def __init__(self, behind: S) -> None:
        self._wrapped = behind


class _AsyncMethod(Generic[S, P, T]):
    """A method of the wrapped object, to be awaited."""

    def __init__(self, method: Callable[Concatenate[S, P], T]) -> None:
        name = method.__name__

        @wraps(method)
        async def call(wrapper: _AsyncWrapper[S], *args: P.args, **kwargs: P.kwargs) -> T:
            # By its name, because the wrapped object may be of a subclass.
            method: Callable[P, T] = getattr(wrapper._wrapped, name)  # noqa: SLF001 - its own descriptor.
            return await _run(partial(method, *args, **kwargs))

        self._call = call
        self.__doc__ = method.__doc__

    def __get__(self, wrapper: _AsyncWrapper[S] | None, kind: type[_AsyncWrapper[S]]) -> Callable[P, Coroutine[Any, Any, T]]:
        # Looked up on the class, as mocks with a spec do, this is the function.
        return cast(Callable[P, Coroutine[Any, Any, T]], self._call) if wrapper is None else MethodType(self._call, wrapper)


class _AsyncIteration(Generic[S, P, T]):
    """A generator method of the wrapped object, for `async for`."""

    def __init__(self, method: Callable[Concatenate[S, P], Iterator[T]]) -> None:
        self._method = method
        self.__doc__ = method.__doc__

    def __get__(self, wrapper: _AsyncWrapper[S], kind: type[_AsyncWrapper[S]]) -> Callable[P, AsyncGenerator[T, None]]:
        @wraps(self._method)
        async def iterate(*args: P.args, **kwargs: P.kwargs) -> AsyncGenerator[T, None]:
            end = object()
            method: Callable[P, Iterator[T]] = getattr(wrapper._wrapped, self._method.__name__)  # noqa: SLF001 - its own descriptor.
            found = await _run(partial(method, *args, **kwargs))
            while (item := await _run(partial(next, found, end))) is not end:
                yield cast(T, item)

        return iterate


class KeyValueStore(_AsyncWrapper[kv.KeyValueStore]):
    """The replicated key-value store (redpaxos/kv.py). What many tasks ask for at the same time travels together."""

    put = _AsyncMethod(kv.KeyValueStore.put)
    delete = _AsyncMethod(kv.KeyValueStore.delete)
    delete_prefix = _AsyncMethod(kv.KeyValueStore.delete_prefix)
    cas = _AsyncMethod(kv.KeyValueStore.cas)
    txn = _AsyncMethod(kv.KeyValueStore.txn)
    get = _AsyncMethod(kv.KeyValueStore.get)
    ls = _AsyncMethod(kv.KeyValueStore.ls)
    items = _AsyncIteration(kv.KeyValueStore.items)
    _watch = _AsyncIteration(kv.KeyValueStore.watch)

    def watch(
        self, prefix: str = "", from_revision: int | None = None, *, node: str = "", timeout: float | None = None
    ) -> AsyncGenerator[kv.Change, None]:
        """Yield every change to keys that begin with `prefix`, in order, with none missing and none twice.

        Without `from_revision` it begins when the first change is awaited, not when this is called. Everything else is as in
        kv.KeyValueStore.watch().
        """
        return self._watch(prefix, from_revision, node=node, timeout=timeout)


class Lock(_AsyncWrapper[locks.Lock]):
    """A lock as one task uses it (redpaxos/locks.py)."""

    acquire = _AsyncMethod(locks.Lock.acquire)
    holds = _AsyncMethod(locks.Lock.holds)
    release = _AsyncMethod(locks.Lock.release)
    claims = _AsyncMethod(locks.Lock.claims)

    @property
    def name(self) -> str:
        """Return the name of the lock."""
        return self._wrapped.name

    @property
    def token(self) -> int:
        """Return the fencing token, which is higher than that of every earlier holder; 0 while the lock is not held."""
        return self._wrapped.token

    @property
    def guard(self) -> Condition:
        """Return a condition for `kv.txn()` that is true only while the lock is held. Raises RejectedError before it is acquired."""
        return self._wrapped.guard

    async def __aenter__(self) -> Self:
        await self.acquire()
        return self

    async def __aexit__(self, *error: Any) -> None:
        await _run(partial(self._wrapped.__exit__, *error))


class MachineClient(_AsyncWrapper[machine.MachineClient]):
    """A client of one state machine (redpaxos/machine.py)."""

    call = _AsyncMethod(machine.MachineClient.call)
    ask = _AsyncMethod(machine.MachineClient.ask)


class Client(_AsyncWrapper[client.Client]):
    """A client (redpaxos/client.py) for any number of tasks. It wraps a client for threads, and shares its connection."""

    propose = _AsyncMethod(client.Client.propose)
    decide = _AsyncMethod(client.Client.decide)
    decision = _AsyncMethod(client.Client.decision)
    learned = _AsyncMethod(client.Client.learned)
    log = _AsyncIteration(client.Client.log)
    slots = _AsyncIteration(client.Client.slots)
    end_slot = _AsyncMethod(client.Client.end_slot)
    end_revision = _AsyncMethod(client.Client.end_revision)
    first_revision = _AsyncMethod(client.Client.first_revision)
    trim = _AsyncMethod(client.Client.trim)
    begin_log_at = _AsyncMethod(client.Client.begin_log_at)
    forget = _AsyncMethod(client.Client.forget)
    decrees = _AsyncIteration(client.Client.decrees)
    guard = _AsyncMethod(client.Client.guard)
    transfer_lead = _AsyncMethod(client.Client.transfer_lead)
    status = _AsyncMethod(client.Client.status)

    @property
    def name(self) -> str:
        """Return the name by which the nodes know this client."""
        return self._wrapped.name

    @property
    def kv(self) -> KeyValueStore:
        """Return the replicated key-value store, for which all tasks share one session."""
        return KeyValueStore(self._wrapped.kv)

    def lock(self, name: str, *, holder: str = "", ttl: float = 10.0) -> Lock:
        """Return the lock of this name, not acquired yet. Every task needs a Lock of its own. See client.Client.lock()."""
        return Lock(self._wrapped.lock(name, holder=holder, ttl=ttl))

    def machine(self, name: str) -> MachineClient:
        """Return a client of the state machine that the nodes run under this name."""
        return MachineClient(self._wrapped.machine(name))

    async def close(self) -> None:
        """Close the client. Requests under way end at once, with NotDoneError or OutcomeUnknownError."""
        await asyncio.to_thread(self._wrapped.close)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *error: object) -> None:
        await self.close()


def _close(connecting: "asyncio.Future[client.Client]") -> None:
    """Close the client of a cancelled connect()."""
    if not connecting.cancelled() and connecting.exception() is None:
        threading.Thread(target=connecting.result().close, name="redpaxos-close").start()


class _Connecting:
    """The result of connect(): `await` it to get a client, or use it in an `async with`, which also closes the client."""

    def __init__(self, connect: Callable[[], client.Client]) -> None:
        self._connect = connect
        self._client: Client | None = None

    def __getattr__(self, name: str) -> NoReturn:
        """Say that this is no client yet, if a program uses it as one."""
        if hasattr(Client, name):
            raise NotAwaitedError(
                f"connect() has no {name!r} before you await it: use `await connect(…)` or `async with connect(…) as client`"
            )
        raise AttributeError(f"{type(self).__name__!r} object has no attribute {name!r}")

    def __await__(self) -> Generator[Any, None, Client]:
        return self._connected().__await__()

    async def _connected(self) -> Client:
        connecting = asyncio.ensure_future(asyncio.to_thread(self._connect))
        try:
            return Client(await asyncio.shield(connecting))
        except asyncio.CancelledError:
            # The thread goes on, and nothing else would close its client.
            connecting.add_done_callback(_close)
            raise

    async def __aenter__(self) -> Client:
        client = await self
        if self._client is not None:
            await client.close()
            raise RejectedError("another `async with` uses this connect(): call connect() for each of them, or share one client")
        self._client = client
        return client

    async def __aexit__(self, *error: object) -> None:
        client, self._client = self._client, None
        assert client is not None
        await client.close()


def connect(url: Servers, *, cluster: str, secret: bytes = b"") -> _Connecting:
    """Connect to a cluster, with the arguments of redpaxos.connect(): `await connect(…)` or `async with connect(…) as cluster`."""
    return _Connecting(partial(redpaxos.connect, url, cluster=cluster, secret=secret))
