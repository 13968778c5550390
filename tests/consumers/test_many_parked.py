"""Thousands of bad entries stop no worker, and a limit that does is reported."""

import time
from uuid import UUID

import pytest

from redpaxos.admin.overview import Observer
from redpaxos.consumers import backlogs, failures, parking, shares, streaks
from redpaxos.consumers.keys import ConsumerKeys
from redpaxos.paxos.machines.kv.messages import encode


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
def test_2000_streams_are_parked_in_few_writes_and_skipped_at_once(workers, client, monkeypatch, concurrency):
    def count_bytes(keys, stored, *rest):
        sizes.append(len(encode(stored.record)))
        return write(keys, stored, *rest)

    sizes, write = [], ConsumerKeys.write_record
    monkeypatch.setattr(ConsumerKeys, "write_record", count_bytes)
    monkeypatch.setattr(failures.log, "disabled", True)
    append(client, ["bad", "good"] * 2000)
    workers.drain(cook, attempts=1, concurrency=concurrency)
    errors = [each.error for each in workers.status().parked]
    assert (len(errors), len(workers.calls), len(errors[0])) == (2000, 2000, 200)
    assert errors[-1] == "ValueError: " + "é" * 12 + "..."
    assert sum(sizes) < 100e6
    client.erase([3999])
    assert workers.status().parked[-1].error == "ValueError: <erased>"
    assert [workers.billing.skip_all(), workers.billing.skip_all()] == [2000, 0]
    workers.drain()
    assert (len(workers.calls), workers.status().next_revision) == (2000, 4001)


@pytest.mark.parametrize("concurrency", [None, 1])
@pytest.mark.parametrize("limit", ["in a row", "no room"])
def test_a_blocked_worker_is_reported_until_one_command_frees_it(workers, monkeypatch, caplog, limit, concurrency):
    def is_reported():
        return any("skip billing --all" in text for text in Observer("test").overview(workers.client)["warnings"])

    monkeypatch.setattr(backlogs, "_PAUSED_COUNT", 2)
    if limit == "in a row":
        monkeypatch.setattr(shares, "STRAGGLER_COUNT", 3)
    else:
        monkeypatch.setattr(parking, "CROWDED_COUNT", 3)
        monkeypatch.setattr(parking, "_PARKED_BYTES", 1)
    append(workers.client, ["bad"] * 5)
    workers.start(cook, attempts=1, concurrency=concurrency)
    workers.until(lambda _: "has stopped" in caplog.text)
    assert workers.status().blocked
    workers.until(lambda _: is_reported())
    append(workers.client, ["good"])
    (line,) = (text for text in caplog.messages if "has stopped" in text)
    assert limit in line
    assert "skip billing --all" in line
    assert (workers.calls, workers.billing.skip_all()) == ([], 3)
    workers.until(lambda status: workers.calls and not status.blocked and not is_reported())


@pytest.mark.slow
def test_without_retry_parked_an_outage_parks_100_streams_and_the_others_recover(workers, client):
    outage = [ConnectionError]
    append(client, ["good"] * 250)
    workers.start(lambda entry: 1 / (not outage), attempts=1, concurrency=1)
    workers.until(lambda status: status.blocked)
    outage.clear()
    workers.until(lambda status: not status.lag and not status.blocked)
    assert (len(workers.status().parked), len(workers.calls)) == (100, 150)


def test_an_outage_slows_the_calls_and_the_log_until_a_success(workers, client, monkeypatch, caplog):
    monkeypatch.setattr(streaks, "_OUTAGE_COUNT", 3)
    monkeypatch.setattr(streaks, "_LOG_SECONDS", 3600)
    monkeypatch.setattr(shares, "STRAGGLER_COUNT", 3)
    times = []
    append(client, ["bad"] * 25 + ["good", "bad"])
    workers.drain(lambda entry: times.append(time.monotonic()) or cook(entry), attempts=1, retry_parked=3600)
    assert len(workers.status().parked) == 26
    assert times[25] - times[3] >= 20 / 50
    assert [caplog.text.count(text) for text in ("Traceback", "has parked", "failed in a row")] == [5, 5, 1]


def test_a_retry_of_many_bad_entries_parks_them_again_and_blocks_nothing(workers, client, monkeypatch, caplog):
    monkeypatch.setattr(shares, "STRAGGLER_COUNT", 2)
    monkeypatch.setattr(parking, "CROWDED_COUNT", 2)
    append(client, ["bad", "good"] * 9)
    workers.drain(cook, attempts=1)
    assert workers.billing.retry() == 9
    append(client, ["good"])
    workers.drain(cook, attempts=2)
    assert (len(workers.status().parked), len(workers.calls)) == (9, 10)
    assert caplog.text.count("attempt 2") <= 2
    assert ConsumerKeys(client.kv, "billing").read(60)[0].record.retried == []


def test_a_worker_says_that_failing_streams_delay_new_entries(workers, client, monkeypatch, caplog):
    monkeypatch.setattr(backlogs, "_PAUSED_COUNT", 2)
    append(client, ["bad"] * 6)
    workers.drain(cook, attempts=3, concurrency=1)
    assert caplog.text.count("new entries wait while 2 failing streams") == 1


def test_an_idle_worker_parks_the_end_of_a_burst(workers, client, monkeypatch):
    monkeypatch.setattr(parking, "CROWDED_COUNT", 1)
    monkeypatch.setattr(parking, "_STREAMS_PER_SECOND", 1e-6)
    append(client, ["bad"] * 3)
    workers.start(cook, attempts=1)
    workers.until(lambda status: len(status.parked) == 3)


def test_a_stopping_worker_parks_the_streams_that_wait_for_a_write(workers, client, monkeypatch):
    monkeypatch.setattr(parking, "CROWDED_COUNT", 1)
    monkeypatch.setattr(parking, "_STREAMS_PER_SECOND", 1e-6)
    monkeypatch.setattr(parking, "_BURST_SECONDS", 3600)
    append(client, ["bad"] * 3 + ["good"])
    worker = workers.start(cook, attempts=1)
    workers.until(lambda _: workers.calls)
    assert len(workers.status().parked) == 1
    workers.stop(worker)
    assert len(workers.status().parked) == 3


@pytest.mark.slow
@pytest.mark.parametrize("settings", [{"value_bytes": 60_000}])
def test_a_low_value_bytes_blocks_a_worker_and_does_not_end_it(workers, client):
    append(client, ["bad", "good"] * 400)
    worker = workers.start(cook, attempts=1)
    workers.until(lambda status: status.blocked)
    workers.stop(worker)
    assert (len(workers.status().parked), workers.status().blocked) == (100, False)


@pytest.fixture
def little_room(monkeypatch):
    """Leave room for about four whole errors of cook(), of which the first two are never shortened."""
    monkeypatch.setattr(parking, "CROWDED_COUNT", 2)
    monkeypatch.setattr(parking, "_PARKED_BYTES", 2000)


def lengths(workers):
    return [len(each.error) for each in workers.status().parked]


def test_errors_are_whole_while_the_record_has_room(workers, client, monkeypatch):
    monkeypatch.setattr(failures.log, "disabled", True)
    append(client, ["bad", "good"] * 130)
    workers.drain(cook, attempts=1)
    assert lengths(workers) == [200] * 130


@pytest.mark.usefixtures("little_room")
def test_only_the_newest_errors_are_shortened_and_a_failed_retry_restores_them(workers, client):
    append(client, ["bad", "good"] * 6)
    workers.drain(cook, attempts=1)
    assert lengths(workers) == [200] * 4 + [27] * 2
    workers.drain(cook, attempts=1, retry_parked=3600)
    assert lengths(workers) == [200] * 4 + [27] * 2
    workers.billing.skip(1)
    workers.drain(cook, attempts=1, retry_parked=3600)
    assert lengths(workers) == [200] * 4 + [27]


@pytest.mark.usefixtures("little_room")
def test_a_retry_does_not_restore_an_error_that_quotes_an_erased_value(workers, client):
    def erase_and_fail(entry):
        if entry.revision == 9:
            monkeypatch.setattr("redpaxos.consumers.redaction.is_erased", lambda *_, **__: True)
        cook(entry)

    append(client, ["bad", "good"] * 5)
    workers.drain(cook, attempts=1)
    workers.billing.skip(1)
    with pytest.MonkeyPatch.context() as monkeypatch:  # As if the erasure's own redaction had yet to come.
        workers.drain(erase_and_fail, attempts=1, retry_parked=3600)
    assert workers.status().parked[-1].error == "ValueError: <erased>"


@pytest.mark.usefixtures("little_room")
def test_a_long_type_outlasts_the_messages(workers, client):
    def refuse(entry):
        if entry.value == "bad":
            raise kind("é" * 300)

    kind = type("PaymentProviderTemporarilyUnavailableException", (Exception,), {})
    append(client, ["bad", "good"] * 8)
    workers.drain(refuse, attempts=1)
    errors = [each.error for each in workers.status().parked]
    assert ({each.partition(":")[0] for each in errors}, errors[-1]) == ({kind.__name__}, f"{kind.__name__}: ...")


@pytest.mark.parametrize("change", [failures.shorten, failures.shorten_message])
@pytest.mark.parametrize("error", [failures.KillerError(12), failures.abandoned_after(1.5)])
def test_a_shortened_error_is_still_unsafe_to_repeat(change, error):
    assert not failures.is_safe_to_repeat(change(failures.describe(error)))
