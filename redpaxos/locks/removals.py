"""Remove claims while their callers go on.

Two things must not overtake such a removal: a look of the same client at whether the lock is free, and the end of a client whose caller
has left the release to it.
"""

import atexit
import os
import time
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from functools import partial

from redpaxos.errors import NotDoneError, RedpaxosError
from redpaxos.kv import Delete, KeyValueStore
from redpaxos.paxos.machines.kv.messages import KeyValueResult
from redpaxos.rpc.futures import result_of

_under_way: dict[tuple[str, str], "Future[KeyValueResult]"] = {}
"""By client and key."""
_before_exit: dict[Callable[[], object], None] = {}
"""Each waits for one removal when the interpreter ends."""


def remove_claim(store: KeyValueStore, key: str, *, linger_seconds: float = 0.0) -> None:
    """Remove a claim without waiting for an answer, and repeat that until it is done.

    For `linger_seconds` from now, closing the client and ending the interpreter wait for it.
    """
    removal = store.session.client_name, key

    def retry(left: "Future[KeyValueResult]") -> None:
        _under_way.pop(removal, None)
        if isinstance(left.exception(), NotDoneError) and not store.is_closed:
            remove_claim(store, key)

    with suppress(RedpaxosError):
        _under_way[removal] = left = store.give_back(Delete(key))
        left.add_done_callback(retry)
        if linger_seconds:
            linger = partial(_has_ended, left, time.monotonic() + linger_seconds)
            for hooks in (store.session.before_close, _before_exit):
                hooks[linger] = None
                left.add_done_callback(partial(hooks.pop, linger))  # The future becomes the default of pop().


def await_removals(store: KeyValueStore, prefix: str, timeout: float) -> None:
    """Wait until this client's removals of claims with this prefix have ended. Raises NotDoneError after `timeout` seconds."""
    deadline = time.monotonic() + timeout
    for (client, key), left in _under_way.copy().items():
        if client == store.session.client_name and key.startswith(prefix) and not _has_ended(left, deadline):
            raise NotDoneError(f"no answer within {timeout:.1f} s: {store.why_silent('are a quorum and Redis in reach')}")


def _has_ended(left: "Future[KeyValueResult]", deadline: float) -> bool:
    """Return whether the removal has ended by the deadline, with a result or an error."""
    with suppress(TimeoutError, RedpaxosError):
        result_of(left, max(0.0, deadline - time.monotonic()))
    return left.done()


@atexit.register
def _linger() -> None:
    for linger in _before_exit.copy():
        linger()


if hasattr(os, "register_at_fork"):
    # A fork gets no answers to its parent's requests.
    os.register_at_fork(after_in_child=_under_way.clear)
    os.register_at_fork(after_in_child=_before_exit.clear)
