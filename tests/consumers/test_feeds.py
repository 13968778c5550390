"""Streams and shards that are far behind catch up beside the others."""

import threading

import pytest
from msgspec.structs import replace

from redpaxos.consumers import gaps, schedule
from redpaxos.consumers.edits import edit_streams
from redpaxos.consumers.feed import Feed
from redpaxos.consumers.keys import ConsumerKeys
from tests.consumers.checker import entries_of
from tests.consumers.workers import failing
from tests.helpers.cluster import DEADLINE_SECONDS as SECONDS
from tests.helpers.cluster import eventually


@pytest.fixture(autouse=True)
def _short_distances(monkeypatch):
    monkeypatch.setattr(gaps, "_NEAR_COUNT", 5)
    monkeypatch.setattr("redpaxos.rpc.selection_reader._PAGE_ENTRY_COUNT", 20)


@pytest.fixture
def old_pages(monkeypatch, released):
    """A function after which the gaps of backlogs are read only once `released` is set."""
    add = Feed._read_gap  # noqa: SLF001
    return lambda: monkeypatch.setattr(Feed, "_read_gap", lambda *read: released.wait() and add(*read))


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
    workers.append(30)
    eventually(lambda: sum(call.version == 3 for call in workers.calls) == 29, 20)
    assert workers.status().next_revision <= 2
    released.set()
    workers.until(lambda status: not status.lag and not status.parked)
    versions = [call.version for call in workers.calls if call.stream == "order/0"]
    assert versions == [1, 2, 3][resume == "skip" :]


@pytest.mark.parametrize("options", [{"concurrency": 1}, {"concurrency": 3}, {"concurrency": 2, "batch": 4}], ids=str)
def test_a_long_backlog_without_a_stream_neither_takes_all_calls_nor_all_memory(workers, client, monkeypatch, options):
    monkeypatch.setattr(schedule, "WAITING_BYTES", 20_000)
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


@pytest.mark.parametrize("resume", ["skip_all", "retry"])
def test_resumed_streams_read_only_their_own_entries(workers, client, monkeypatch, resume):
    stream_count, round_count = 40, 10
    for _ in range(round_count):
        workers.append(stream_count)
    workers.drain(failing(*range(1, stream_count + 1)), attempts=1)
    getattr(workers.billing, resume)()
    searched, add = [], Feed._read_revisions  # noqa: SLF001
    monkeypatch.setattr(Feed, "_read_revisions", lambda feed, read: searched.append(read) or add(feed, read))
    workers.drain()
    assert (len(workers.calls), searched) == (stream_count * (round_count - (resume == "skip_all")), [])


@pytest.mark.parametrize("version", [0, 1, 4, 99], ids=["unknown", "trimmed", "too high", "beyond the last"])
def test_a_stream_catches_up_whatever_version_its_key_has(workers, client, version):
    for _ in range(6):
        workers.append(5)
    workers.drain(failing(6), attempts=1)
    client.trim(6)

    def resume(_, stragglers):
        return {name: replace(each, failure=None, version=version) for name, each in stragglers.items()}

    assert edit_streams(ConsumerKeys(client.kv, "billing"), resume, SECONDS) == 1
    workers.drain()
    workers.check()
