"""Races of writes that a random run rarely reaches."""

from random import Random

from redpaxos.consumers.keys import ConsumerKeys
from redpaxos.machines.kv.consumers import SHARD_COUNT, Record, Shard, Straggler
from tests.verification.workers.cluster import NAME, Claim, Store
from tests.verification.workers.loop import Loop, Process


def position_after(race):
    """Store a stream at position 5, run a race, and return the stream's position."""
    loop = Loop(Random(0))
    store = Store(loop, lambda: None)
    keys = ConsumerKeys(store.client(Process(0)), NAME)
    found = []

    def script():
        keys.create(Record("", [Shard(1)] * SHARD_COUNT), 1)
        claim = Claim(store)
        stored, _ = keys.read(1)
        keys.write_keys(stored, {"a": Straggler(5, 9)}, claim, 1)
        race(keys, stored, claim)
        found.extend(keys.named_keys(stored.record, ["a"], 1))

    loop.run(script)
    return found[0].straggler.position


def test_a_write_that_arrives_after_the_end_of_its_claim_changes_nothing():
    def race(keys, stored, claim):
        claim.give_up()
        keys.write_keys(stored, {"a": Straggler(6, 9)}, claim, 1)

    assert position_after(race) == 5


def test_an_edit_does_not_overwrite_a_key_that_a_worker_has_written_since():
    def race(keys, stored, claim):
        read = keys.named_keys(stored.record, ["a"], 1)
        keys.write_keys(stored, {"a": Straggler(7, 9)}, claim, 1)
        keys.edit_keys(stored.record, read, 1)

    assert position_after(race) == 7
