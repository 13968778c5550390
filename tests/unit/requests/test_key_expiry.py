"""The leader proposes ticks when keys need them, and no others."""

from redpaxos.paxos.ballot import ZERO
from redpaxos.paxos.machines.kv.messages import Expiring, Put, encode
from redpaxos.paxos.messages.local import Expired, StepDown
from redpaxos.paxos.requests.key_expiry import NEXT_TICK, KeyExpiry
from redpaxos.paxos.values import Batch, Tick
from tests.unit.node_context import started
from tests.unit.requests.test_retention import leading


def with_keys(count, ttl):
    node = leading()
    for number in range(count):
        node.replica.executor.key_value.execute(encode(Expiring(Put(str(number), b""), ttl)))
    return node


def ticks_and_keys(node, milliseconds):
    node.context.time.milliseconds = milliseconds
    node.hear(Expired(NEXT_TICK))
    return node.replica.executor.tick_count, len(node.replica.executor.key_value.freeze(0).items)


def test_an_idle_leader_starts_a_time_writes_its_clock_down_and_ends_the_key():
    node = with_keys(1, 100)
    times = (0, 9000, 10_000, 100_000, 100_001, 900_000)
    assert [ticks_and_keys(node, at) for at in times] == [(1, 1), (1, 1), (2, 1), (3, 1), (4, 0), (4, 0)]


def test_many_keys_end_in_several_slots_of_which_one_is_under_way():
    node = with_keys(2500, 1)
    assert [ticks_and_keys(node, at)[1] for at in (0, 2000, 2000)] == [2500, 1500, 500]
    first, second = (node.roles.role(KeyExpiry).handle("p1", Expired(NEXT_TICK)) for _ in range(2))
    assert (len(first.send_local), second.send_local, list(started(second))) == (1, (), [NEXT_TICK])


def test_a_deposed_leader_starts_no_time():
    node = with_keys(1, 1)
    node.hear(StepDown())
    node.replica.executor.execute(1, Batch(ZERO, (Tick(1),)))
    assert ticks_and_keys(node, 5000) == (0, 1)
