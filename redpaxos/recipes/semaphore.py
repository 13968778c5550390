"""A fair distributed semaphore, which grants permits in request order.

Like a lock, a semaphore is a queue of claims. Each claim records the number of permits that its caller specified. A
claim's limit is the smallest such number among itself and the claims ahead of it. The claim gets a permit once the
number of claims ahead is below that limit. The number of holders therefore never exceeds what any holder specified.
"""

import math
from collections.abc import Sequence
from datetime import timedelta
from functools import partial
from typing import Unpack

from redpaxos.kv import Item, KeyValueStore
from redpaxos.locks import Claim, Lock, LockOptions
from redpaxos.locks.claims import Line
from redpaxos.protocol.prefixes import common_prefix
from redpaxos.recipes.keys import checked_count
from redpaxos.rpc.futures import CLIENT_TIMEOUT


class Semaphore(Lock):
    """A lock for up to `permits` holders; `client.semaphore` creates one. It has the arguments and methods of Lock.

    >>> first = cluster.semaphore("exports", 2, holder="ann")
    >>> with first, cluster.semaphore("exports", 2, holder="bob") as second:
    ...     [claim.holder for claim in second.holders()], second.locked()
    (['ann', 'bob'], True)

    Threads may share it. Each acquire() takes one permit, which can be lost in the same ways as a lock. If callers
    disagree about `permits`, the smallest value among the holders and the next caller applies.
    """

    ROOT = "semaphore/"
    NOUN = "semaphore"
    IS_COUNTED = True
    _IS_SHARED = True

    def __init__(
        self, store: KeyValueStore, name: str, permits: int, holder: str = "", **options: Unpack[LockOptions]
    ) -> None:
        super().__init__(store, name, holder, **options)
        self.permits = checked_count("permits", permits)
        # Replace the base class's Line, which has the rule of an exclusive lock and only the holder as its value.
        value = b"%d %b" % (permits, self.line.value)
        self.line = Line(self.line.prefix, value, partial(_obstacle, permits), lookahead=permits)

    def _describe(self) -> str:
        return f"of {self.permits} {super()._describe()}"

    def holders(self, *, timeout: float | timedelta = CLIENT_TIMEOUT) -> list[Claim]:
        """Return the claims that have a permit, the oldest first. claims() also includes the waiters."""
        holders: list[Claim] = []
        allowed = math.inf  # The smallest number of permits among the claims so far.
        for item in self._store.items(self._prefix, timeout=timeout):
            allowed = min(_permits_of(item), allowed)
            if len(holders) >= allowed:
                break
            holders.append(self._to_claim(item))
        return holders

    @staticmethod
    def _to_claim(item: Item) -> Claim:
        """Parse a claim from a stored key. The key's value is the permit count, a space, and the holder."""
        return Claim(item.value.partition(b" ")[2].decode(errors="replace"), item.revision)


def _obstacle(permits: int, ahead: Sequence[Item]) -> str | None:
    """Return None if a claim gets a permit. Otherwise return the common key prefix of the claims that block it.

    The claim cannot get a permit until one of the blocking claims is removed. `permits` is the number that the claim
    specifies, and `ahead` lists the earlier claims, nearest first.
    """
    allowed = permits
    for count, item in enumerate(ahead, 1):
        allowed = min(allowed, _permits_of(item))
        if count >= allowed:
            # Few other keys have the common prefix of these claims, so the removal of a claim wakes few callers.
            return common_prefix([claim.key for claim in ahead[:count]])
    return None


def _permits_of(item: Item) -> int:
    """Return the number of permits in a claim, or 1 if another program has written the key."""
    number = item.value.partition(b" ")[0]
    return max(1, int(number)) if number.isdigit() else 1
