"""A shard moves while its calls run, and their outcomes count as if it had stayed."""

import queue

import pytest

from redpaxos import GiveUp, Retry
from redpaxos.consumers import ParkedStream, shares
from redpaxos.consumers.failures import DEATHS
from redpaxos.consumers.keys import ConsumerKeys
from redpaxos.consumers.reservations import Holds
from redpaxos.machines.kv.consumers import SHARD_COUNT, STREAM_KEYS, Marks
from tests.consumers.bench import Bench
from tests.consumers.checker import entries_of
from tests.consumers.workers import failing
from tests.helpers.cluster import DEADLINE_SECONDS as SECONDS
from tests.helpers.cluster import eventually


class Export:
    """A handler whose first call for revision 1 runs until the test ends it."""

    def __init__(self):
        self.attempts = []
        self._outcome = queue.SimpleQueue()

    def __call__(self, work):
        if (entry := entries_of(work)[0]).revision == 1:
            self.attempts.append(entry.attempt)
            if len(self.attempts) == 1 and (error := self._outcome.get(timeout=SECONDS)):
                raise error

    def end(self, error=None):
        self._outcome.put(error)


@pytest.fixture
def export(workers):
    export = Export()
    yield export
    export.end()


def reserve(workers, export, *, stops=False, **options):
    """Let a second worker take every shard during the export, and handle the other streams. Return the first worker."""
    workers.append(1, 2)
    first = workers.start(export, **options)
    eventually(lambda: export.attempts, SECONDS)
    workers.start(export, **options)
    if stops:
        first.stop()
    workers.append(SHARD_COUNT * 4)
    keys = ConsumerKeys(workers.client.kv, "billing")
    workers.until(lambda _: len({shard.owner for shard in keys.read(SECONDS)[0].record.shards} - {0}) == 1)
    workers.until(lambda _: len({call.stream for call in workers.calls} - {"order/0"}) == SHARD_COUNT * 4 - 1)
    return first


@pytest.mark.parametrize("stops", [False, True])
@pytest.mark.parametrize("options", [{}, {"is_async": True, "time_limit": SECONDS}, {"batch": 4}], ids=str)
def test_the_other_streams_move_and_the_long_call_is_not_repeated_or_parked(workers, export, caplog, options, stops):
    first = reserve(workers, export, stops=stops, **options)
    assert [call for call in workers.calls if call.stream == "order/0"] == []
    assert (workers.status().parked, workers.status().next_revision) == ([], 1)
    export.end()
    workers.stop(first)
    workers.check()
    assert (export.attempts, caplog.text) == ([1], "")


@pytest.mark.parametrize("error", [KeyError("item"), Retry(after=0)], ids=repr)
def test_a_failure_counts_as_an_attempt(workers, export, error):
    reserve(workers, export)
    export.end(error)
    workers.check()
    assert export.attempts == [1, 2]


def test_a_failed_batch_is_repeated_one_by_one(workers, export):
    reserve(workers, export, batch=4, attempts=1)
    export.end(KeyError("item"))
    workers.check()
    assert export.attempts == [1, 1]


@pytest.mark.parametrize(("error", "attempts"), [(GiveUp("no such address"), 10), (OSError("no such address"), 1)])
def test_a_last_failure_parks_the_stream_with_its_message(workers, export, caplog, error, attempts):
    reserve(workers, export, attempts=attempts)
    export.end(error)
    expected = [ParkedStream("order/0", 1, f"{type(error).__name__}: no such address")]
    workers.until(lambda status: status.parked == expected and not status.lag and "has parked" in caplog.text)
    assert (export.attempts, caplog.text.count("has parked"), "abandoned" in caplog.text) == ([1], 1, False)


def test_the_message_of_an_erased_entry_is_not_stored(workers, client, export):
    reserve(workers, export)
    client.erase([1])
    export.end(GiveUp("ann@example.com"))
    workers.until(lambda status: status.parked or status.next_revision > 1)
    assert not any(b"ann@" in item.value for item in client.kv.items(STREAM_KEYS))


@pytest.mark.parametrize(("error", "stops"), [(GiveUp("gone"), False), (GiveUp("gone"), True), (OSError(), False)])
def test_a_dead_letter_gets_the_exception_without_a_further_call(workers, export, error, stops):
    letters = []
    reserve(workers, export, stops=stops, attempts=1, dead_letter=lambda *letter: letters.append(letter))
    export.end(error)
    workers.until(lambda status: not status.lag and not status.parked)
    assert (export.attempts, [(entry.revision, cause) for entry, cause in letters]) == ([1], [(1, error)])


def test_a_skip_during_a_reserved_retry_waits_for_that_call_and_makes_no_dead_letter(workers, export):
    letters = []
    workers.append(1)
    workers.drain(failing(1), attempts=1)
    reserve(workers, export, dead_letter=lambda *letter: letters.append(letter))
    workers.billing.skip(1)
    workers.append(SHARD_COUNT)
    workers.until(lambda _: sum(call.version == 2 for call in workers.calls) >= SHARD_COUNT - 1)
    assert [call for call in workers.calls if call.stream == "order/0"] == []
    export.end(GiveUp())
    workers.until(lambda status: not status.lag and not status.parked)
    assert letters == []


def after_lost_reservation(bench, marks):
    """Reserve a call, and return a later owner of its stream. The first owner saw these marks of the call's worker."""
    bench.schedule.reserve(bench.start(), 0)
    owner = bench.successor([marks])
    return owner.successor([])


def test_the_evidence_against_a_reserved_call_outlasts_the_owner_of_its_shard():
    bench = Bench("a")
    for _ in range(4):
        bench = after_lost_reservation(bench, Marks(is_leaving=True, hung=(1,), gives_way=True))
    assert (bench.start(), bench.schedule.backlogs["a"].failure.error) == (None, f"{DEATHS}: 3")


def test_a_reserved_call_of_a_stopping_worker_leaves_no_evidence():
    bench = Bench("a")
    for _ in range(6):
        bench = after_lost_reservation(bench, Marks(is_leaving=True, hung=(1,)))
    assert not bench.start().is_recorded


@pytest.mark.parametrize("error", [None, OSError()], ids=["taken", "refused"])
def test_the_dead_letter_of_an_abandoned_call_may_outlast_the_claim(error):
    bench = Bench("abc", attempts=1, time_limit=1, concurrency=2, dead_letter=print)
    schedule = bench.schedule
    schedule.abandon(call := bench.start(), 0)
    letter = schedule.fail(call, KeyError(), 0)
    schedule.lose_claim(0)
    schedule.adopt_record(bench.record.shards, Holds())
    shares.adopt(schedule, bench.record, 7, {}, 0)
    schedule.fresh.add_page(bench.log, 4, is_at_end=True)
    assert bench.drain() == [2, 3], "the stream of the dead letter waits for it"
    schedule.fail(letter, error, 0) if error else schedule.succeed(letter, 0)
    bench.now = 3600
    assert (bench.drain(), schedule.backlogs) == ([1], {})


def test_an_entry_that_has_given_up_gets_no_further_call_after_its_dead_letter_has_hung(workers, nodes, released):
    def give_up(entry):
        calls.append(entry.revision)
        raise GiveUp("gone")

    calls, causes = [], []
    workers.append(1)
    with nodes.connect() as remote:
        workers.drain(give_up, client=remote, time_limit=0.5, dead_letter=lambda *_: released.wait(SECONDS))
        workers.until(lambda status: [each.error for each in status.parked] == ["GiveUp: gone"])
    released.set()
    workers.start(give_up, retry_parked=0.1, dead_letter=lambda _, cause: causes.append(repr(cause)))
    workers.until(lambda status: status.next_revision == 2)
    assert (calls, causes) == ([1], ["GiveUp('gone')"])
