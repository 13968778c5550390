"""Change the stored state of streams beside running workers: for retries, skips, late outcomes and redactions."""

from collections.abc import Callable, Collection, Iterator
from itertools import islice

from msgspec.structs import replace

from redpaxos.consumers.keys import BATCH_COUNT, ConsumerKeys, StreamKey, TooLargeError
from redpaxos.errors import NotDoneError
from redpaxos.paxos.machines.kv.consumers import SHARD_COUNT, Record, Straggler, Tally
from redpaxos.rpc.futures import TimeBudget

Edit = Callable[[Record, dict[str, Straggler]], dict[str, Straggler]]
"""Gets a consumer's record and some of its streams, and returns the new states of those that it changes."""


def edit_streams(
    keys: ConsumerKeys, edit: Edit, timeout: float, *, names: Collection[str] | None = None, must_write: bool = False
) -> int:
    """Apply an edit once to each stream that has a key or needs one, or to those in `names`. Return how many changed.

    `timeout` applies to each step. With `must_write`, every write that a worker has prepared earlier fails.
    """
    # Streams move from the record to keys, so the record goes first.
    while True:
        stored, _ = keys.read(timeout)
        record = stored.record
        edited = edit(record, {name: each for name, each in record.unsaved.items() if names is None or name in names})
        if not (edited or must_write) or keys.edit_record(stored, edited, timeout):
            break

    def edit_once(_: Record, stragglers: dict[str, Straggler]) -> dict[str, Straggler]:
        """Spare the streams that were skipped in the record and have moved on since, or they would lose two entries."""
        skipped = {
            name for name in edited.keys() & stragglers if edited[name].position != record.unsaved[name].position
        }
        moved = {name for name in skipped if stragglers[name].position != record.unsaved[name].position}
        return edit(record, {name: each for name, each in stragglers.items() if name not in moved})

    found = keys.stream_keys(range(SHARD_COUNT), timeout) if names is None else keys.named_keys(record, names, timeout)
    changed = set(_edit_keys(keys, record, edit_once, iter(found), timeout))
    if changed:
        _update_summaries(keys, {record.shard_of(name) for name in changed}, timeout)
    return len(changed | edited.keys())


def resumed(straggler: Straggler, position: int, passed_count: int) -> Straggler:
    """Return a stream without its failure, at a position that passes this many of its entries."""
    return replace(
        straggler, position=position, count=max(0, straggler.count - passed_count), failure=None, single_end=0
    )


def _edit_keys(keys: ConsumerKeys, record: Record, edit: Edit, found: Iterator[StreamKey], timeout: float) -> list[str]:
    changed: list[str] = []
    while page := list(islice(found, BATCH_COUNT)):
        budget = TimeBudget(timeout)
        batches = [page]
        while batches:
            batch = batches.pop()
            edited = edit(record, {each.name: each.straggler for each in batch})
            batch = [each for each in batch if each.name in edited]
            try:
                writes = [each._replace(straggler=edited[each.name]) for each in batch]
                is_done = not writes or keys.edit_keys(record, writes, timeout)
            except TooLargeError:
                if len(batch) == 1:
                    raise
                batches += [batch[::2], batch[1::2]]
                continue
            if is_done:
                changed += edited
                budget.renew()
            elif not budget.left:
                raise NotDoneError(f"the workers of consumer {keys.name!r} keep changing its streams: try again")
            else:  # A worker has written one of these keys. Smaller batches are more likely to pass.
                batch = keys.named_keys(record, [each.name for each in batch], timeout)
                batches += [batch[::2], batch[1::2]]
    return changed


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
