"""Change the stored state of streams beside running workers: for retries, skips, outcomes and redactions."""

from collections.abc import Callable, Collection, Iterator
from itertools import islice
from time import monotonic

from msgspec.structs import replace

from redpaxos.consumers.keys import BATCH_COUNT, ConsumerKeys, StreamKey
from redpaxos.errors import NotDoneError
from redpaxos.locks.holding import Holding
from redpaxos.machines.kv.consumers import SHARD_COUNT, Record, Straggler, Tally
from redpaxos.rpc.futures import TimeBudget
from redpaxos.rpc.refusals import TooLargeError

Edit = Callable[[Record, dict[str, Straggler]], dict[str, Straggler]]
"""Gets a consumer's record and some of its streams, and returns the new states of those that it changes."""

# Each edit makes the commits fail that workers have prepared. So after this many keys, an operator leaves the workers
# this many times as long as those keys have taken.
_TURN_COUNT = 1000
_WORKERS_FACTOR = 2


def edit_streams(
    keys: ConsumerKeys,
    edit: Edit,
    timeout: float,
    *,
    names: Collection[str] | None = None,
    must_write: bool = False,
    claim: Holding | None = None,
    may_quote: bool = False,
    on_stored: Callable[[Collection[str]], object] = lambda _: None,
) -> int:
    """Apply an edit once to each stream that has a key or needs one, or to those in `names`. Return how many changed.

    `timeout` applies to each step. With `must_write`, every write that a worker has prepared earlier fails. A
    worker passes its `claim`. With `may_quote`, the edit stores new errors, so it obeys the rule in redaction.py.
    `on_stored` gets the streams of each successful write.
    """
    # Streams move from the record to keys, so the record goes first.
    while True:
        stored, _ = keys.read(timeout)
        record = stored.record
        edited = edit(record, {name: each for name, each in record.unsaved.items() if names is None or name in names})
        if not (edited or must_write) or keys.edit_record(stored, edited, timeout, claim):
            break
        _confirm(claim, timeout)
    on_stored(edited)

    def edit_once(_: Record, stragglers: dict[str, Straggler]) -> dict[str, Straggler]:
        """Spare the streams that were skipped in the record and have moved on since, or they would lose two entries."""
        skipped = {
            name for name in edited.keys() & stragglers if edited[name].position != record.unsaved[name].position
        }
        moved = {name for name in skipped if stragglers[name].position != record.unsaved[name].position}
        return edit(record, {name: each for name, each in stragglers.items() if name not in moved})

    found = keys.stream_keys(range(SHARD_COUNT), timeout) if names is None else keys.named_keys(record, names, timeout)
    changed: set[str] = set()
    turn_at = monotonic()
    turn_end = _TURN_COUNT
    pages = iter(found)
    while page := list(islice(pages, BATCH_COUNT)):
        for written in _edit_keys(keys, record, edit_once, page, timeout, claim=claim, may_quote=may_quote):
            on_stored(written)
            changed.update(written)
        if len(changed) >= turn_end and claim is None and stored.workers:
            keys.thread.pause(_WORKERS_FACTOR * (monotonic() - turn_at))
            turn_at = monotonic()
            turn_end = len(changed) + _TURN_COUNT
    if changed:
        _update_summaries(keys, {record.shard_of(name) for name in changed}, timeout)
    return len(changed | edited.keys())


def _edit_keys(
    keys: ConsumerKeys,
    record: Record,
    edit: Edit,
    page: list[StreamKey],
    timeout: float,
    *,
    claim: Holding | None,
    may_quote: bool,
) -> Iterator[Collection[str]]:
    """Edit a page of keys, and yield the streams of each successful write."""
    budget = TimeBudget(timeout)
    batches = [page]
    while batches:
        if not (batch := batches.pop()):
            continue
        last_read = keys.read(timeout)[0] if may_quote else None
        edited = edit(record, {each.name: each.straggler for each in batch})
        batch = [each for each in batch if each.name in edited]
        try:
            writes = [each._replace(straggler=edited[each.name]) for each in batch]
            is_done = not writes or keys.edit_keys(record, writes, timeout, claim, last_read)
        except TooLargeError:
            if len(batch) == 1:
                raise
            batches += [batch[::2], batch[1::2]]
            continue
        if is_done:
            yield edited
            budget.renew()
        elif not budget.left:
            raise NotDoneError(f"the workers of consumer {keys.name!r} keep changing its streams: try again")
        else:  # A worker has written one of these keys. Smaller batches are more likely to pass.
            _confirm(claim, timeout)
            batch = keys.named_keys(record, [each.name for each in batch], timeout)
            batches += [batch[::2], batch[1::2]]


def _confirm(claim: Holding | None, timeout: float) -> None:
    if claim is not None and not claim.holds(timeout):
        raise NotDoneError("the worker's claim has ended")


def _update_summaries(keys: ConsumerKeys, shards: Collection[int], timeout: float) -> None:
    """Show the edits to the nodes, for those of these shards that have no worker to do so."""
    while True:
        stored, _ = keys.read(timeout)
        record = stored.record
        tallies = {number: Tally() for number in shards if record.shards[number].owner not in stored.workers}
        for each in keys.stream_keys(tallies, timeout):
            tallies[record.shard_of(each.name)].add(each.straggler)
        updated = [
            replace(shard, summary=tallies[number].summary()) if number in tallies else shard
            for number, shard in enumerate(record.shards)
        ]
        if updated == record.shards or keys.write_record(stored, replace(record, shards=updated), None, timeout):
            return
