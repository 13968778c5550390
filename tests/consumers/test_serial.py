"""A serial consumer keeps the order of the whole log, and a command changes a consumer's kind."""

import time

import pytest

from redpaxos import RejectedError
from redpaxos.consumers import ParkedStream
from tests.consumers.workers import failing
from tests.helpers.load import working


def order_of(calls):
    return [(call.stream, call.version) for call in sorted(calls, key=lambda call: call.began)]


def log_of(client, prefix=""):
    return [(entry.stream, entry.version) for entry in client.log(prefix=prefix)]


def test_workers_that_come_and_go_keep_the_order_of_the_log_through_failures(workers, client):
    def handle(entry):
        time.sleep(0.3 if entry.revision % 50 == 0 else 0.001)
        if entry.revision % 20 == 0 and entry.attempt == 1:
            raise ConnectionError

    present = [workers.start(handle, serial=True) for _ in range(2)]
    for _ in range(4):
        workers.append(30, 2)
        workers.until(lambda _: len(workers.calls) > workers.last_versions.total() - 30)
        present.append(workers.start(handle, serial=True))
        workers.stop(present.pop(0))
    workers.check()
    assert order_of(workers.calls) == log_of(client)


@pytest.mark.parametrize("near_count", [2, 500])
def test_a_parked_entry_stops_all_streams_of_the_prefix_until_it_is_skipped(workers, client, monkeypatch, near_count):
    monkeypatch.setattr("redpaxos.consumers.gaps._NEAR_COUNT", near_count)
    for _ in range(3):
        workers.append(3)
        client.stream("other").append(0)
    options = {"serial": True, "prefix": "order/", "attempts": 1}
    workers.drain(failing(2), **options)
    status = workers.status()
    assert (status.serial, status.prefix, status.backlog, len(workers.calls)) == (True, "order/", 7, 1)
    assert status.parked == [ParkedStream("*", 2, "ValueError: declined")]
    workers.billing.skip(2)
    workers.drain(**options)
    assert order_of(workers.calls) == [each for each in log_of(client, "order/") if each != ("order/1", 1)]


@pytest.mark.parametrize("other", [{"unordered": True}, {"concurrency": 1}], ids=str)
def test_serial_takes_no_option_that_lets_entries_pass(workers, client, other):
    with pytest.raises(RejectedError, match=f"serial cannot be combined with {next(iter(other))}"):
        workers.billing.run(print, serial=True, **other)
    assert client.consumers() == []


@pytest.mark.parametrize(("serial", "advice"), [(True, "is serial: pass"), (False, "is ordered: leave out")])
def test_a_worker_with_the_wrong_flag_is_refused_also_after_a_seek(workers, serial, advice):
    workers.drain(serial=serial)
    workers.billing.seek("start")
    with pytest.raises(RejectedError, match=rf"{advice} serial=True \(--serial\), or .* convert billing"):
        workers.drain(serial=not serial)


def test_conversions_skip_and_repeat_nothing(workers):
    options = {}
    for kind in ("serial", "ordered", "unordered", "serial", "serial"):
        workers.append(5, 2)
        workers.drain(**options)
        workers.append(5, 2)
        workers.billing.convert(kind)
        options = {} if kind == "ordered" else {kind: True}
    workers.drain(**options)
    workers.check()


def test_a_conversion_needs_a_known_kind_and_no_workers(workers):
    workers.drain()
    workers.start()
    workers.until(lambda status: status.workers)
    with pytest.raises(RejectedError, match="kind must be"):
        workers.billing.convert("sorted")
    with pytest.raises(RejectedError, match="has workers"):
        workers.billing.convert("serial")


def test_a_conversion_is_refused_while_other_streams_are_ahead_of_a_resumed_one(workers):
    workers.append(3, 2)
    workers.drain(failing(1), attempts=1)
    with pytest.raises(RejectedError, match=r"parked or waits at revision 1: .* retry billing --revision 1"):
        workers.billing.convert("serial")
    workers.billing.retry()
    assert workers.status().parked == []
    with pytest.raises(RejectedError, match="different positions: first run a single worker"):
        workers.billing.convert("serial")
    workers.drain()
    workers.billing.convert("serial")
    workers.drain(serial=True)
    workers.check()


def test_the_advised_run_lets_a_conversion_pass_while_entries_arrive(workers):
    def append():
        while True:
            workers.append(3, 2)
            yield True

    with working(append):
        for _ in range(3):
            workers.drain(lambda entry: time.sleep(0.001), concurrency=4)
            workers.drain()
            workers.billing.convert("serial")
            workers.drain(serial=True)
            workers.billing.convert("ordered")
    workers.drain()
    workers.check()
