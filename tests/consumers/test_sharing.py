"""Workers join, leave and are lost, and the checker judges their calls."""

import time
from threading import Event

import pytest

from redpaxos import NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.consumers.keys import ConsumerKeys
from redpaxos.machines.kv.consumers import shard_of
from tests.consumers.workers import failing
from tests.helpers.cluster import eventually


def test_a_stop_inside_a_page_loses_and_repeats_nothing(workers, client):
    workers.append(5, 4)
    started = Event()
    first = workers.start(lambda entry: started.wait(60) and entry.revision == 7 and first.stop())
    started.set()
    workers.runs[first].result(60)
    assert workers.status().workers == []
    first.run(pytest.fail)
    workers.drain(from_revision=1)
    workers.check()


@pytest.mark.parametrize("stream", ["a", "123456789"], ids=["kept", "moved"])
def test_a_joining_worker_waits_for_the_running_call(workers, client, stream):
    workers.last_versions[stream] = len(client.stream(stream).append(1, 2, 3))
    calling, overlapped = Event(), Event()
    workers.start(lambda entry: calling.is_set() or calling.set() or overlapped.wait(1.5))
    assert calling.wait(60)
    workers.start(lambda entry: overlapped.set())
    workers.until(lambda _: any(call.worker == 0 for call in workers.calls))
    workers.check()


def test_shards_that_move_away_and_back_repeat_nothing(workers):
    workers.start(lambda entry: time.sleep(0.001))
    for number in (1, 2, 3):
        workers.append(100, 2)
        visitor = workers.start()
        workers.until(lambda _, own=number: workers.append(16) or any(call.worker == own for call in workers.calls))
        workers.stop(visitor)
    workers.check()


@pytest.mark.slow
def test_32_slow_workers_all_get_an_equal_share_and_write_little(workers, client):
    keys = ConsumerKeys(client.kv, "billing")
    for _ in range(32):
        workers.start(lambda entry: time.sleep(0.02))

    def is_balanced(_):
        stored, _ = keys.read(60)
        return sorted(shard.owner for shard in stored.record.shards) == sorted([*stored.workers] * 2)

    workers.until(is_balanced)
    revision = client.kv.ls(limit=0).revision
    workers.append(1000)
    workers.check()
    assert min(sum(call.worker == number for call in workers.calls) for number in range(32)) > 15
    assert client.kv.ls(limit=0).revision - revision < 1000, "fewer writes than entries"
    workers.until(is_balanced)


def test_idle_workers_write_nothing(workers, client):
    def is_quiet():
        revision = client.kv.ls(limit=0).revision
        time.sleep(1)  # Each worker looks at its load and commits about ten times.
        return client.kv.ls(limit=0).revision == revision

    workers.append(20)
    for _ in range(4):
        workers.start()
    workers.until(lambda status: len(status.workers) == 4 and not status.lag)
    eventually(lambda: is_quiet() and is_quiet(), 30)


@pytest.mark.parametrize("unordered", [False, True])
def test_four_idle_workers_each_take_one_of_four_long_jobs(workers, released, unordered):
    running = []
    workers.drain(unordered=unordered)
    for _ in range(4):
        workers.start(lambda entry: running.append(entry) or released.wait(60), unordered=unordered)
    workers.append(4)
    eventually(lambda: len(running) == 4, 60)
    released.set()
    workers.check()


def test_a_quiet_stream_passes_a_long_backlog_in_its_own_shard(workers, client):
    quiet = next(name for number in range(1000) if shard_of(name := f"quiet/{number}") == shard_of("busy"))
    client.stream("busy").append(*[0] * 900)
    client.stream(quiet).append(0)
    for _ in range(2):
        workers.start(lambda entry: time.sleep(0.05))
    eventually(lambda: any(call.stream == quiet for call in workers.calls), 30)
    assert len(workers.calls) < 500


def test_a_call_that_outlasts_the_ttl_keeps_its_shards_and_is_logged(workers, monkeypatch, caplog):
    monkeypatch.setattr("redpaxos.consumers.clock.SLOW_CALL_SECONDS", 0.2)
    workers.append(1)
    workers.drain(lambda entry: time.sleep(3.5), ttl=3)
    workers.check()
    assert caplog.text.count("the call for stream 'order/0' at revision 1 has run") == 1


@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_worker_that_was_cut_off_parks_and_recreates_nothing(workers, nodes, client, is_deleted):
    workers.append(10, 2)
    remote, cut, resumed = nodes.connect(), Event(), Event()

    def fail_late(entry):
        if not cut.is_set():
            nodes.cut_off(remote)
            cut.set()
            resumed.wait(60)
            raise ValueError

    late = workers.start(fail_late, client=remote, ttl=1, attempts=1)
    assert cut.wait(60)
    workers.drain()
    client.trim(21)
    if is_deleted:
        workers.billing.delete()
    nodes.reconnect(remote)
    resumed.set()
    if is_deleted:
        assert isinstance(workers.runs[late].exception(60), RejectedError)
        assert client.consumers() == []
    else:
        workers.append(10)
        workers.check(loss_count=1)
        assert {call.version for call in workers.calls if call.worker == 0} == {3}


def test_a_worker_outlasts_an_outage_and_can_stop_during_one(workers, nodes, caplog):
    workers.append(5)
    worker = workers.start(client=nodes.connect(timeout=1.5))
    workers.check()
    nodes.stop("n1")
    nodes.start("n1")
    workers.append(5)
    workers.check()
    nodes.stop("n1")
    workers.stop(worker)
    assert "could not commit" in caplog.text


def test_closing_the_client_ends_the_run_with_an_error(workers, nodes):
    with nodes.connect() as own:
        worker = workers.start(client=own)
        workers.until(lambda status: status.workers)
    assert isinstance(workers.runs[worker].exception(60), NotDoneError)


@pytest.mark.parametrize("is_executed", [False, True])
def test_commits_with_an_unknown_outcome_lose_and_repeat_nothing(workers, monkeypatch, is_executed):
    execute, writes = ConsumerKeys._execute, []  # noqa: SLF001

    def unreliable(keys, conditions, operations, claim, timeout):
        writes.append(claim)
        if claim is None or len(writes) % 5:
            return execute(keys, conditions, operations, claim, timeout)
        if is_executed:
            execute(keys, conditions, operations, claim, timeout)
        raise OutcomeUnknownError("lost", "")

    monkeypatch.setattr(ConsumerKeys, "_execute", unreliable)
    monkeypatch.setattr("redpaxos.consumers.worker._RETRY_SECONDS", 0.01)
    workers.append(50, 3)
    fixed = Event()
    for _ in range(2):
        workers.start(lambda entry: fixed.is_set() or failing(5)(entry), attempts=1)
    workers.until(lambda status: status.parked and not status.lag)
    fixed.set()
    workers.billing.retry()
    workers.check()
    assert len(writes) > 4
