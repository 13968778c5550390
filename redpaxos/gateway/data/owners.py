"""Find an owner's claims in the queue of a lock, so that a repeated LOCK keeps its place.

The store cannot search by value. All waiters of a lock therefore share an index of its claims by owner. Claims are only
appended and never change their owner, so updating the index requires reading only the new claims.
"""

import asyncio

from redpaxos.errors import NotDoneError
from redpaxos.gateway.data.caller import Caller
from redpaxos.gateway.data.store import LoopStore
from redpaxos.kv import Range

_LIFETIME_SECONDS = 60.0
"""An index is dropped after this time, and with it the removed claims that it still lists."""


class Owners:
    """The owner indexes of the locks that recently had waiters."""

    def __init__(self, store: LoopStore) -> None:
        self._store = store
        self._by_prefix: dict[str, _Index] = {}

    async def keys_of(self, caller: Caller, prefix: str, owner: bytes, revision: int) -> list[str]:
        """Return the keys of the owner's claims, in order.

        The list is complete up to this revision. It can include claims that have since been removed.
        """
        if prefix not in self._by_prefix:
            self._by_prefix[prefix] = _Index(self._store, prefix)
            asyncio.get_running_loop().call_later(_LIFETIME_SECONDS, self._by_prefix.pop, prefix)
        index = self._by_prefix[prefix]
        try:
            async with asyncio.timeout(caller.seconds_left()):
                await index.catch_up(caller, revision)
        except TimeoutError:
            raise NotDoneError("timed out reading from the cluster") from None
        return list(index.keys_by_owner.get(owner, ()))

    def forget(self, prefix: str, owner: bytes, key: str) -> None:
        """Remove a deleted claim from the index."""
        index = self._by_prefix.get(prefix)
        if index is not None and key in index.keys_by_owner.get(owner, ()):
            index.keys_by_owner[owner].remove(key)


class _Index:
    """The claims on one lock, by owner."""

    def __init__(self, store: LoopStore, prefix: str) -> None:
        self.keys_by_owner: dict[bytes, list[str]] = {}
        self._store = store
        self._prefix = prefix
        self._last_key: str | None = None
        self._revision = 0  # No claim up to this revision is missing.
        self._reading = asyncio.Lock()

    async def catch_up(self, caller: Caller, revision: int) -> None:
        """Index the claims up to this revision. One read serves all waiting callers."""
        async with self._reading:
            while self._revision < revision:
                page = await self._store.page(caller, Range(self._prefix, after=self._last_key))
                for claim in page.items:
                    self.keys_by_owner.setdefault(claim.value, []).append(claim.key)
                    self._last_key = claim.key
                if not page.more:
                    self._revision = page.revision
