"""An entry that keeps failing has a final destination."""

import asyncio
import threading
from concurrent.futures import Future, ThreadPoolExecutor

import pykka
import pytest

from redpaxos import RejectedError
from redpaxos.consumers import ParkedStream
from redpaxos.machines.kv.consumers import CLAIMS
from redpaxos.machines.kv.hidden import CONSUMER_PREFIX
from tests.consumers.workers import failing


class Letters(list):
    """A function for `dead_letter`, which is false while it has none."""

    def __call__(self, entry, error):
        self.append((entry.revision, repr(error)))


class Kitchen(pykka.ThreadingActor):
    def __init__(self, letters):
        super().__init__()
        self._letters = letters

    def on_receive(self, entry):
        failing(1)(entry)

    def bury(self, entry, error):
        self._letters(entry, error)


DECLINED = "ValueError('declined')"


@pytest.fixture
def letters():
    return Letters()


@pytest.fixture
def kitchen(letters):
    actor = Kitchen.start(letters)
    yield actor
    actor.stop()


def handled(workers):
    return [call.version for call in workers.calls if call.stream == "order/0"]


def refuse(entry, error):
    raise OSError("the table is down")


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("options", [{}, {"concurrency": 3, "time_limit": 60}, {"batch": 4}], ids=str)
def test_a_stream_continues_after_a_dead_letter_with_one_traceback(workers, letters, caplog, *, options, is_async):
    workers.append(3, 3)
    workers.drain(failing(2), attempts=3, dead_letter=letters, is_async=is_async, **options)
    assert (letters, handled(workers), workers.status().next_revision) == ([(2, DECLINED)], [1, 3], 10)
    assert [caplog.text.count(text) for text in ("attempt 3", "attempt 4", "Traceback", "has taken")] == [1, 0, 1, 1]


def test_an_actor_can_fail_an_entry_and_take_its_dead_letter(workers, kitchen, letters, caplog):
    caplog.set_level("INFO")
    workers.append(1, 2)
    workers.billing.run(kitchen.ask, attempts=3, dead_letter=kitchen.proxy().bury, follow=False)
    assert (letters, workers.status().next_revision, caplog.text.count("Traceback")) == ([(1, DECLINED)], 3, 1)


def test_a_plain_function_gets_its_dead_letters_on_the_callers_thread(workers):
    threads = []
    workers.append(1)
    workers.billing.run(
        failing(1), attempts=1, dead_letter=lambda *_: threads.append(threading.get_ident()), follow=False
    )
    assert threads == [threading.get_ident()]


@pytest.mark.parametrize("kind", ["function", "future", "coroutine", "slow coroutine"])
def test_a_refused_entry_is_parked_until_a_retry_fails(workers, letters, caplog, kind):
    async def refuse_later(entry, error):
        await asyncio.sleep(3600 if kind == "slow coroutine" else 0)
        refuse(entry, error)

    workers.append(1, 2)
    with ThreadPoolExecutor() as pool:
        options = {
            "function": {"dead_letter": refuse},
            "future": {"dead_letter": lambda *letter: pool.submit(refuse, *letter)},
            "coroutine": {"dead_letter": refuse_later, "is_async": True},
            "slow coroutine": {"dead_letter": refuse_later, "is_async": True, "time_limit": 0.05},
        }[kind]
        for _ in ("after the last attempt", "after a retry"):
            workers.drain(failing(1), attempts=1, retry_parked=3600, **options)
            assert workers.status().parked == [ParkedStream("order/0", 1, "ValueError: declined")]
    assert caplog.text.count("dead_letter failed") == 2
    workers.drain(failing(1), retry_parked=3600, dead_letter=letters)
    assert (letters, handled(workers), workers.status().parked) == ([(1, DECLINED)], [2], [])


def test_a_dead_letter_is_abandoned_at_the_time_limit_and_its_late_success_counts(workers):
    stored = Future()
    workers.append(1)
    workers.start(
        failing(1), attempts=1, dead_letter=lambda *_: stored, time_limit=0.05, retry_parked=0.01, is_async=True
    )
    workers.until(lambda status: status.parked)
    error = workers.status().parked[0].error
    stored.set_result(None)
    workers.until(lambda status: status.next_revision == 2)
    assert error.startswith("AbandonedCallError")


def test_an_interrupted_dead_letter_is_repeated(workers, letters):
    def interrupt(entry, error):
        raise SystemExit

    workers.append(1, 2)
    with pytest.raises(SystemExit):
        workers.drain(failing(1), attempts=1, dead_letter=interrupt)
    workers.drain(failing(1), attempts=1, dead_letter=letters)
    assert (letters, handled(workers)) == ([(1, DECLINED)], [2])


@pytest.mark.parametrize("is_parked", [False, True])
def test_an_abandoned_call_is_only_parked(workers, letters, released, is_parked):
    workers.append(1)
    if is_parked:
        workers.drain(failing(1), attempts=1)
    workers.drain(lambda _: released.wait(60), attempts=1, time_limit=0.05, retry_parked=60, dead_letter=letters)
    assert (letters, len(workers.status().parked)) == ([], 1)


def test_an_entry_that_kills_its_workers_is_only_parked(workers, client, letters):
    def die(entry):
        client.kv.delete_prefix(f"{CONSUMER_PREFIX}billing{CLAIMS}")
        raise SystemExit

    workers.append(1)
    for _ in range(3):
        with pytest.raises(SystemExit):
            workers.drain(die, attempts=1, dead_letter=letters)
    workers.drain(die, attempts=1, retry_parked=0.01, dead_letter=letters)
    assert (letters, len(workers.status().parked)) == ([], 1)


def test_fail_fast_makes_no_dead_letter(workers, letters):
    workers.append(1)
    with pytest.raises(ValueError, match="declined"):
        workers.drain(failing(1), attempts=1, fail_fast=True, dead_letter=letters)
    assert (letters, workers.status().next_revision) == ([], 1)


@pytest.mark.parametrize("is_parked", [False, True])
def test_an_entry_that_is_erased_during_its_last_call_is_passed_over(workers, client, letters, is_parked):
    workers.append(1, 2)
    if is_parked:
        workers.drain(failing(1), attempts=1)
    workers.drain(
        lambda entry: (client.erase([1]), failing(1)(entry)), attempts=1, retry_parked=60, dead_letter=letters
    )
    assert (letters, handled(workers), workers.status().parked) == ([], [2], [])


def test_an_unusable_function_is_rejected_before_the_consumer_exists(workers, client, kitchen):
    async def coroutine(entry, error):
        pass

    def generator(entry, error):
        yield

    for function in ("table", coroutine, generator, kitchen.ask, kitchen.tell, kitchen.proxy().bury.defer):
        with pytest.raises(RejectedError, match="dead_letter"):
            workers.billing.run(print, dead_letter=function, follow=False)
    assert client.consumers() == []


def test_an_actor_that_is_busy_with_good_entries_gets_no_call_of_a_dead_letter(workers, client):
    class Kitchen(pykka.ThreadingActor):
        def on_receive(self, entry):
            calls.append(entry.revision)
            client.end_revision()  # Meanwhile the worker reads the failed entries again.
            if entry.value == "bad":
                raise KeyError

    calls, dead = [], []
    client.append_to_streams({f"order/{number}": ["good" if number % 20 else "bad"] for number in range(200)})
    actor = Kitchen.start()
    try:
        options = {"concurrency": 1, "attempts": 1, "follow": False}
        workers.billing.run(actor.ask, dead_letter=lambda entry, _: dead.append(entry), **options)
    finally:
        actor.stop()
    assert (len(calls), len(dead), list(workers.status().parked)) == (200, 10, [])
