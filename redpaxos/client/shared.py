"""Keep the clients that the parts of a process share: `once`, the schedulers, and the locks that replace redis-py's.

A client is found by all that it was made from, so a new login gets a new client. The table keeps the few clients that
were used last. An older client is closed as soon as nothing refers to it and it holds no lock.

A client that a program's function has made is kept for as long as that function exists. The function may have returned
a client that the program uses elsewhere, so it is closed only when nothing refers to any part of it.

No thread takes a lock here, because a fork could inherit that lock while it is held.
"""

import os
import reprlib
import time
from collections.abc import Callable, Hashable
from contextvars import copy_context
from dataclasses import dataclass, field
from functools import partial
from types import MethodType
from typing import Any, Protocol, TypeAlias, cast
from weakref import finalize, ref

from redpaxos.client import Client
from redpaxos.client.environment import Target
from redpaxos.config import CREDENTIALS_OPTIONS, expand_home, read_options, variable_of
from redpaxos.errors import RejectedError
from redpaxos.kv import KeyValueStore
from redpaxos.paxos.aliases import with_aliases
from redpaxos.rpc.futures import YIELD_TO_LOOP, Reply, wait_for
from redpaxos.support.threads import start_thread


class AsyncClient(Protocol):
    """A client of redpaxos.asyncio."""

    _wrapped: Client


Cluster: TypeAlias = Client | AsyncClient | Callable[[], Client] | None

_SECRET_FILES = ("secret_file", "second_secret_file")
_OPTIONS = ("cluster", "cluster_id", "redis", "config", "timeout", *_SECRET_FILES, *CREDENTIALS_OPTIONS)
_VARIABLES = tuple(map(variable_of, with_aliases(dict.fromkeys(_OPTIONS))))
_KEPT_COUNT = 4
"""So many clients are kept for one cluster, since a program may use several logins side by side."""
_UNWATCHED = object()
"""Stands for the cluster of all functions whose end cannot be seen, so that only their last clients are kept."""
_IDLE_CHECK_SECONDS = 1.0


@dataclass
class _Entry:
    client: Client
    cluster: Hashable  # The clients of one cluster supersede each other.
    files: dict[str, Hashable] = field(default_factory=dict)  # The versions of the files that it was made from.
    used_at: float = field(default_factory=time.monotonic)
    watch: object = None  # The weak reference that removes the entry when the function that has connected is gone.


_table: dict[tuple[int, Hashable], _Entry] = {}
"""The clients, by process id and by what each was made from. So a fork does not find the clients of its parent."""


def checked_cluster(cluster: Cluster) -> Cluster:
    """Return the argument. Raises RejectedError if it cannot lead to a client."""
    # A client is recognised by its method, so that one for asyncio, or a test's stand-in, passes too.
    if not (cluster is None or callable(cluster) or hasattr(cluster, "lock")):
        raise RejectedError(f"cluster must be a client, or a function that connects, found {type(cluster).__name__}")
    return cluster


def client_of(cluster: Cluster) -> Client:
    """Return the client for threads that a `cluster` argument stands for.

    - For a client, that is the client itself, or the one behind a client of redpaxos.asyncio.
    - For a function, it is the client that this process shares, which the function makes at the first call.
    - For None, it is the shared client of the cluster that the environment names.
    """
    if cluster is None:
        return shared_client()
    if not callable(cluster):
        return cast(Client, getattr(cluster, "_wrapped", cluster))
    source, owner = _identity_of(cluster)

    def connect() -> _Entry:
        client: object = cluster()
        if not isinstance(client, Client):
            found = reprlib.repr(client)
            raise RejectedError(f"the connect function must return a client from redpaxos.connect(), found {found}")
        client.kv.session.thread.must_be_closed = False  # The program has no chance to close it.
        if owner is None:
            return _Entry(client, _UNWATCHED)
        # The callback gets the reference as an argument, which pop() takes as its default.
        return _Entry(client, source, watch=ref(owner, partial(_table.pop, (os.getpid(), source))))

    return _find(source, connect)


def _identity_of(function: Callable[[], Client]) -> tuple[Hashable, object]:
    """Return a key that is equal for equal functions and keeps none alive, and the object with which it ends.

    If that object allows no weak reference, return the function itself and None.
    """
    try:
        if isinstance(function, MethodType):  # Each `self.connect` is a new object, so its `self` counts.
            ref(function.__self__)
            return (id(function.__self__), function.__func__), function.__self__
        reference = ref(function)
    except TypeError:
        return function, None
    has_hash = function.__hash__ is not None
    return (reference if has_hash else id(function)), function


def shared_client(
    cluster: str | None = None, login: Hashable = None, server: Callable[[], Any] = lambda: None
) -> Client:
    """Return this process's client of a cluster. Keep a reference to it for as long as you use any part of it.

    It uses the Redis that the environment names, or else `server()`. The default of `server` gives None, which means
    the Redis on localhost. `login` stands for the address and credentials of `server()`, and tells clients apart.
    """

    def connect() -> _Entry:
        """Make the client, and note the versions of its files, so that a change to one gives a new client."""
        options = read_options()
        named_files = (os.environ.get(variable_of("config")), *map(options.get, _SECRET_FILES))
        paths = [expand_home(path) for path in named_files if path]
        files = {os.path.abspath(path): _version(path) for path in paths}
        url = None if "redis" in options else server()
        target = Target.find(options, url, cluster, secret=None, timeout=None)
        client = target.connect()
        # Not at the exit, where the program's exit handlers may still use the client.
        finalize(client, _close_when_idle, client.kv).atexit = False
        return _Entry(client, target.cluster, files)

    return _find((cluster, login, *map(os.environ.get, _VARIABLES)), connect)


def _find(source: Hashable, connect: Callable[[], _Entry]) -> Client:
    """Return this process's client that was made from `source`. Connect if there is none, or its files have changed."""
    key = os.getpid(), source
    known = _table.get(key)
    # A changed file may have a new secret or address. A missing file, whose version is None, changes nothing.
    if known is not None and any(_version(path) not in (None, version) for path, version in known.files.items()):
        _table.pop(key, None)
    entry = _table.get(key)
    if entry is None:
        entry = _off_the_loop(lambda: _add(key, connect()))
    entry.used_at = time.monotonic()
    return entry.client


def _add(key: tuple[int, Hashable], made: _Entry) -> _Entry:
    """Put a new client into the table, drop the cluster's clients that were used least lately, and return the entry."""
    entry = _table.setdefault(key, made)  # One step, so that threads which connect together agree on one client.
    if entry.client is not made.client:
        made.client.close()  # Another thread was faster.
    used_at = {
        other_key: other.used_at
        for other_key, other in _table.copy().items()
        if other.cluster == entry.cluster and other_key[0] == os.getpid()  # A fork leaves its parent's entries alone.
    }
    oldest_first = sorted(used_at, key=used_at.__getitem__)
    for superseded in oldest_first[:-_KEPT_COUNT]:
        _table.pop(superseded, None)
    return entry


def _off_the_loop(connect: Callable[[], _Entry]) -> _Entry:
    """Connect. If a task of asyncio calls, connect on another thread, so that the event loop is not blocked."""
    if YIELD_TO_LOOP.get() is None:  # Only a call that a task awaits has this variable set.
        return connect()
    reply: Reply[_Entry] = Reply()
    context = copy_context()  # A program's function may find its settings there.
    context.run(YIELD_TO_LOOP.set, None)  # The other thread has no event loop, and may sleep.

    def call() -> None:
        try:
            reply.finish(context.run(connect))
        except BaseException as error:  # The caller raises it. Without an outcome the caller would wait for ever.
            reply.finish(error=error)

    start_thread("redpaxos-blocking", call)
    wait_for(reply)
    return reply.take()


def _version(path: str) -> Hashable:
    """Return what changes when a file is written or replaced.

    A missing file gives None, and is no reason to give a client up.
    """
    try:
        found = os.stat(path)
    except OSError:
        return None
    return found.st_ino, found.st_mtime_ns, found.st_size


def _close_when_idle(store: KeyValueStore) -> None:
    """Close a client that nothing refers to any more, once it holds no lock.

    The waiting task refers to the client's `store`. Otherwise the store's own finalizer would close the client at once.
    """
    thread = store.session.thread
    loop = thread.engine.loop

    async def close() -> None:
        while thread.locks.kept:  # The locks that the client holds or waits for.
            await loop.sleep(loop.now + _IDLE_CHECK_SECONDS)
        store.session.thread.close_soon()

    thread.start(Reply(), close)  # Nothing waits for this reply.
