"""Hand items to workers, each to one at a time. An item stays in the queue until a worker says that it is done.

An item has an empty key in the order, which sorts by priority and age, and a key with its value. A worker's claim is a key that follows
the item's key in the order. It ends with the worker's session, and the item is first in the queue again. A delay is a claim too, which has
a time to live instead of a session.

The store finds and claims the first free item in one command. Before release 4 workers race for it, with the same keys.
"""

import queue
import reprlib
from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import timedelta
from itertools import chain, pairwise
from types import TracebackType

from redpaxos.errors import LockLostError, NotDoneError, RedpaxosError, RejectedError
from redpaxos.kv import (
    Append,
    Condition,
    Delete,
    Found,
    Get,
    Item,
    KeyValueStore,
    Operation,
    Put,
    Subject,
    Transaction,
    appended_key,
)
from redpaxos.locks import Event
from redpaxos.locks.callers import Block, ends_block, enter_held
from redpaxos.locks.claims import Line, holder_value
from redpaxos.locks.holding import Holding
from redpaxos.paxos.machines.kv.claims import claimed_key
from redpaxos.paxos.machines.kv.messages import CLAIM_MARK, CLAIM_RELEASE, ClaimFree, Free
from redpaxos.recipes.keys import Deadline, is_whole, prefix_of
from redpaxos.rpc.futures import CLIENT_TIMEOUT
from redpaxos.rpc.kv_messages import checked_value, expect, with_ttl

_PAGE_COUNT = 64


class EmptyError(NotDoneError, queue.Empty):
    """No item was free in time.

    >>> try:
    ...     cluster.queue("mails").get(timeout=0)
    ... except redpaxos.recipes.EmptyError as error:
    ...     print(error)
    queue 'mails' had no free item within 0 s
    """


class QueueItem:
    """An item that this worker has claimed. A `with` calls done() at its end, or gives the item back after an exception.

    Unless it is done or given back, the claim lasts until the client is closed, even if nothing refers to this object any more.

    >>> mails = cluster.queue("mails")
    >>> id = mails.put("to ann")
    >>> with mails.get() as item:
    ...     item.id == id, item.value, item.attempt
    (True, b'to ann', 1)
    """

    def __init__(self, store: KeyValueStore, lock: Holding, entry: Item, value: Item) -> None:
        self._store, self._lock, self._entry_key, self._value_key = store, lock, entry.key, value.key
        self._abandon = lock.give_up
        self.id = entry.created  #: What put() has returned.
        self.value = value.value  #: What was put, as bytes.
        self.attempt = entry.version - 1  #: 1 for the first worker that claims the item, 2 for the next, and so on.
        self.token = lock.token  #: The fencing token, which is higher than that of every earlier claim to the item.
        self.guard = lock.guard  #: A condition for `kv.txn()` that is true only while the claim lasts.

    @property
    def lost(self) -> Event:
        """Return an event that is set before another worker can claim the item, as `Lock.lost` is."""
        return self._lock.watch()

    def done(self, then: Sequence[Operation] = (), *, timeout: float = CLIENT_TIMEOUT) -> None:
        """Remove the item from the queue, and carry out `then` in the same transaction. So these writes are done once for each item.

        Raises LockLostError if the claim has ended, and nothing was done. After NotDoneError the item is given back. After
        OutcomeUnknownError it is either done or given back.
        """
        # The claim begins with the item's key.
        self._end_claim([Delete(self._entry_key, prefix=True), Delete(self._value_key)], then, timeout)

    def release(self, *, delay: float | timedelta = 0, timeout: float = CLIENT_TIMEOUT) -> None:
        """Give the item back to the queue, at its former place. With a `delay`, no worker gets it for that many seconds.

        Raises the errors of `Lock.release`, or with a delay those of done(). After an error the item comes back all the same, but perhaps
        without the delay.
        """
        if delay in (0, timedelta(0)):
            self._check_claimed()
            self._lock.release(self._store.seconds(timeout))
        else:
            delaying = with_ttl(Append(self._entry_key + CLAIM_MARK, b"delayed"), delay, "delay")
            self._end_claim([delaying, Delete(self.guard.key)], (), timeout)

    def _end_claim(self, removing: Sequence[Operation], then: Sequence[Operation], timeout: float) -> None:
        """Carry out operations that remove the claim, and `then`, if the claim still holds. If that fails, give the claim up."""
        self._check_claimed()
        try:
            self._lock.is_leaving = True
            self._lock.has_left = self._store.txn([self.guard], [*removing, *then], timeout=timeout).succeeded
            if not self._lock.has_left:
                raise LockLostError(f"the claim to {self._lock.what} was lost: another worker may have it")
        finally:
            self._lock.give_up()

    def _check_claimed(self) -> None:
        if not self._lock.token:
            raise RejectedError(f"{self._lock.what} is done or given back already")

    __enter__ = enter_held

    @ends_block
    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
        *,
        block: Block | None = None,
    ) -> None:
        if error is None and self._lock.token:
            self.done()
        elif isinstance(error, Exception):
            # The worker's next get() has to find the item. Only a worker that is interrupted or cancelled does not wait for long.
            with suppress(RedpaxosError):
                self.release()
        elif error is not None:
            self._lock.leave(error)


class Queue:
    """A queue of items, first in and first out for each priority; `client.queue` makes one. Threads may share it.

    >>> mails = cluster.queue("mails")
    >>> ids = mails.put("newsletter"), mails.put("password", priority=1)
    >>> with mails.get(timeout=5) as item:
    ...     item.value, mails.size()
    (b'password', 2)

    If the cluster has not heard from a worker for `ttl` seconds, its items come back. So an item may be worked on more than once.
    """

    def __init__(self, store: KeyValueStore, name: str) -> None:
        prefix = prefix_of("queue", name)
        self._order, self._values = f"{prefix}order/", f"{prefix}value/"
        self._store = store
        self._had_item = (
            True  # Whether the last look found an item. It only decides whether get() reads before it claims.
        )
        self.name = name

    def put(self, value: bytes | str, *, priority: int = 100, timeout: float = CLIENT_TIMEOUT) -> int:
        """Add an item, and return its id. `priority` is from 0 to 999, and lower ones come first. Raises the errors of `kv.put`."""
        if not is_whole(priority) or not 0 <= priority <= 999:
            raise RejectedError(f"priority must be a whole number from 0 to 999, found {reprlib.repr(priority)}")
        writes = [Append(f"{self._order}{priority:03}/", b""), Append(self._values, checked_value(value))]
        return self._store.txn([], writes, timeout=timeout).revision

    def get(self, *, timeout: float | None = None) -> QueueItem:
        """Claim the first free item, and return it. `timeout` limits the wait for one; by default there is no limit.

        Raises EmptyError if no item was free in time. Raises NotDoneError if the cluster does not answer within the client's timeout, or is
        silent when a `timeout` above 0 ends.
        """
        deadline = Deadline(self._store, timeout)
        for line in self._races(deadline) if self._store.release < CLAIM_RELEASE else self._searches(deadline):
            lock = Holding(self._store.session, line, f"an item of queue {self.name!r}")
            try:
                if lock.acquire(0.0, deadline.answer_seconds(), patience=deadline.left()):
                    return self._item_of(lock)
            except BaseException:
                lock.give_up()
                raise
        raise EmptyError(f"queue {self.name!r} had no free item within {timeout} s")

    def size(self, *, timeout: float = CLIENT_TIMEOUT) -> int:
        """Return how many items are not done, the claimed ones included. This reads a key for each."""
        return sum(claimed_key(item.key) == item.key for item in self._store.items(self._order, timeout=timeout))

    def _searches(self, deadline: Deadline) -> Iterator[Line]:
        """Yield the line by which the store claims the first free item, whenever there should be one, until the deadline."""
        free, is_likely = Free(self._order), self._had_item
        while True:
            # A worker that expects no item reads first, so an idle queue writes nothing to the log.
            if is_likely or deadline.has_free(free):
                yield Line(self._order, b"", search=ClaimFree(free, holder_value(""), attached=self._values))
            self._had_item = False
            if not deadline.left():
                return
            is_likely = deadline.await_free(free)

    def _item_of(self, lock: Holding) -> QueueItem:
        entry, value = _keys_of(lock)
        if value is None:
            raise RejectedError(
                f"the key {entry.key!r} is no item of queue {self.name!r}, since it has no value: delete it"
            )
        lock.what, self._had_item = f"item {entry.created} of queue {self.name!r}", True
        return QueueItem(self._store, lock, entry, value)

    # ---- before the cluster has turned to release 4 ------------------------------------------------------------------------------

    def _races(self, deadline: Deadline) -> Iterator[Line]:
        """Yield the line of the first free item, for which other workers may be faster, until the deadline."""
        while True:
            page = self._store.ls(self._order, limit=_PAGE_COUNT, timeout=deadline.answer_seconds())
            if (
                self._store.release >= CLAIM_RELEASE
            ):  # The cluster has turned meanwhile, or this was the client's first answer.
                yield from self._searches(deadline)
                return
            if (entry := next(self._free_entries(page, deadline), None)) is not None:
                # Each claim writes the key again, so that its version counts the attempts.
                unchanged = Condition(entry.key, Subject.REVISION, "=", entry.revision)
                counting = (Put(entry.key, b""), Get(entry.key), Get(appended_key(self._values, entry.created)))
                yield Line(entry.key + CLAIM_MARK, holder_value(""), opening=Transaction((unchanged,), counting, ()))
                if deadline.is_overdue():
                    return
            elif deadline.left():
                deadline.await_change(self._order, page.revision)
            else:
                return

    def _free_entries(self, page: Found, deadline: Deadline) -> Iterator[Item]:
        """Yield the keys of the order that no claim follows, from this page on."""
        for item, following in pairwise(chain(self._from(page, deadline), [None])):
            if (
                item is not None
                and claimed_key(item.key) == item.key
                and not (following and following.key.startswith(item.key))
            ):
                yield item

    def _from(self, page: Found, deadline: Deadline) -> Iterator[Item]:
        yield from page.items
        while page.more:
            page = self._store.ls(self._order, after=page.items[-1].key, timeout=deadline.answer_seconds())
            yield from page.items


def _keys_of(lock: Holding) -> tuple[Item, Item | None]:
    """Return a claimed item's key in the order, and the key with its value."""
    if lock.found is not None:
        return lock.found.item, lock.found.attachment
    assert lock.opened is not None
    entries, values = (expect(result, Found).items for result in lock.opened.results[1:])
    return entries[0], values[0] if values else None
