"""Streams and shards that are far behind catch up beside the others."""

import threading

import pytest

from redpaxos.consumers import backlogs, feeds
from redpaxos.consumers.feed import Feed
from redpaxos.consumers.keys import ConsumerKeys
from redpaxos.paxos.machines.kv.consumers import shard_of
from tests.consumers.checker import entries_of
from tests.consumers.workers import failing
from tests.helpers.cluster import DEADLINE_SECONDS as SECONDS
from tests.helpers.cluster import eventually


@pytest.fixture(autouse=True)
def _short_distances(monkeypatch):
    monkeypatch.setattr(feeds, "_NEAR_COUNT", 5)
    monkeypatch.setattr("redpaxos.rpc.selection_reader._PAGE_ENTRY_COUNT", 20)


@pytest.fixture
def old_pages(monkeypatch, released):
    """A function after which reads from revisions below 10 wait for `released`."""
    take = Feed._take_pages  # noqa: SLF001

    def block():
        def take_later(feed):
            pages = take(feed)
            return Delayed(pages) if feed.position < 10 and not isinstance(pages, Delayed) else pages

        monkeypatch.setattr(Feed, "_take_pages", take_later)

    class Delayed:
        def __init__(self, pages):
            self.stop = pages.stop
            self._pages = pages

        def __next__(self):
            released.wait()
            return next(self._pages)

    return block


def record_of(client):
    return ConsumerKeys(client.kv, "billing").read(SECONDS)[0].record


@pytest.mark.parametrize("resume", ["skip", "retry", "retry_parked"])
def test_new_entries_pass_a_resumed_stream_that_is_still_being_read(workers, client, released, old_pages, resume):
    workers.append(30, 2)
    workers.drain(failing(1), attempts=1)
    if resume == "retry":
        workers.billing.retry()
    elif resume == "skip":
        workers.billing.skip(1)
    old_pages()
    workers.start(concurrency=2, retry_parked=SECONDS)
    workers.until(lambda status: not status.parked)
    workers.append(30)
    eventually(lambda: sum(call.version == 3 for call in workers.calls) == 29, 20)
    assert workers.status().next_revision <= 2
    released.set()
    workers.until(lambda status: not status.lag and not record_of(client).stragglers)
    versions = [call.version for call in workers.calls if call.stream == "order/0"]
    assert versions == [1, 2, 3][resume == "skip" :]


def test_a_shard_that_is_far_behind_catches_up_beside_the_others(workers, client, released, old_pages):
    workers.append(30, 2)
    workers.drain()
    keys = ConsumerKeys(client.kv, "billing")
    stored, _ = keys.read(SECONDS)
    stored.record.shards[shard_of("order/0")].position = 1
    keys.write_record(stored, None, SECONDS)
    workers.calls[:] = [call for call in workers.calls if shard_of(call.stream) != shard_of("order/0")]
    old_pages()
    workers.start(concurrency=2)
    workers.append(30)
    eventually(lambda: any(call.version == 3 for call in workers.calls), 20)
    released.set()
    workers.check()


@pytest.mark.parametrize("options", [{"concurrency": 1}, {"concurrency": 3}, {"concurrency": 2, "batch": 4}], ids=str)
def test_a_long_backlog_without_a_stream_neither_takes_all_calls_nor_all_memory(workers, client, monkeypatch, options):
    monkeypatch.setattr(backlogs, "WAITING_BYTES", 20_000)
    client.propose_many(list(range(400)))
    workers.append(10)
    workers.drain(failing(1), attempts=1)
    workers.billing.retry()
    seen = []
    has_seen_new = threading.Event()

    def handle(work):
        for entry in entries_of(work):
            if entry.stream:
                has_seen_new.set()
            elif not seen:
                workers.append(10)
            elif not has_seen_new.is_set():
                has_seen_new.wait(SECONDS / 400)
            seen.extend([] if entry.stream else [entry.value])
            counts.extend([len(seen)] if entry.stream else [])

    counts = []
    workers.start(handle, **options)
    workers.until(lambda status: counts and not status.lag)
    assert seen == list(range(400))
    assert counts[0] < 300


def test_many_resumed_streams_share_one_feed_and_a_stop_repeats_nothing(workers):
    workers.append(90, 3)
    workers.drain(failing(*range(1, 270, 3)), attempts=1, concurrency=4)
    workers.billing.retry()
    started = threading.Event()
    first = workers.start(lambda entry: started.wait(SECONDS) and entry.revision == 100 and first.stop(), concurrency=4)
    started.set()
    workers.runs[first].result(SECONDS)
    workers.drain(concurrency=4)
    workers.check()


def test_without_concurrency_a_resumed_stream_keeps_its_place_in_the_log(workers):
    workers.append(30, 2)
    workers.drain(failing(1), attempts=1)
    workers.append(30)
    workers.billing.retry()
    seen = []
    workers.drain(lambda entry: seen.append(entry.revision))
    assert seen == [1, 2, *range(61, 91)]
