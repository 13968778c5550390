"""Thousands of bad entries stop no worker, and a limit that does is reported."""

import time
from uuid import UUID

import pytest

from redpaxos import GiveUp
from redpaxos.admin.overview import Observer
from redpaxos.consumers import edits, failures, pace, schedule, tenure
from redpaxos.consumers.keys import ConsumerKeys
from redpaxos.machines.kv.consumers import STREAM_KEYS
from redpaxos.protocol.messages.keys import SetQuota
from tests.helpers.cluster import eventually


def append(client, values):
    """Append each value to a stream of its own."""
    first = client.end_revision()
    streams = [(f"order/{UUID(int=number)}", [value]) for number, value in enumerate(values, first)]
    for start in range(0, len(streams), 100):
        client.append_to_streams(dict(streams[start : start + 100]))


def cook(entry):
    if entry.value == "bad":
        raise ValueError("é" * 300)


@pytest.mark.slow
@pytest.mark.parametrize("concurrency", [None, 4])
def test_2000_streams_are_parked_with_whole_errors_and_skipped_at_once(workers, client, caplog, concurrency):
    append(client, ["bad", "good"] * 2000)
    workers.drain(cook, attempts=1, concurrency=concurrency)
    assert ([len(each.error) for each in workers.status().parked], len(workers.calls)) == ([200] * 2000, 2000)
    assert caplog.text.count("has parked") < 2000
    assert Observer("test").overview(client)["work"]["consumers"][0]["figures"]["next revision"] == 1
    client.erase([3999])
    assert workers.status().parked[-1].revision == 3997
    assert [workers.billing.skip_all(), workers.billing.skip_all()] == [1999, 0]
    workers.drain()
    assert (len(workers.calls), workers.status().next_revision) == (2000, 4001)
    assert not list(client.kv.items(STREAM_KEYS))


@pytest.mark.parametrize("limit", ["too many", "hidden records"])
def test_a_blocked_worker_is_reported_until_one_command_frees_it(workers, client, monkeypatch, caplog, limit):
    def is_reported():
        return any("skip billing --all" in text for text in Observer("test").overview(client)["warnings"])

    workers.drain()
    if limit == "too many":
        monkeypatch.setattr(tenure, "_KEY_COUNT", 3)
    else:
        monkeypatch.setattr("redpaxos.machines.kv.quota.MIN_RECORD_LIMIT_BYTES", 1)
        monkeypatch.setattr(tenure, "_STRAGGLER_BYTES", 1000)
        client.kv.call(SetQuota(1), 60)
    append(client, ["bad"] * 3)
    workers.start(cook, attempts=1)
    workers.until(lambda status: status.blocked and status.parked and is_reported())
    append(client, ["good"])
    assert limit in next(text for text in caplog.messages if "has stopped" in text)
    assert workers.calls == []
    workers.until(lambda status: workers.billing.skip_all() == 0 and workers.calls and not status.blocked)


def test_an_outage_slows_the_calls_and_the_log_until_a_success(workers, client, monkeypatch, caplog):
    monkeypatch.setattr(pace, "_OUTAGE_COUNT", 3)
    monkeypatch.setattr(failures, "_LINE_COUNT", 5)
    monkeypatch.setattr(failures, "_LINE_SECONDS", 3600)
    times = []
    append(client, ["bad"] * 25 + ["good", "bad"])
    workers.drain(lambda entry: times.append(time.monotonic()) or cook(entry), attempts=1)
    assert len(workers.status().parked) == 26
    assert times[25] - times[2] >= 20 / 50
    assert [caplog.text.count(text) for text in ("Traceback", "has parked", "logs no further")] == [5, 5, 2]


@pytest.mark.slow
@pytest.mark.parametrize("settings", [{"value_bytes": 20_000}])
def test_a_low_value_bytes_limits_neither_parking_nor_a_retry(workers, client):
    append(client, ["bad", "good"] * 400)
    workers.drain(cook, attempts=1)
    assert (len(workers.status().parked), workers.billing.retry()) == (400, 400)


def test_without_room_for_keys_a_few_parked_streams_stop_no_others(workers, client, monkeypatch):
    workers.drain()
    monkeypatch.setattr("redpaxos.machines.kv.quota.MIN_RECORD_LIMIT_BYTES", 1)
    client.kv.call(SetQuota(1), 60)
    append(client, ["bad"] * 3)
    workers.start(cook, attempts=1)
    workers.until(lambda status: len(status.parked) == 3)
    append(client, ["good"])
    workers.until(lambda status: workers.calls and not status.lag)
    assert (workers.status().blocked, list(client.kv.items(STREAM_KEYS))) == (False, [])


@pytest.fixture
def read_keys(monkeypatch):
    """The keys of streams that anyone has read."""
    keys, decode = [], ConsumerKeys._decoded  # noqa: SLF001
    monkeypatch.setattr(ConsumerKeys, "_decoded", lambda self, item: keys.append(item.key) or decode(self, item))
    return keys


@pytest.mark.parametrize("unordered", [False, True])
def test_a_skip_beside_a_worker_reads_only_its_own_key(workers, client, read_keys, unordered):
    append(client, ["bad", "good"] * 200)
    workers.start(cook, attempts=1, unordered=unordered, retry_parked=None)
    workers.until(lambda status: len(status.parked) == 200 and not status.lag)
    read_keys.clear()
    for revision in range(1, 100, 2):
        workers.billing.skip(revision)
    assert len(read_keys) <= 3 * 50
    assert len(workers.status().parked) == 150


@pytest.mark.slow
def test_a_worker_commits_during_a_bulk_retry_and_reads_each_key_about_once(workers, client, monkeypatch, read_keys):
    def handle(entry):
        if not is_fixed:
            raise GiveUp

    def edit_keys(*arguments):
        counts.append(len(workers.calls))
        return edit(*arguments)

    monkeypatch.setattr(edits, "_TURN_COUNT", 360)
    monkeypatch.setattr(schedule, "COMMIT_COUNT", 100)
    is_fixed, counts, edit = False, [], ConsumerKeys.edit_keys
    append(client, ["bad"] * 6000)
    workers.start(handle)
    workers.until(lambda status: len(status.parked) == 6000)
    is_fixed = True
    read_keys.clear()
    monkeypatch.setattr(ConsumerKeys, "edit_keys", edit_keys)
    assert workers.billing.retry() == 6000
    assert counts[-1] > 300, "without a commit, the worker stops after 100 calls"
    eventually(lambda: len(workers.calls) == 6000, 60)
    assert len(read_keys) < 4 * 6000
