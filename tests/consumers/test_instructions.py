"""Retry and GiveUp do what they say, however they reach the worker."""

import asyncio
import copy
import pickle
from concurrent.futures import Future
from datetime import UTC, datetime, timedelta

import pykka
import pytest
from msgspec.structs import replace

import redpaxos.asyncio
from redpaxos import GiveUp, RejectedError, Retry
from redpaxos.consumers import ParkedStream
from redpaxos.consumers.edits import edit_streams
from redpaxos.consumers.keys import ConsumerKeys
from redpaxos.consumers.survey import outlines_with_all_pauses
from redpaxos.machines.kv.consumers import Failure, Straggler
from tests.consumers.bench import EPOCH, Bench

DAY_SECONDS = 86400


class Throttled(Retry):
    def __init__(self):
        super().__init__("maps", after=7, counts=False)


class Declined(GiveUp):
    def __init__(self, card, bank):
        super().__init__(f"{card} at {bank}")


def in_future(result):
    future = Future()
    future.set_result(result)
    return future


def failure_after(error, **options):
    bench = Bench("aa", **options)
    bench.schedule.fail(bench.start(), error, 0)
    return bench.schedule.backlogs["a"].failure


@pytest.mark.parametrize("way", ["function", "future", "actor", "coroutine"])
def test_a_returned_instruction_counts_like_a_raised_one(workers, client, request, way):
    def handle(entry):
        attempts.append(entry.attempt)
        return Retry(after=0) if entry.attempt == 1 else GiveUp

    async def handle_in_task(entry):
        return handle(entry)

    attempts = []
    workers.append(1)
    actor = type("Cook", (pykka.ThreadingActor,), {"on_receive": staticmethod(handle)}).start()
    request.addfinalizer(actor.stop)
    if way == "coroutine":
        asyncio.run(redpaxos.asyncio.Consumer(workers.billing).run(handle_in_task, follow=False))
    else:
        handler = {"function": handle, "future": lambda entry: in_future(handle(entry)), "actor": actor.ask}[way]
        workers.billing.run(handler, follow=False)
    assert (attempts, workers.status().parked) == ([1, 2], [ParkedStream("order/0", 1, "GiveUp")])


@pytest.mark.parametrize(
    ("causes", "count", "seconds"),
    [
        ([Retry(after=5), ExceptionGroup("", [Retry(after=3600)])], 1, 3600),
        ([Throttled(), Throttled()], 0, 7),
        ([Throttled(), Retry(after=1)], 1, 7),
        ([KeyError(), Throttled()], 1, 7),
    ],
)
def test_a_group_waits_for_its_longest_pause_and_counts_if_any_cause_does(causes, count, seconds):
    failure = failure_after(ExceptionGroup("", causes))
    assert (failure.count, failure.due - EPOCH, failure.error) == (count, seconds, "")


@pytest.mark.parametrize("other", [GiveUp("gone"), KeyError(), Retry(after=1)], ids=repr)
def test_a_group_gives_up_if_any_cause_does(other):
    failure = failure_after(ExceptionGroup("", [other, GiveUp("gone")]))
    assert (failure.is_final, failure.error) == (True, "GiveUp: gone (and 1 more in its group)")


@pytest.mark.parametrize("error", [Throttled(), Declined("1234", "the bank")], ids=repr)
def test_a_subclass_with_its_own_constructor_survives_pickling(error):
    error.add_note("a note")
    for other in (pickle.loads(pickle.dumps(error)), copy.copy(error)):  # noqa: S301
        assert (type(other), other.args, vars(other)) == (type(error), error.args, vars(error))


@pytest.mark.parametrize("after", [31 * DAY_SECONDS, 10**400, timedelta.max], ids=["days", "huge", "timedelta"])
def test_a_pause_is_cut_to_30_days(after):
    replaced = Retry(after=1)
    replaced.after = after
    assert [failure_after(each).due - EPOCH for each in (Retry(after=after), replaced)] == [30 * DAY_SECONDS] * 2


def test_counts_must_be_a_bool():
    with pytest.raises(RejectedError, match="counts must be True or False"):
        Retry(after=1, counts="no")


@pytest.mark.parametrize("options", [{}, {"batch": 2}, {"dead_letter": print}], ids=str)
def test_a_retry_that_does_not_count_keeps_the_attempt_and_pauses_for_half_a_second(options):
    bench = Bench("aa", attempts=1, **options)
    for _ in range(20):
        call = bench.start()
        assert (call.attempt, bench.schedule.fail(call, Retry(after=0, counts=False), bench.now)) == (1, None)
        assert bench.schedule.wake_time(bench.now) == bench.now + 0.5
        bench.now += 0.5
    assert bench.drain() == [1, 2]


def test_retries_that_do_not_count_end_with_the_erasure_of_their_entry(workers, client):
    def handle(entry):
        values.append(entry.value)
        if entry.version == 1:
            client.erase([1])
            raise Retry(after=0, counts=False)

    values = []
    client.stream("ann").append("secret", "next")
    workers.drain(handle)
    assert values == ["secret", "next"]


def test_the_log_has_the_cause_of_an_instruction_and_no_traceback_without_one(workers, caplog):
    def look_up_currency():
        return {}["currency"]

    def handle(entry):
        if entry.revision == 2:
            raise GiveUp("no cause")
        try:
            look_up_currency()
        except KeyError as error:
            raise Retry(after=0) if entry.attempt == 1 else GiveUp("not retried") from error

    caplog.set_level("INFO")
    workers.append(2)
    workers.drain(handle)
    assert "asks for a pause of 0 s, after KeyError: 'currency'" in caplog.text
    assert [bool(each.exc_info) for each in caplog.records if "failed for" in each.getMessage()].count(True) == 1
    assert "in look_up_currency" in caplog.text


def test_a_batch_that_asks_for_a_pause_is_no_warning(workers, caplog):
    workers.append(3)
    errors = [Retry(after=0)]
    workers.billing.run(lambda entries: errors and errors.pop(), batch=3, follow=False)
    assert (caplog.text, workers.status().lag) == ("", 0)


@pytest.mark.parametrize(("error", "message"), [(GiveUp("gone"), "gone"), (Declined(1, 2), "Declined: 1 at 2")])
def test_after_give_up_only_the_dead_letter_is_retried_also_by_the_next_worker(workers, error, message):
    def handle(entry):
        handled.append(entry.version)
        if entry.version == 1:
            raise error

    def bury(entry, cause):
        causes.append(cause)
        if len(causes) < 3:
            raise ConnectionError

    handled, causes, errors = [], [], []
    workers.append(1, 2)
    for _ in range(3):
        workers.drain(handle, dead_letter=bury)
        errors += [each.error for each in workers.status().parked]
    assert (handled, causes[0], [str(each) for each in causes[1:]]) == ([1, 2], error, [message] * 2)
    assert errors == [f"{type(error).__name__}: {error}"] * 2


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("concurrency", [None, 4])
def test_a_stopping_worker_makes_the_dead_letter_of_an_entry_that_gives_up(workers, is_async, concurrency):
    def handle(entry):
        next(iter(workers.runs)).stop()
        raise GiveUp

    letters = []
    workers.append(1)
    options = {"is_async": is_async, "concurrency": concurrency, "dead_letter": lambda *letter: letters.append(letter)}
    workers.runs[workers.start(handle, **options)].result(60)
    assert (len(letters), workers.status().next_revision) == (1, 2)


@pytest.mark.parametrize(
    ("stored", "seconds"),
    [
        (Failure(1, due=EPOCH + 7202, time=EPOCH + 7200), 2),
        (Failure(1, due=EPOCH + 7202), 30),
        (Failure(1, due=1e18, is_long=True), 30 * DAY_SECONDS),
        (Failure(1, due=EPOCH + 40, is_long=True, time=EPOCH - 20), 40),
    ],
    ids=["a clock that was ahead", "the same in 0.15.0", "an endless pause of 0.15.0", "a right clock"],
)
def test_a_stored_pause_lasts_no_longer_than_it_was_meant_to(stored, seconds):
    bench = Bench("a")
    bench.schedule.fresh.entries.clear()
    bench.schedule.restore("a", Straggler(1, 1, 1, stored), 0, has_key=True)
    assert (bench.schedule.wake_time(0), bench.schedule.backlogs["a"].failure.due) == (seconds, EPOCH + seconds)


@pytest.mark.parametrize("jump_seconds", [-7200, 7200])
def test_a_corrected_clock_moves_the_stored_end_of_a_running_pause(jump_seconds):
    bench = Bench("a")
    bench.drain({1: Retry(after=60)})
    bench.schedule.set_epoch(EPOCH + jump_seconds, 10)
    assert bench.schedule.take_changes()["a"].failure.due == EPOCH + jump_seconds + 60
    assert bench.schedule.wake_time(10) == 60


def test_pauses_of_over_a_day_are_found_and_an_endless_stored_one_is_listed(workers, client):
    def store_endless(_, stragglers):
        return {name: replace(each, failure=Failure(1, due=1e18, is_long=True)) for name, each in stragglers.items()}

    workers.append(3)
    workers.billing.run(lambda entry: Retry(after=entry.revision * DAY_SECONDS), follow=False)
    edit_streams(ConsumerKeys(client.kv, "billing"), store_endless, 60, names=["order/2"])
    (outline,) = outlines_with_all_pauses(client.kv, client._log_reader, 60)  # noqa: SLF001
    assert (outline.long_pauses[0].revision, outline.long_pause_count) == (2, 2)
    status = workers.status()
    days = (status.waiting[2].until - datetime.now(UTC)) / timedelta(days=1)
    assert (status.parked, round(days)) == ([], 30)
