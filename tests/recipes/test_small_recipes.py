"""The counter, the ids, the barrier and the party, and the names of all recipes."""

import time
from concurrent.futures import as_completed
from itertools import islice

import pytest

from redpaxos import NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.kv import KeyValueStore, Swap
from tests.helpers.cluster import eventually


def test_a_counter_adds_up_what_many_callers_add(cluster, threads):
    seats = cluster.counter("c")
    assert seats.value() == 0
    assert sorted(threads.map(seats.add, [2] * 30)) == list(range(2, 62, 2))
    assert (seats.add(-61), seats.add(), seats.add(2**70), seats.value()) == (-1, 0, 2**70, 2**70)
    assert cluster.counter("c/other").value() == 0


@pytest.mark.parametrize("amount", [1.5, "1", None, True])
def test_a_counter_adds_only_whole_numbers(cluster, amount):
    with pytest.raises(RejectedError, match="amount must be a whole number"):
        cluster.counter("c").add(amount)


def test_a_counter_leaves_a_value_of_another_program_alone(cluster):
    cluster.kv.put("counter/c/#", "many")
    with pytest.raises(RejectedError, match="expected a whole number"):
        cluster.counter("c").add()
    assert cluster.kv.get("counter/c/#").value == b"many"


def test_an_addition_gives_its_later_requests_only_the_remaining_time(cluster, monkeypatch):
    ends, started = [], time.monotonic()

    def lose(*arguments, timeout, **options):
        ends.append(time.monotonic() - started + timeout)
        return Swap(False, 0, None)

    monkeypatch.setattr("redpaxos.recipes.counters.ROUND_TRIP_SECONDS", 0.2)
    monkeypatch.setattr(KeyValueStore, "get", lambda *_, **__: None)
    monkeypatch.setattr(KeyValueStore, "cas", lose)
    with pytest.raises(NotDoneError, match="other callers changed it first"):
        cluster.counter("c").add(2**70, timeout=0.5)
    assert len(ends) > 1
    assert ends[-1] < 0.95


def test_each_id_is_given_once(cluster, connect, threads):
    sources = [client.ids("i") for client in (cluster, connect())] * 20
    assert sorted(threads.map(lambda ids: ids.next(), sources)) == list(range(1, 41))
    assert cluster.ids("other").next() == 1


def arrive(cluster, threads, barrier):
    """Let a thread wait at the barrier, and return its future once it has a place."""
    before = len(cluster.kv.ls("barrier/b/#place/").items)
    future = threads.submit(barrier.wait)
    eventually(lambda: len(cluster.kv.ls("barrier/b/#place/").items) > before)
    return future


def test_a_barrier_lets_whole_groups_pass_again_and_again(cluster, threads):
    barrier = cluster.barrier("b", 3)
    waiting = [threads.submit(barrier.wait) for _ in range(8)]
    assert [future.result() for future in islice(as_completed(waiting, 20), 6)] == [None] * 6
    eventually(lambda: len(cluster.kv.ls("barrier/b/#place/").items) == 2)
    assert sum(future.done() for future in waiting) == 6
    barrier.wait(20)
    assert [future.result(8) for future in waiting] == [None] * 8


def test_barriers_leave_no_key(cluster, threads):
    list(threads.map(lambda number: cluster.barrier(f"b{number // 3}", 3).wait(20), range(12)))
    with pytest.raises(NotDoneError):
        cluster.barrier("alone", 2).wait(0)
    assert not cluster.kv.ls("barrier/").items


def test_a_caller_that_gave_up_or_is_gone_does_not_count(cluster, connect, threads):
    other = connect()
    gone = arrive(cluster, threads, other.barrier("b", 2))
    other.close()
    with pytest.raises(OutcomeUnknownError, match="may have counted this caller"):
        gone.result(20)
    eventually(lambda: not cluster.kv.ls("barrier/b/#place/").items)
    for timeout in (0, 0.02, 0):
        with pytest.raises(NotDoneError, match="fewer than 2 callers"):
            cluster.barrier("b", 2).wait(timeout=timeout)


def test_callers_that_disagree_wait_for_the_largest_group(cluster, threads):
    first = arrive(cluster, threads, cluster.barrier("b", 3))
    with pytest.raises(NotDoneError):
        cluster.barrier("b", 2).wait(0.02)
    second = arrive(cluster, threads, cluster.barrier("b", 2))
    cluster.barrier("b", 2).wait(20)
    assert (first.result(20), second.result(20)) == (None, None)


def test_a_caller_that_lost_its_place_does_not_pass(cluster, threads):
    late = arrive(cluster, threads, cluster.barrier("b", 2))
    cluster.kv.delete_prefix("barrier/b/#place/")
    cluster.barrier("b", 1).wait()
    with pytest.raises(OutcomeUnknownError, match="lost its place"):
        late.result(20)


def test_a_party_has_those_that_joined_and_did_not_leave(cluster):
    ann, bob = (cluster.party("p", holder=name) for name in ("ann", "bob"))
    with bob:
        ann.join()
        ann.join()
        assert cluster.party("p").members() == ["bob", "ann"]
        assert cluster.kv.txn([guard := bob.guard], []).succeeded
    assert not cluster.kv.txn([guard], []).succeeded
    assert bob.members() == ["ann"]
    ann.leave()
    ann.leave()
    assert bob.members() == []


def test_an_observer_sees_members_come_and_go_with_their_clients(cluster, connect):
    other, seen = connect(), cluster.party("p").observe()
    assert next(seen) == []
    other.party("p", holder="ann").join()
    assert next(seen) == ["ann"]
    other.close()
    assert next(seen) == []


def test_a_member_that_was_removed_learns_it_and_joins_again(cluster):
    with cluster.party("p", holder="ann", ttl=1) as ann:
        cluster.kv.delete_prefix("party/p/")
        assert ann.lost.wait(20)
        ann.join()
        assert ann.members() == ["ann"]


def test_an_invalid_name_is_refused_by_every_recipe(cluster):
    recipes = {
        "semaphore": [1],
        "read_write_lock": [],
        "queue": [],
        "counter": [],
        "ids": [],
        "barrier": [1],
        "party": [],
    }
    for recipe, more in recipes.items():
        for name in ("", "a/#b", "x" * 1001, 7, None):
            with pytest.raises(RejectedError, match="the name of a"):
                getattr(cluster, recipe)(name, *more)
