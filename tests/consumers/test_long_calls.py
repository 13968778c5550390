"""A long call or a failing entry holds up only its own stream, and a crash beside one repeats little."""

import pytest

from redpaxos.consumers import retries
from redpaxos.consumers.keys import ConsumerKeys
from redpaxos.consumers.worker import Worker
from redpaxos.machines.kv.consumers import CLAIMS
from redpaxos.machines.kv.hidden import CONSUMER_PREFIX
from tests.consumers.checker import entries_of
from tests.consumers.workers import failing
from tests.helpers.cluster import DEADLINE_SECONDS as SECONDS
from tests.helpers.cluster import eventually


def end_claims(client):
    client.kv.delete_prefix(f"{CONSUMER_PREFIX}billing{CLAIMS}")


def stored_of(client):
    return ConsumerKeys(client.kv, "billing").read(SECONDS)[0]


class Hanging:
    """A handler whose calls for revision 1 hang."""

    def __init__(self, released):
        self.hung_count = 0
        self._released = released

    def __call__(self, work):
        if any(entry.revision == 1 for entry in entries_of(work)):
            self.hung_count += 1
            self._released.wait()


@pytest.mark.parametrize(
    "options", [{"concurrency": 1}, {"concurrency": 4, "is_async": True}, {"concurrency": 2, "batch": 3}], ids=str
)
def test_entries_that_have_passed_a_failing_one_are_committed(workers, client, monkeypatch, options):
    monkeypatch.setattr(retries, "FIRST_PAUSE_SECONDS", 3600)
    workers.drain()
    workers.append(20)
    workers.start(failing(1), **options)

    def positions():
        record = stored_of(client).record
        return {shard.position for shard in record.shards}, record.next_revision

    eventually(lambda: positions() == ({21}, 1), 20)


def test_a_worker_whose_streams_keep_up_leaves_its_record_alone(workers, client):
    workers.append(1)
    workers.start(concurrency=8)
    workers.check()
    revision = stored_of(client).revision
    for _ in range(5):
        workers.append(40, 2)
        workers.check()
    assert stored_of(client).revision == revision


@pytest.mark.parametrize("options", [{}, {"batch": 3}], ids=str)
def test_a_worker_joins_again_beside_its_long_call_and_does_not_repeat_it(workers, client, released, options):
    handle = Hanging(released)
    workers.append(1)
    worker = workers.start(handle, concurrency=2, **options)
    eventually(lambda: handle.hung_count > 0)
    for version in (1, 2, 3):
        end_claims(client)
        workers.append(5)
        eventually(lambda v=version: len({call.stream for call in workers.calls if call.version == v}) == 4, 20)
        workers.until(lambda status: status.workers)  # Those calls may have come before it noticed the loss.
    assert handle.hung_count == 1
    assert "order/0" not in {call.stream for call in workers.calls}
    worker.stop()
    workers.until(lambda _: any(each.is_leaving for each in stored_of(client).record.marks.values()))
    assert not workers.runs[worker].done()
    released.set()
    workers.drain()
    workers.check(loss_count=3)


def test_a_call_that_is_abandoned_after_its_claim_parks_its_stream(workers, client, released):
    handle = Hanging(released)
    workers.append(1, 2)
    workers.start(lambda entry: (handle.hung_count or end_claims(client), handle(entry)), concurrency=2, time_limit=1)
    workers.until(lambda status: status.parked)
    assert (workers.status().parked[0].error.partition(":")[0], handle.hung_count) == ("AbandonedCallError", 1)


def test_a_worker_without_a_free_call_is_no_member_until_it_has_one(workers, client, released, monkeypatch):
    created = []
    monkeypatch.setattr(
        Worker, "start", lambda self, *rest, real=Worker.start: (created.append(self), real(self, *rest))
    )
    handle = Hanging(released)
    workers.append(1)
    workers.start(handle, time_limit=SECONDS)
    eventually(lambda: handle.hung_count > 0)
    end_claims(client)
    eventually(lambda: not created[0].is_member)
    assert not workers.status().workers
    released.set()
    workers.check(loss_count=1)
    assert created[0].is_member


@pytest.mark.parametrize("hangs_in", ["handler", "dead_letter"])
def test_retries_continue_beside_one_that_hangs(workers, released, hangs_in):
    hang = Hanging(released)
    outage = [1, 2, 3]

    def handle(entry):
        if hangs_in == "handler":
            hang(entry)
        tries.append(entry.revision)
        failing(*outage)(entry)

    def bury(entry, error):
        hang(entry)
        raise error

    tries = []
    workers.append(3)
    workers.drain(failing(*outage), attempts=1)
    workers.start(handle, concurrency=3, retry_parked=0.05, dead_letter=bury)
    eventually(lambda: tries.count(3) >= 2, 20)
    outage.clear()
    workers.until(lambda status: len(status.parked) == 1)
    assert hang.hung_count == 1


def test_a_long_batch_over_many_shards_does_not_stop_their_other_streams_when_a_worker_joins(workers, client, released):
    handle = Hanging(released)
    workers.append(300)
    workers.start(handle, concurrency=2, batch=300)
    eventually(lambda: handle.hung_count > 0)
    workers.start()
    workers.until(lambda status: len(status.workers) == 2)
    for count in (1, 2):  # By the second, the first worker knows that it has too many shards.
        client.append_to_streams({f"new/{count}/{number}": [0] for number in range(30)})
        eventually(lambda count=count: len(workers.calls) == 30 * count)
