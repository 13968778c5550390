"""Delete old results of jobs.

Every deletion requires the revision that was read, so a job that has restarted since that read is left alone. Only one
page of keys is in flight at a time, so other requests and heartbeats are served in between.
"""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import timedelta
from typing import Literal

from redpaxos.client.shared import Cluster, checked_cluster
from redpaxos.errors import RejectedError
from redpaxos.kv import Branch, Condition, Delete, Item, KeyValueStore, Subject, Transaction
from redpaxos.machines.kv.items import counted_bytes
from redpaxos.once.decorator import client_for_jobs
from redpaxos.once.record import RECORD_PREFIX, decode_record, now_ms
from redpaxos.protocol.messages.keys import OPERATION_COUNT
from redpaxos.rpc.arguments import check_type
from redpaxos.rpc.futures import CLIENT_TIMEOUT, checked_seconds
from redpaxos.rpc.kv_messages import checked_key, expect

_Kind = Literal["old", "recent", "undated", "unfinished", "other"]


@dataclass(frozen=True)
class PruneResult:
    """How many keys prune() deleted, or would delete in a dry run, and how many it kept.

    A key that changed between being read and being deleted is kept, and is in none of the counts.

    >>> result = prune(cluster, older_than=3600, dry_run=True)
    >>> result.pruned_count, result.pruned_bytes
    (0, 0)
    >>> result.recent_count, result.undated_count, result.unfinished_count
    (0, 0, 0)
    """

    pruned_count: int
    pruned_bytes: int  # As the quota counts them.
    recent_count: int  # Kept, because they are not old enough.
    undated_count: int  # Kept, because their age is unknown.
    unfinished_count: int  # Kept, because the job is running or its worker died.


def prune(
    cluster: Cluster = None,
    *,
    older_than: float | timedelta,
    prefix: str = "",
    undated: bool = False,
    dry_run: bool = False,
    timeout: float | timedelta = CLIENT_TIMEOUT,
) -> PruneResult:
    """Delete the results of `once` and OnceTask jobs that finished at least `older_than` seconds ago.

    A job whose result is deleted runs again if it is called again, whatever its `keep`. A job that is running, or
    whose worker died, is never pruned. The age is this host's time minus the time that the worker recorded.

    - `cluster` is as in once().
    - `prefix` selects the jobs whose key starts with it.
    - `undated` also deletes results stored by 0.5.0 or earlier, regardless of age. Those results have no timestamp.
    - `dry_run` only counts.
    - `timeout` applies to each request. After an error some results may be deleted, and it is safe to call again.

    >>> prune(cluster, older_than=30 * 86400, prefix="invoice/").pruned_count
    0
    """
    age_seconds = older_than.total_seconds() if isinstance(older_than, timedelta) else older_than
    checked_seconds("older_than", age_seconds)  # Its result is capped, which would prune too much.
    check_type("undated", undated, bool)
    check_type("dry_run", dry_run, bool)
    checked_cluster(cluster)
    store = client_for_jobs(cluster).kv
    timeout_seconds = store.seconds(timeout)
    cutoff_ms = now_ms() - age_seconds * 1000
    counts: Counter[_Kind] = Counter()
    pruned_count = 0
    pruned_bytes = 0
    for page in _pages(store, RECORD_PREFIX + checked_key(prefix), timeout_seconds):
        kinds = [_kind_of(item, cutoff_ms, is_undated_old=undated) for item in page]
        counts.update(kinds)
        old = [item for item, kind in zip(page, kinds, strict=True) if kind == "old"]
        pruned = old if dry_run else _delete_unchanged(store, old, OPERATION_COUNT, timeout_seconds)
        pruned_count += len(pruned)
        pruned_bytes += sum(counted_bytes(item.key, item.value) for item in pruned)
    return PruneResult(pruned_count, pruned_bytes, counts["recent"], counts["undated"], counts["unfinished"])


def _pages(store: KeyValueStore, prefix: str, timeout: float) -> Iterator[tuple[Item, ...]]:
    page = store.ls(prefix, timeout=timeout)
    yield page.items
    while page.more:
        page = store.ls(prefix, after=page.items[-1].key, timeout=timeout)
        yield page.items


def _kind_of(item: Item, cutoff_ms: float, *, is_undated_old: bool) -> _Kind:
    try:
        record = decode_record(item)
    except RejectedError:
        return "other"  # A job's lock, or a key of another program.
    if record.state != "done":
        return "unfinished"
    if not record.at_ms:
        return "old" if is_undated_old else "undated"
    return "old" if record.at_ms <= cutoff_ms else "recent"


def _delete_unchanged(store: KeyValueStore, items: list[Item], batch_count: int, timeout: float) -> list[Item]:
    """Delete the items that have not changed since they were read, in batches, and return them."""
    batches = [items[first : first + batch_count] for first in range(0, len(items), batch_count)]
    answers = [store.submit(_deletion_of(batch), timeout=timeout) for batch in batches]
    deleted: list[Item] = []
    for batch, answer in zip(batches, answers, strict=True):
        if expect(answer.result(), Branch).succeeded:
            deleted += batch
        elif len(batch) > 1:
            deleted += _delete_unchanged(store, batch, 1, timeout)
    return deleted


def _deletion_of(items: list[Item]) -> Transaction:
    unchanged = tuple(Condition(item.key, Subject.REVISION, "=", item.revision) for item in items)
    return Transaction(unchanged, tuple(Delete(item.key) for item in items), ())
