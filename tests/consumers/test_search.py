"""An entry that kills its workers or ends its actor is parked, and the search for it costs the others little."""

import asyncio
import sys
import threading
from collections import Counter
from contextlib import suppress
from functools import partial

import pykka
import pytest

import redpaxos.asyncio
from redpaxos.consumers import hand_off, scheduler, search
from redpaxos.consumers.keys import ConsumerKeys
from redpaxos.paxos.machines.kv.consumers import CLAIMS, Record, Shard, Suspect, shard_of
from redpaxos.paxos.machines.kv.hidden import CONSUMER_PREFIX
from tests.consumers.checker import entries_of
from tests.helpers.cluster import DEADLINE_SECONDS as SECONDS
from tests.helpers.cluster import eventually


def end_claims(client):
    client.kv.delete_prefix(f"{CONSUMER_PREFIX}billing{CLAIMS}")


def record_of(client):
    return ConsumerKeys(client.kv, "billing").read(SECONDS)[0].record


def store(client, **fields):
    keys = ConsumerKeys(client.kv, "billing")
    stored, _ = keys.read(SECONDS)
    for name, value in fields.items():
        setattr(stored.record, name, value)
    assert keys.write_record(stored, None, SECONDS)


def parked(workers):
    return [each.revision for each in workers.status().parked]


def deaths_until_done(workers, killers, **options):
    """Restart a worker until it finishes, and return the entry that has killed it each time."""
    deaths = []
    dying = threading.Lock()

    def die(earlier_count, work):
        for revision in killers.intersection(entry.revision for entry in entries_of(work)):
            with dying:
                if len(deaths) == earlier_count:
                    deaths.append(revision)
                    end_claims(workers.client)
            raise SystemExit

    while len(deaths) < 20:
        with suppress(SystemExit):
            workers.drain(partial(die, len(deaths)), **options)
            break
    return deaths


@pytest.mark.parametrize("attempts", [1, 10])
@pytest.mark.parametrize("options", [{}, {"concurrency": 4}, {"concurrency": 2, "batch": 5}], ids=str)
def test_three_killers_cost_three_deaths_each_at_most(workers, caplog, options, attempts):
    workers.append(30)
    deaths = deaths_until_done(workers, {3, 4, 25}, attempts=attempts, **options)
    assert parked(workers) == [3, 4, 25]
    assert max(Counter(deaths).values()) <= 3
    assert min(Counter(deaths).values()) >= 1
    assert not record_of(workers.client).suspects
    for text in (
        "takes over from the lost worker",
        "starts a search",
        "has ended its search",
        "parked stream 'order/2'",
    ):
        assert text in caplog.text


def test_a_retry_of_a_parked_entry_that_kills_its_workers_ends_the_retries(workers):
    workers.append(3)
    workers.drain(lambda entry: 1 / (entry.revision - 2), attempts=1)
    assert deaths_until_done(workers, {2}, concurrency=2, retry_parked=SECONDS) == [2, 2, 2]
    assert workers.status().parked[0].error == "workers lost while handling this entry: 2"


def test_one_death_during_a_call_parks_nothing(workers, client):
    workers.drain()
    workers.append(1)
    store(client, suspects={shard_of("order/0"): {1: Suspect(death_count=1, alone_count=1)}})
    workers.drain(attempts=2)
    workers.check()


def test_after_deaths_for_another_reason_few_entries_run_alone(workers, client, caplog):
    caplog.set_level("INFO", "redpaxos.consumers")
    workers.append(900)
    for _ in range(2):
        with pytest.raises(SystemExit):
            workers.drain(lambda batch: (end_claims(client), sys.exit()), batch=1000)
    sizes = []
    workers.drain(lambda batch: sizes.append(len(batch)), batch=1000)
    workers.check()
    assert sizes.count(1) == caplog.text.count("calls the suspect entry") == search.SUSPECT_COUNT


def test_a_long_suspect_delays_the_other_streams_only_for_its_time_alone(workers, client, released, monkeypatch):
    monkeypatch.setattr(search, "ALONE_SECONDS", 0.2)
    workers.drain()
    workers.append(20)
    number = shard_of("order/0")
    store(client, suspects={number: {1: Suspect(death_count=1)}})
    workers.start(lambda entry: entry.revision == 1 and released.wait(), concurrency=4)
    eventually(lambda: len(workers.calls) == 19, 20)
    assert record_of(client).recorded[number][1] == Suspect(death_count=2, is_slow=True)


def test_recorded_calls_run_concurrently(workers, client):
    workers.drain()
    workers.append(8)
    store(client, shards=[Shard(1, owner=1, lost_owner=1, suspect=1)] * 64)
    together = threading.Barrier(4)

    def handle(entry):
        assert entry.revision in record_of(client).recorded[shard_of(entry.stream)]
        together.wait(20)

    workers.drain(handle, concurrency=4, fail_fast=True)
    assert not any(shard.calling for shard in record_of(client).shards)


def test_the_deaths_that_older_workers_have_recorded_count(workers, client):
    workers.drain()
    workers.append(1)
    shards = Record("", [Shard(1) for _ in range(64)]).shards
    shards[shard_of("order/0")] = Shard(1, owner=1, lost_owner=1, calling=1, suspect=1, death_count=1)
    store(client, shards=shards)
    workers.drain()
    assert parked(workers) == [1]


@pytest.mark.parametrize("options", [{}, {"concurrency": 4}], ids=str)
def test_a_worker_that_is_ended_while_it_stops_is_no_evidence(workers, client, released, caplog, options):
    workers.drain()
    workers.append(1)
    store(client, shards=[Shard(1, owner=1)] * 64)
    calling = threading.Event()
    old = workers.start(lambda entry: calling.set() or released.wait(), attempts=1, **options)
    assert calling.wait(SECONDS)
    old.stop()
    workers.until(lambda _: record_of(client).leaving)
    end_claims(client)
    workers.drain(attempts=1)
    assert (parked(workers), "starts a search" in caplog.text) == ([], False)
    assert "was ended while it stopped" in caplog.text


# ---- calls that end their actors -------------------------------------------------------------------------------------


def run_actor(workers, handle, *, is_async=False, **options):
    """Run a new actor until it ends or is done, and return whether it has ended."""
    actor = type("Cook", (pykka.ThreadingActor,), {"on_receive": staticmethod(handle)}).start()
    try:
        if is_async:
            asyncio.run(redpaxos.asyncio.Consumer(workers.billing).run(actor.ask, follow=False, **options))
        else:
            workers.billing.run(actor.ask, follow=False, **options)
    except pykka.ActorDeadError:
        return True
    finally:
        actor.stop()
    return False


@pytest.fixture
def _short_exit_pauses(monkeypatch):
    monkeypatch.setattr(search, "_EXIT_PAUSE_SECONDS", 0.05)
    monkeypatch.setattr(pykka.ActorRegistry, "stop_all", list)  # Other tests' actors may be running.


@pytest.mark.usefixtures("_short_exit_pauses")
@pytest.mark.parametrize(
    ("options", "exit_count"),
    [({"concurrency": 1}, 2), ({"concurrency": 1, "is_async": True}, 2), ({"batch": 5}, 2), ({"attempts": 2}, 3)],
    ids=str,
)
def test_an_entry_that_ends_its_actor_beside_successes_is_parked(workers, options, exit_count):
    def handle(work):
        if any(entry.revision == bad for entry in entries_of(work)):
            sys.exit()

    bad = 2 if "batch" in options else 1
    workers.append(6)
    assert [run_actor(workers, handle, **options) for _ in range(exit_count + 1)] == [True] * exit_count + [False]
    assert (parked(workers), workers.status().lag) == ([bad], 0)


@pytest.mark.usefixtures("_short_exit_pauses")
def test_a_handler_that_exits_for_every_entry_recovers_by_itself(workers):
    called = []
    workers.append(2, 2)
    for _ in range(4):
        assert run_actor(workers, lambda entry: (called.append(entry.revision), sys.exit()), concurrency=1, attempts=1)
    assert sorted(called) == [1, 1, 3, 3]
    workers.drain()
    workers.check()


@pytest.mark.usefixtures("_short_exit_pauses")
def test_an_entry_that_the_handler_ignores_does_not_prove_that_an_outage_is_over(workers, monkeypatch):
    monkeypatch.setattr(search, "_EXIT_PAUSE_SECONDS", SECONDS)
    workers.append(12)
    for _ in range(6):
        assert run_actor(workers, lambda entry: entry.revision % 2 and sys.exit(), concurrency=1)
    assert parked(workers) == []


@pytest.mark.usefixtures("_short_exit_pauses")
def test_a_large_batch_that_ends_its_actor_makes_few_suspects(workers, monkeypatch):
    def handle(batch):
        sizes.append(len(batch))
        if any(entry.revision == 25 for entry in batch):
            sys.exit()

    for module in (search, scheduler):
        monkeypatch.setattr(module, "SUSPECT_COUNT", 10)
    sizes = []
    workers.append(100)
    assert [run_actor(workers, handle, batch=100) for _ in range(4)] == [True, True, True, False]
    assert (parked(workers), sizes.count(1)) == ([25], 10)


@pytest.mark.usefixtures("_short_exit_pauses")
def test_an_entry_that_finds_a_helper_dead_is_blamed_unless_the_worker_stops(workers, client):
    def ask_helper(entry):
        raise pykka.ActorDeadError

    workers.append(1)
    assert run_actor(workers, lambda entry: (workers.billing.stop(), ask_helper(entry)))
    assert not record_of(client).suspects
    workers.billing = client.consumer("billing")
    assert run_actor(workers, ask_helper)
    assert record_of(client).suspects == {shard_of("order/0"): {1: Suspect(exit_count=1)}}


def test_a_shutdown_that_stops_a_helper_before_its_receiver_blames_no_entry(workers, client, monkeypatch):
    def ask_helper(entry):
        actor.stop(block=False)
        raise pykka.ActorDeadError

    monkeypatch.setattr(hand_off, "wait_for", lambda *_: actor.actor_stopped.wait(SECONDS))
    workers.append(1)
    actor = type("Cook", (pykka.ThreadingActor,), {"on_receive": staticmethod(ask_helper)}).start()
    with pytest.raises(pykka.ActorDeadError):
        workers.billing.run(actor.ask)
    assert not record_of(client).suspects


def test_an_exception_that_propagates_from_a_function_blames_no_entry(workers, client):
    workers.append(1)
    with pytest.raises(SystemExit):
        workers.drain(sys.exit, concurrency=2)
    assert not record_of(client).suspects
