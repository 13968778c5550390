"""Use a cluster: its locks, leaders, key-value store, log and decrees.

log          proposes values, decides decrees, reads the log
base         the connection and the sessions, which all calls share
environment  finds the cluster that the environment names, and connects to it
"""

from collections.abc import Callable, Iterator
from typing import Unpack

from redpaxos.client.log import LogClient
from redpaxos.errors import RejectedError
from redpaxos.kv import Condition, KeyValueStore
from redpaxos.locks import Claim, Leader, Lock, LockOptions, Term, guard_of
from redpaxos.locks.claims import ClaimQueue
from redpaxos.machine import MachineClient
from redpaxos.paxos.json_channels import check_machine
from redpaxos.recipes.factories import RecipeFactories
from redpaxos.rpc.arguments import checked
from redpaxos.rpc.arguments import to_json as to_json
from redpaxos.rpc.futures import CLIENT_TIMEOUT

__all__ = ["Client"]


class Client(LogClient, RecipeFactories):
    """A client of one cluster; `redpaxos.connect` makes one. Close it when done, or use it in a `with`.

    >>> cluster.decide("colour", "blue").value
    'blue'

    - Any number of threads may share it. A forked process cannot use it, and has to connect itself.
    - A call without a `timeout` of its own waits for the cluster as long as the client's `timeout` says.
    - The client closes `transport`, which belongs to it alone. With `node`, it proposes only to that node and reads the log only there.
    - If nothing refers to the client any more, nor to its `kv`, locks and machines, it is closed with a ResourceWarning.
    """

    @property
    def kv(self) -> KeyValueStore:
        """Return the replicated key-value store, for which all threads share one session."""
        if self._kv is None:
            # Threads that come here together make equal stores, on one session.
            self._kv = KeyValueStore(*self._machines())
        return self._kv

    def lock(self, name: str, *, holder: str = "", ttl: float = 10.0, **options: Unpack[LockOptions]) -> Lock:
        """Return the lock of this name, not acquired yet.

        - `holder` is what others see as the lock's holder, by default HOST:PID.
        - The lock is lost when the client is closed, or when the cluster has not heard from it for `ttl` seconds (at most 86,400).
        - Locks with the same `ttl` share a session and its thread until the client is closed, so use only a few different values.
        - `wait`, `blocking`, `blocking_timeout`, `on_lost`, `reentrant` and `confirm_release` are described in LockOptions.

        Raises RejectedError if an argument is invalid.
        """
        if "timeout" in options:
            raise RejectedError("a lock has no timeout: write ttl= for how long it outlasts a dead holder, or wait= for how long to wait")
        return Lock(self._store(ttl), name, holder, **options)

    def guard(self, name: str, token: int, *, timeout: float = CLIENT_TIMEOUT) -> Condition:
        """Return a condition for `kv.txn()` that is true while a lock is held with this token.

        Use it if another process holds the lock, as `redpaxos lock run` does for its command; the holder itself has `lock.guard`. Raises
        LockLostError if the lock is not held with this token, and NotDoneError if there is no answer within `timeout` seconds.
        """
        return guard_of(self.kv, name, token, timeout=timeout)

    def lead(self, name: str, work: Callable[[Term], object], *, holder: str = "", ttl: float = 10.0) -> Leader:
        """Campaign for leadership in the background, and run `work(term)` on a thread whenever this process leads. Returns at once.

        `work` has to return soon after `term.stop` is set. The leader holds the lock `name`; `holder` and `ttl` are as in lock().
        Raises RejectedError if an argument is invalid.
        """
        return Leader(self._store(ttl), name, work, holder).start()

    def observe(self, name: str, *, timeout: float = CLIENT_TIMEOUT) -> Iterator[Claim | None]:
        """Yield the claim of the leader or lock holder of this name, or None if there is none: first the present one, then each change.

        Raises NotDoneError if the first answer takes `timeout` seconds, and when the client is closed.
        """
        return ClaimQueue(self.kv, name).observe(timeout=timeout)

    def machine(self, name: str) -> MachineClient:
        """Return a client of the state machine that the nodes run under this name. It shares the session of `kv`.

        Raises RejectedError if the name is invalid.
        """
        return MachineClient(checked(check_machine, name), *self._machines())
