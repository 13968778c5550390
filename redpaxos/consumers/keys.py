"""Read and write the keys of one consumer."""

from collections.abc import Sequence

from redpaxos.errors import RejectedError
from redpaxos.kv import Branch, Condition, Delete, KeyValueStore, Operation, Put, Subject
from redpaxos.locks.holding import Holding
from redpaxos.paxos.machines.kv.consumers import PROGRESS, RECORD, Progress, Record, StoredConsumer, consumers_in
from redpaxos.paxos.machines.kv.hidden import CONSUMER_PREFIX
from redpaxos.paxos.machines.kv.messages import ExemptTransaction, encode
from redpaxos.paxos.machines.kv.quota import NO_ROOM
from redpaxos.rpc.kv_messages import expect


class RecordTooLargeError(RejectedError):
    """The record exceeds the nodes' `value_bytes`."""


class ConsumerKeys:
    """The keys of one consumer.

    A write returns the record's revision afterwards. It does nothing and returns 0 if the record has changed since
    `stored` was read, or if the given claim has ended.
    """

    def __init__(self, store: KeyValueStore, name: str) -> None:
        self.store = store
        self.thread = store.session.thread
        self.name = name
        self.root = CONSUMER_PREFIX + name

    def exists(self, timeout: float) -> bool:
        """Return whether the consumer exists."""
        return self.store.get(self.root + RECORD, timeout=timeout) is not None

    def create(self, record: Record, timeout: float) -> None:
        """Store the first record, unless another worker was faster."""
        self.store.cas(self.root + RECORD, encode(record), revision=0, timeout=timeout)

    def read(self, timeout: float) -> tuple[StoredConsumer, int]:
        """Return the consumer, and the store's revision. Raises RejectedError if there is no such consumer."""
        page = self.store.ls(self.root + "/", timeout=timeout)
        revision = page.revision
        items = list(page.items)
        while page.more:  # The later pages have the youngest claims, which own no shards.
            page = self.store.ls(self.root + "/", after=items[-1].key, timeout=timeout)
            items += page.items
        for stored in consumers_in(items):
            return stored, revision
        raise RejectedError(f"there is no consumer {self.name!r}: see `redpaxos consumer ls`")

    def write_record(self, stored: StoredConsumer, claim: Holding | None, timeout: float) -> int:
        """Store the record, and delete the progress that it wholly includes: the writer's, and that of lost workers."""
        included = set(stored.progress_owners.difference(stored.workers))
        if claim is not None:
            included.add(claim.token)
        deletions = [Delete(self._progress_key(token)) for token in included]
        try:
            branch = self._execute(stored, claim, [Put(self.root + RECORD, encode(stored.record)), *deletions], timeout)
        except RejectedError as error:
            if "bytes, at most" in str(error):
                raise RecordTooLargeError(f"the consumer's state exceeds the nodes' value_bytes: {error}") from None
            raise
        return branch.revision if branch.succeeded else 0

    def write_progress(self, stored: StoredConsumer, claim: Holding, progress: Progress, timeout: float) -> int:
        """Store a worker's progress, which `stored` must already include."""
        try:
            branch = self._execute(stored, claim, [Put(self._progress_key(claim.token), encode(progress))], timeout)
        except RejectedError as error:
            if NO_ROOM not in str(error):
                raise
            return self.write_record(stored, claim, timeout)  # At the record limit, only existing keys can be written.
        return stored.revision if branch.succeeded else 0

    def delete(self, stored: StoredConsumer, timeout: float) -> bool:
        """Delete all the keys. Return False if the record has changed."""
        return self._execute(stored, None, [Delete(self.root + "/", prefix=True)], timeout).succeeded

    def _progress_key(self, token: int) -> str:
        return f"{self.root}{PROGRESS}{token}"

    def _execute(
        self, stored: StoredConsumer, claim: Holding | None, writes: Sequence[Operation], timeout: float
    ) -> Branch:
        is_unchanged = Condition(self.root + RECORD, Subject.REVISION, "=", stored.revision)
        conditions = (is_unchanged,) if claim is None else (is_unchanged, claim.guard)
        return expect(self.store.call(ExemptTransaction(conditions, tuple(writes), ()), timeout), Branch)
