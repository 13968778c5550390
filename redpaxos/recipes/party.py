"""Know which members of a party are alive. A member is a claim that never has to wait."""

from collections.abc import Hashable, Iterator
from contextlib import suppress
from types import TracebackType
from typing import Self

from redpaxos.errors import LockLostError
from redpaxos.kv import Condition, Item, KeyValueStore
from redpaxos.locks import Event, Lock
from redpaxos.recipes.keys import await_change, deadline_of, prefix_of
from redpaxos.rpc.futures import CLIENT_TIMEOUT


class Place(Lock):
    """A key that says that its caller is here, until the caller leaves or its session ends."""

    NOUN = "the place in"
    IS_COUNTED = True

    def __init__(self, store: KeyValueStore, name: str, prefix: str, holder: str) -> None:
        super().__init__(store, name, holder)
        self._prefix = self.prefix = prefix

    def _obstacle(self, ahead: Iterator[Item]) -> None:
        return None

    def _caller(self) -> None:
        """All threads share the one place."""

    def _take(self, owner: Hashable, timeout: float, claim: Item) -> None:
        super()._take(owner, timeout, claim)
        # Callers that came together have made a claim each.
        for surplus in list(self._holdings)[1:]:
            self._drop(surplus)


class Party:
    """The processes that are here, and this one's place among them; `client.party` makes one.

    >>> with cluster.party("workers", holder="10.0.0.7:8000") as party:
    ...     party.members()
    ['10.0.0.7:8000']

    A member is gone when it leaves, when its client is closed, or when the cluster has not heard from it for `ttl` seconds.
    """

    def __init__(self, store: KeyValueStore, name: str, holder: str = "") -> None:
        self._place = Place(store, name, prefix_of("party", name), holder)
        self._store = store
        self.name = name

    @property
    def lost(self) -> Event:
        """Return an event that is set before the others can see this member go, as `Lock.lost` is. Then call join() again."""
        return self._place.lost

    @property
    def guard(self) -> Condition:
        """Return a condition for `kv.txn()` that is true only while this member is here. Raises RejectedError before join()."""
        return self._place.guard

    def join(self, *, timeout: float = CLIENT_TIMEOUT) -> None:
        """Become a member, unless this object is one. Raises NotDoneError if there is no answer within `timeout` seconds."""
        if not self._place.token or self._place.lost.is_set():
            self._place.release_nowait()
            self._place.acquire(self._store.seconds(timeout), timeout=timeout)

    def leave(self, *, timeout: float = CLIENT_TIMEOUT) -> None:
        """Stop being a member, if this object is one. After OutcomeUnknownError it is gone when `ttl` is over at the latest."""
        if self._place.token:
            with suppress(LockLostError):
                self._place.release(timeout=timeout)

    def members(self, *, timeout: float = CLIENT_TIMEOUT) -> list[str]:
        """Return the `holder` of each member, the oldest first. The caller need not be a member."""
        return [claim.holder for claim in self._place.claims(timeout=timeout)]

    def observe(self) -> Iterator[list[str]]:
        """Yield the members now, and then whenever they differ. Raises NotDoneError if the cluster is away for the client's timeout."""
        known: list[str] | None = None
        while True:
            revision = self._store.ls(self._place.prefix, limit=0).revision
            if (members := self.members()) != known:
                known = members.copy()
                yield members
            await_change(self._store, self._place.prefix, revision, deadline_of(None))

    def __enter__(self) -> Self:
        self.join()
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None) -> None:
        if error is None:
            self.leave()
        else:
            self._place.release_nowait()
