"""The `once` decorator, which derives a job's client, key and result type from a function."""

import inspect
from collections.abc import Awaitable, Callable
from datetime import timedelta
from functools import partial, wraps
from typing import Any, cast

import redpaxos
from redpaxos.client import Client
from redpaxos.client.shared import Cluster, checked_cluster, client_of
from redpaxos.errors import RejectedError
from redpaxos.once.job import IfDied, Job, Rules
from redpaxos.once.keys import Key, key_function
from redpaxos.once.results import ResultCodec, codec_of
from redpaxos.rpc.futures import FOREVER_SECONDS
from redpaxos.support.durations import to_seconds


def once[**P, T](
    cluster: Cluster = None,
    *,
    key: str | Callable[..., str],
    if_died: IfDied = "repeat",
    keep: float | timedelta | None = None,
    wait: float | timedelta = FOREVER_SECONDS,
    ttl: float | timedelta = 10.0,
) -> Callable[[Callable[P, T]], Callable[P, T]]:
    """Run a function or a coroutine function once for each key. Other callers wait, and get the stored result::

        @once(cluster, key="invoice/{number}", keep=86400)
        def pay(number: int) -> str:
            return bank.transfer(number)

    - `cluster` is a client, or a function that returns one. Each process calls the function once. The default is
      `redpaxos.connect`.
    - `key` names the job in the whole cluster. It is a format string over the arguments, or a function of the same
      arguments. A key that would contain a memory address raises RejectedError.
    - `if_died` says what the next caller does if a worker died during the job: "repeat" the job, or "raise"
      WorkerDiedError.
    - `keep` is how many seconds the result is kept, by default forever. After that the job runs again. With 0, only the
      callers that waited get the result. Runs of the job then never overlap, but a later call runs it again.
    - `wait` is how many seconds a caller waits for another caller before it raises NotDoneError. The same error is
      raised if the cluster is unreachable.
    - `ttl` is the number of seconds after which a silent worker counts as dead.

    The caller that does the work gets the function's own return value. The other callers get an equal value, or
    ResultNotStoredError. A return annotation that cannot be stored raises RejectedError before the work. An exception
    is not stored: the next caller tries again. A worker that was replaced during a pause raises LockLostError, and its
    result is dropped. A job that has run counts as done, even if its result no longer fits the cluster's quota.

    In a format string, `7` and `7.0` give the same key, and the order of a set or dict does not matter. Values inside
    your own objects and in a key function are not normalized, so sort those yourself. A custom `__str__` must identify
    its object.

    A result may contain JSON types, NaN, bytes, tuples, sets, dates, decimals, UUIDs, paths, enums, dataclasses, named
    tuples, deques, and pydantic 2 or msgspec models. Without a return annotation, other callers must have imported the
    result's classes. `current_token()` fails in a forked child, so pass the token to the child.
    """
    rules = Rules(if_died, to_seconds(keep), to_seconds(wait), to_seconds(ttl))
    checked_cluster(cluster)

    def decorate(function: Callable[P, T]) -> Callable[P, T]:
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise RejectedError(f"{function.__name__} is a generator, which has no result to store: return a list")
        key_of = key_function(key, function)
        # cloudpickle serializes a script's function by value, including its closure, so all of this must be picklable.
        codec = _LateCodec(function)

        def job_for(key: Key) -> Job:
            return Job(client_for_jobs(cluster), key, rules, codec.get())

        @wraps(function)
        def call(*args: P.args, **kwargs: P.kwargs) -> T:
            return job_for(key_of(*args, **kwargs)).run(partial(function, *args, **kwargs))

        @wraps(function)
        async def call_async(*args: P.args, **kwargs: P.kwargs) -> Any:
            from redpaxos.asyncio.bridge import run_in_greenlet

            # Making the job may connect to the cluster. In a greenlet, that does not block the event loop.
            job = await run_in_greenlet(partial(job_for, key_of(*args, **kwargs)))
            return await job.run_async(partial(cast(Callable[..., Awaitable[Any]], function), *args, **kwargs))

        return cast(Callable[P, T], call_async) if inspect.iscoroutinefunction(function) else call

    return decorate


class _LateCodec:
    """Creates a function's codec on first use, because the annotation may name a class that is defined later."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self._function = function
        self._codec: ResultCodec | None = None

    def get(self) -> ResultCodec:
        """Return the codec, creating it if necessary."""
        if self._codec is None:
            self._codec = codec_of(self._function)
        return self._codec

    def __getstate__(self) -> dict[str, object]:
        return {**vars(self), "_codec": None}  # A copy in another process makes its own.


def client_for_jobs(cluster: Cluster) -> Client:
    """Return this process's client for `cluster`, which is a client, a function that returns one, or None.

    None stands for `redpaxos.connect`. If a test has replaced that function, the replacement is called.
    """
    is_replaced = redpaxos.connect is not redpaxos._OWN_CONNECT  # noqa: SLF001
    return client_of(redpaxos.connect if cluster is None and is_replaced else cluster)
