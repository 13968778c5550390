"""What the counter and the queue cost with many callers, counted in commands and not in seconds."""

from collections import Counter

import pytest

from redpaxos.errors import OutcomeUnknownError
from redpaxos.locks.requests import ClaimRequests
from redpaxos.machines.kv.claims import FreeWatch, SparingWatches
from redpaxos.machines.kv.store import KeyValue
from redpaxos.recipes import EmptyError
from tests.helpers.cluster import eventually


@pytest.fixture
def commands(cluster, monkeypatch):
    """Return how many commands of each kind the store has executed, except plain puts."""
    counts, carry_out = Counter(), vars(KeyValue)["_execute_command"]

    def count(store, command):
        counts[type(command).__name__] += 1
        return carry_out(store, command)

    monkeypatch.setattr(KeyValue, "_execute_command", count)
    return counts


@pytest.fixture
def waiting(monkeypatch):
    """Return the queries that wait at the node for a free key.

    No time limit ends one, so only the node can wake a worker.
    """
    watches, look, dismiss = set(), FreeWatch.__call__, SparingWatches.dismiss

    def add(watch):
        if not (answer := look(watch)):
            watches.add(watch)
        return answer

    def remove(registry, watch):
        dismiss(registry, watch)
        watches.discard(watch)

    monkeypatch.setattr("redpaxos.replica.requests.watches._WAIT_MILLISECONDS", 600_000)
    monkeypatch.setattr("redpaxos.rpc.reads._WATCH_SECONDS", 600.0)
    monkeypatch.setattr(FreeWatch, "__call__", add)
    monkeypatch.setattr(SparingWatches, "dismiss", remove)
    return watches


def test_an_addition_is_one_command_from_a_clients_first_call_on(connect, commands, threads):
    counters = [connect().counter("c") for _ in range(4)]
    assert sorted(threads.map(lambda counter: counter.add(), counters * 12)) == list(range(1, 49))
    assert commands == {"Add": 48}


@pytest.mark.parametrize("value", [" 41\n", "+41", "0" * 700 + "41"])
def test_a_counter_continues_from_a_number_that_the_store_cannot_read(cluster, value):
    cluster.kv.put("counter/c/#", value)
    assert [cluster.counter("c").add() for _ in range(2)] == [42, 43]


def test_an_item_is_three_commands_however_many_workers_ask(connect, commands, threads):
    def work(mails):
        mails.put("a")
        with mails.get(timeout=0) as item:
            return item.id

    assert len(set(threads.map(work, [connect().queue("q") for _ in range(4)] * 12))) == 48
    assert commands == {"Transaction": 2 * 48, "ClaimFree": 48}


def test_an_item_wakes_one_of_the_workers_that_wait(connect, commands, waiting, threads):
    workers = [threads.submit(connect().queue("q").get) for _ in range(6)]
    eventually(lambda: len(waiting) == 6)
    mails, before = connect().queue("q"), set(waiting)
    commands.clear()
    for count in (1, 2, 3):
        mails.put("a")
        eventually(lambda count=count: sum(worker.done() for worker in workers) == count)
    assert (commands, len(waiting & before)) == ({"Transaction": 3, "ClaimFree": 3}, 3)


def test_a_worker_that_has_stopped_waiting_is_not_woken_in_place_of_another(cluster, connect, waiting, threads):
    patient = threads.submit(connect().queue("q").get)
    eventually(lambda: len(waiting) == 1)
    with pytest.raises(EmptyError):
        cluster.queue("q").get(timeout=0.05)
    eventually(lambda: len(waiting) == 1)
    cluster.queue("q").put("a")
    assert patient.result(20).value == b"a"


def test_a_worker_that_polls_an_empty_queue_writes_only_once(cluster, commands):
    mails = cluster.queue("q")
    for timeout in (0, 0, 0.01, 0.01):
        with pytest.raises(EmptyError):
            mails.get(timeout=timeout)
    assert commands == {"ClaimFree": 1}


def test_a_worker_whose_session_has_ended_claims_again(cluster, monkeypatch):
    call, errors = ClaimRequests.execute, [OutcomeUnknownError("the session has ended", "")]

    async def end_session(claim, pending, deadline):
        if errors:
            raise errors.pop()
        return await call(claim, pending, deadline)

    cluster.queue("q").put("a")
    monkeypatch.setattr(ClaimRequests, "execute", end_session)
    assert (cluster.queue("q").get().value, errors) == (b"a", [])
