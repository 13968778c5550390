"""Describe all consumers again and again, at a cost that does not grow with their failed streams.

The records are read each time. The keys of the streams are read a few shards at a time, and only a sample of each shard
is kept. With thousands of failed streams, the lists therefore follow the records by some seconds.
"""

import math
from collections import defaultdict
from collections.abc import Collection, Mapping
from heapq import nsmallest
from time import monotonic, time
from typing import NamedTuple

from redpaxos.consumers.keys import ConsumerKeys
from redpaxos.consumers.status import ConsumerStatus, WaitingStream, status_from, stored_consumers, waiting_of
from redpaxos.kv import KeyValueStore
from redpaxos.machines.kv.consumers import Straggler, Summary
from redpaxos.machines.kv.stored_consumers import StoredConsumer
from redpaxos.protocol.messages.log import Selection
from redpaxos.rpc.log_reader import LogReader
from redpaxos.support.queue_names import queue_stream

LISTED_COUNT = 5
"""How many parked streams an outline lists, and how many waiting ones."""
# One survey reads about this many keys. A request costs as much as some keys do.
_KEY_COUNT = 2000
_KEYS_PER_REQUEST = 60
# One survey looks for the backlogs of this many consumers without workers, with one page of the log for each.
_SEARCH_COUNT = 4
_SEARCHED_ENTRY_COUNT = 64
_DAY_SECONDS = 86400


class Outline(NamedTuple):
    """A consumer's status with only its first parked and waiting streams, and the counts of them all."""

    status: ConsumerStatus
    parked_count: int
    waiting_count: int
    is_complete: bool  # Whether `waiting_count` includes every shard.
    long_pauses: list[WaitingStream]  # The first streams that have a pause of over a day.
    long_pause_count: int
    handled_count: int  # Only its growth has a meaning.
    has_backlog: bool  # Whether entries are known to wait that are not parked. Only reliable without workers.


class _Sample(NamedTuple):
    """What is kept of some streams, usually those of one shard."""

    firsts: dict[str, Straggler]
    parked_count: int
    waiting_count: int
    long_pause_count: int
    has_backlog: bool
    source: tuple[Summary | None, int] = (None, 0)  # The shard's summary and the last edit, before the keys were read.
    read_at: float = -math.inf


class _Search(NamedTuple):
    """How far the log has been searched for an entry that a consumer has yet to handle."""

    positions: tuple[int, ...]  # Those of its shards.
    revision: int
    has_found: bool = False


type _Samples = dict[int, _Sample]

_UNREAD = _Sample({}, 0, 0, 0, has_backlog=False)


class Survey:
    """Outlines the consumers of one cluster over time. Not thread-safe."""

    def __init__(self) -> None:
        self._samples: dict[str, _Samples] = {}
        self._searches: dict[str, _Search] = {}

    def outlines(self, store: KeyValueStore, log_reader: LogReader, timeout: float) -> list[Outline]:
        """Return an outline of each consumer, sorted by name."""
        consumers, log = _read_records(store, log_reader, timeout)
        self._samples = {
            each.name: {
                number: self._samples.get(each.name, {}).get(number, _UNREAD)
                for number, shard in enumerate(each.record.shards)
                if shard.summary is not None
            }
            for each in consumers
        }
        self._read_keys(store, [each for each in consumers if self._samples[each.name]], timeout)
        self._search(log_reader, [each for each in consumers if not each.workers and not _is_queue(each)], log, timeout)
        found = {name for name, search in self._searches.items() if search.has_found}
        return [_outline(each, self._samples[each.name], log, has_found=each.name in found) for each in consumers]

    def _read_keys(self, store: KeyValueStore, consumers: list[StoredConsumer], timeout: float) -> None:
        """Renew the samples that need it most. The consumers get equal parts, and take turns."""
        turns = [(_ranked(each, self._samples[each.name]), each) for each in consumers]
        left_count = _KEY_COUNT
        for ranks, stored in sorted(turns, key=lambda turn: (turn[0][0].is_settled, self._read_at(turn[1].name))):
            shards = []
            key_count = 0
            for rank in ranks:
                shards.append(rank.number)
                key_count += rank.key_count
                if key_count >= _KEY_COUNT // len(consumers):
                    break
            self._samples[stored.name] |= _read_shards(store, stored, shards, timeout)
            left_count -= key_count + _KEYS_PER_REQUEST
            if left_count <= 0:
                return

    def _read_at(self, name: str) -> float:
        return max(each.read_at for each in self._samples[name].values())

    def _search(self, log_reader: LogReader, consumers: list[StoredConsumer], log: range, timeout: float) -> None:
        """Look for unhandled entries. The lag cannot tell, because it includes the entries of other prefixes."""
        former = self._searches
        self._searches = {}
        unfinished = []
        for stored in consumers:
            positions = tuple(shard.position for shard in stored.record.shards)
            search = former.get(stored.name)
            if search is None or search.positions != positions:
                search = _Search(positions, min(positions))
            self._searches[stored.name] = search
            if not search.has_found and search.revision < log.stop:
                unfinished.append((search, stored))
        for search, stored in nsmallest(_SEARCH_COUNT, unfinished, key=lambda pair: pair[0].revision):
            kind = stored.record.kind
            selection = Selection(max(search.revision, log.start), _SEARCHED_ENTRY_COUNT, prefix=stored.record.prefix)
            page = log_reader.confirmed_selection(selection, "", timeout)
            shards = ((each.revision, kind.shard_of(kind.name_of(each))) for each in page.entries)
            has_found = any(revision >= search.positions[number] for revision, number in shards)
            self._searches[stored.name] = _Search(search.positions, page.next_position, has_found)


def outlines_with_all_pauses(store: KeyValueStore, log_reader: LogReader, timeout: float) -> list[Outline]:
    """Return outlines for a single use. They count every waiting stream, but may list no parked one."""
    consumers, log = _read_records(store, log_reader, timeout)
    outlines = []
    for stored in consumers:
        shards = [number for number, shard in enumerate(stored.record.shards) if _has_unparked(shard.summary)]
        outlines.append(_outline(stored, _read_shards(store, stored, shards, timeout), log, has_found=False))
    return outlines


class _Rank(NamedTuple):
    """A shard's place in the order of reading."""

    is_settled: bool  # Whether its sample is current, and has only parked streams. A new attempt changes no summary.
    read_at: float
    has_only_parked: bool
    oldest: int
    number: int
    key_count: int


def _ranked(stored: StoredConsumer, samples: _Samples) -> list[_Rank]:
    ranks = []
    for number, shard in enumerate(stored.record.shards):
        if (summary := shard.summary) is not None:
            sample = samples[number]
            has_only_parked = not _has_unparked(summary)
            is_settled = has_only_parked and sample.source == (summary, stored.edit_revision)
            ranks.append(_Rank(is_settled, sample.read_at, has_only_parked, summary.oldest, number, summary.count))
    return sorted(ranks)


def _read_records(store: KeyValueStore, log_reader: LogReader, timeout: float) -> tuple[list[StoredConsumer], range]:
    """Return the consumers and the log's revisions, which are read in the order that status_from() needs."""
    first = log_reader.first_revision(timeout=timeout)
    consumers = stored_consumers(store, timeout)
    return consumers, range(first, log_reader.end_revision(timeout=timeout))


def _read_shards(store: KeyValueStore, stored: StoredConsumer, shards: Collection[int], timeout: float) -> _Samples:
    record = stored.record
    found: dict[int, dict[str, Straggler]] = defaultdict(dict)
    key_count = sum(summary.count for number in shards if (summary := record.shards[number].summary) is not None)
    for key in ConsumerKeys(store, stored.name).stream_keys(shards, timeout, key_count):
        found[record.shard_of(key.name)][key.name] = key.straggler
    now = monotonic()
    return {
        number: _sample(found[number])._replace(
            source=(record.shards[number].summary, stored.edit_revision), read_at=now
        )
        for number in shards
    }


def _sample(streams: Mapping[str, Straggler]) -> _Sample:
    ordered = sorted(streams.items(), key=lambda item: item[1].position)
    parked = [item for item in ordered if item[1].error]
    others = [item for item in ordered if not item[1].error]
    waiting = [item for item in others if item[1].is_waiting]
    paused = [item for item in waiting if _has_long_pause(item[1])]
    firsts = dict(parked[:LISTED_COUNT] + waiting[:LISTED_COUNT] + paused[:1])
    has_backlog = any(each.position <= each.last for _, each in others)
    return _Sample(firsts, len(parked), len(waiting), len(paused), has_backlog)


def _outline(stored: StoredConsumer, samples: _Samples, log: range, *, has_found: bool) -> Outline:
    record = stored.record
    unsaved = _sample(record.unsaved)
    parts = [*samples.values(), unsaved]
    listed = _sample({name: each for sample in parts for name, each in sample.firsts.items()}).firsts
    status = status_from(stored, listed, log, record.summaries)
    del status.parked[LISTED_COUNT:], status.waiting[LISTED_COUNT:]
    keyless = [each for shard in record.shards for each in shard.stragglers.values()]
    unread = [record.shards[number].summary for number, sample in samples.items() if sample is _UNREAD]
    return Outline(
        status,
        sum(each.parked_count for each in record.summaries),
        sum(each.waiting_count for each in parts),
        not any(map(_has_unparked, unread)),
        [waiting_of(record.stream_of(name), each) for name, each in listed.items() if _has_long_pause(each)],
        sum(each.long_pause_count for each in parts),
        sum(shard.handled_count for shard in record.shards),
        has_found or any(each.has_backlog for each in parts) or any(each.position <= each.last for each in keyless),
    )


def _is_queue(stored: StoredConsumer) -> bool:
    """Return whether this is a task queue, whose backlog the nodes report."""
    return stored.record.prefix == queue_stream(stored.name)


def _has_unparked(summary: Summary | None) -> bool:
    return summary is not None and summary.count > summary.parked_count


def _has_long_pause(straggler: Straggler) -> bool:
    failure = straggler.failure
    if failure is None or not straggler.is_waiting:
        return False
    return failure.due - (failure.time or time()) > _DAY_SECONDS + 1
