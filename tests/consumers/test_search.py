"""An entry that kills its workers or ends its actor is parked, and the search for it costs the others little."""

import asyncio
import sys
import threading
from collections import Counter
from contextlib import suppress
from functools import partial

import pykka
import pytest
from msgspec.structs import replace

import redpaxos.asyncio
from redpaxos.consumers import retries, search
from redpaxos.consumers.keys import ConsumerKeys
from redpaxos.machines.kv.consumers import CLAIMS, Shard, Suspect, shard_of
from redpaxos.machines.kv.hidden import CONSUMER_PREFIX
from tests.consumers.checker import entries_of
from tests.helpers.cluster import DEADLINE_SECONDS as SECONDS
from tests.helpers.cluster import eventually


def end_claims(client):
    client.kv.delete_prefix(f"{CONSUMER_PREFIX}billing{CLAIMS}")


def record_of(client):
    return ConsumerKeys(client.kv, "billing").read(SECONDS)[0].record


def store(client, *, suspects=None, shards=None):
    keys = ConsumerKeys(client.kv, "billing")
    stored, _ = keys.read(SECONDS)
    shards = [
        replace(each, suspects=(suspects or {}).get(at, {})) for at, each in enumerate(shards or stored.record.shards)
    ]
    assert keys.write_record(stored, replace(stored.record, shards=shards), None, SECONDS)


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
            raise KeyboardInterrupt

    while len(deaths) < 20:
        with suppress(KeyboardInterrupt):
            workers.drain(partial(die, len(deaths)), **options)
            break
    return deaths


@pytest.mark.parametrize("attempts", [1, 10])
@pytest.mark.parametrize("options", [{}, {"concurrency": 4}, {"concurrency": 2, "batch": 5}], ids=str)
def test_three_killers_cost_four_deaths_each_at_most(workers, caplog, options, attempts):
    workers.append(30)
    deaths = deaths_until_done(workers, {3, 4, 25}, attempts=attempts, **options)
    assert parked(workers) == [3, 4, 25]
    assert max(Counter(deaths).values()) <= (3 if attempts == 1 else 4)
    assert min(Counter(deaths).values()) >= 1
    assert not any(shard.suspects for shard in record_of(workers.client).shards)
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
    assert deaths_until_done(workers, {2}, concurrency=2, retry_parked=SECONDS) == [2, 2, 2, 2]
    assert workers.status().parked[0].error == "workers lost while handling this entry: 3"


def test_one_death_during_a_call_parks_nothing(workers, client):
    workers.drain()
    workers.append(1)
    store(client, suspects={shard_of("order/0"): {1: Suspect(death_count=1, alone_count=1)}})
    workers.drain(attempts=2)
    workers.check()


def test_after_deaths_for_another_reason_the_suspects_run_in_groups(workers, client, caplog):
    caplog.set_level("INFO", "redpaxos.consumers")
    workers.append(900)
    for _ in range(2):
        with pytest.raises(SystemExit):
            workers.drain(lambda batch: (end_claims(client), sys.exit()), batch=1000)
    sizes = []
    workers.drain(lambda batch: sizes.append(len(batch)), batch=1000)
    workers.check()
    assert sizes[:14] == [14] * 14
    assert "calls the suspect entry" in caplog.text


def test_a_long_suspect_delays_the_other_streams_only_for_its_time_alone(workers, client, released, monkeypatch):
    monkeypatch.setattr(search, "ALONE_SECONDS", 0.2)
    workers.drain()
    workers.append(20)
    number = shard_of("order/0")
    store(client, suspects={number: {1: Suspect(death_count=1)}})
    workers.start(lambda entry: entry.revision == 1 and released.wait(), concurrency=4)
    eventually(lambda: len(workers.calls) == 19, 20)
    eventually(lambda: record_of(client).shards[number].recorded[1] == Suspect(2, is_slow=True))


def test_recorded_calls_run_concurrently(workers, client):
    workers.drain()
    workers.append(8)
    store(client, shards=[Shard(1, owner=1)] * 64)
    together = threading.Barrier(4)

    def handle(entry):
        assert entry.revision in record_of(client).shards[shard_of(entry.stream)].recorded
        together.wait(20)

    workers.drain(handle, concurrency=4, fail_fast=True)
    assert not any(shard.recorded for shard in record_of(client).shards)


@pytest.mark.parametrize("options", [{}, {"concurrency": 4}], ids=str)
def test_a_worker_that_is_ended_while_it_stops_is_no_evidence(workers, client, released, caplog, options):
    workers.drain()
    workers.append(1)
    store(client, shards=[Shard(1, owner=1)] * 64)
    calling = threading.Event()
    old = workers.start(lambda entry: calling.set() or released.wait(), attempts=1, **options)
    assert calling.wait(SECONDS)
    old.stop()
    workers.until(lambda _: record_of(client).marks)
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
def _spare_other_actors(monkeypatch):
    monkeypatch.setattr(pykka.ActorRegistry, "stop_all", list)


@pytest.mark.usefixtures("_spare_other_actors")
@pytest.mark.parametrize(
    ("options", "exit_count"), [({"concurrency": 1}, 2), ({"is_async": True}, 2), ({"batch": 5}, 3)], ids=str
)
def test_an_entry_that_always_exits_ends_few_actors_and_is_parked_without_a_dead_letter(workers, options, exit_count):
    def handle(work):
        if any(entry.revision == 2 for entry in entries_of(work)):
            sys.exit()

    options |= {"attempts": 5, "dead_letter": pytest.fail}
    workers.append(6)
    assert [run_actor(workers, handle, **options) for _ in range(exit_count + 2)] == [True] * exit_count + [False] * 2
    assert (parked(workers), workers.status().lag) == ([2], 0)


@pytest.mark.usefixtures("_spare_other_actors")
def test_an_exit_ends_a_worker_that_has_run_for_long_at_any_attempt(workers, monkeypatch):
    workers.append(1)
    assert [run_actor(workers, sys.exit, attempts=2) for _ in range(2)] == [True, False]
    monkeypatch.setattr(retries, "RESTART_SECONDS", 0)
    assert run_actor(workers, sys.exit, attempts=2)
    workers.drain()
    workers.check()


def test_an_entry_that_finds_a_helper_dead_is_blamed_unless_the_worker_stops(workers, client):
    def ask_helper(entry):
        raise pykka.ActorDeadError

    workers.append(1)
    assert run_actor(workers, lambda entry: (workers.billing.stop(), ask_helper(entry)), attempts=1)
    assert (parked(workers), workers.status().waiting) == ([], [])
    workers.billing = client.consumer("billing")
    assert [run_actor(workers, ask_helper, attempts=1) for _ in range(2)] == [True, False]
    assert parked(workers) == [1]


def test_an_exit_on_the_main_thread_blames_no_entry(workers):
    workers.append(1)
    with pytest.raises(SystemExit):
        workers.billing.run(sys.exit, attempts=1)
    assert (parked(workers), workers.status().waiting) == ([], [])
