"""The leader proposes ticks only when keys need them."""

from redpaxos.protocol.ballot import ZERO
from redpaxos.protocol.messages.keys import KEY_VALUE, Expiring, GetTtl, Put, decode_result, encode
from redpaxos.protocol.messages.local import Expired, Propose, StepDown
from redpaxos.protocol.messages.reads import Answer, ConfirmLeader, LeaderConfirmed, Read
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.values import Batch, Tick, Upgrade
from redpaxos.replica.requests.key_expiry import NEXT_TICK, KeyExpiry
from tests.helpers.node_context import started
from tests.replica.requests.retention_node import leading


def with_keys(count, ttl):
    node = leading()
    for number in range(count):
        node.replica.executor.key_value.execute(encode(Expiring(Put(str(number), b""), ttl)))
    return node


def ticks_and_keys(node, milliseconds):
    node.context.time.milliseconds = milliseconds
    node.receive(Expired(NEXT_TICK))
    return node.replica.executor.tick_count, len(node.replica.executor.key_value.freeze(0).items)


def test_an_idle_leader_starts_a_ttl_records_its_clock_and_expires_the_key():
    node = with_keys(1, 100)
    times = (0, 9000, 10_000, 100_000, 100_001, 900_000)
    assert [ticks_and_keys(node, at) for at in times] == [(1, 1), (1, 1), (2, 1), (3, 1), (4, 0), (4, 0)]


def test_many_keys_expire_in_several_slots_with_one_in_flight_at_a_time():
    node = with_keys(2500, 1)
    assert [ticks_and_keys(node, at)[1] for at in (0, 2000, 2000)] == [2500, 1500, 500]
    first, second = (node.roles.role(KeyExpiry).handle("p1", Expired(NEXT_TICK)) for _ in range(2))
    assert (len(first.send_local), second.send_local, list(started(second))) == (1, (), [NEXT_TICK])


def test_a_deposed_leader_starts_no_ttl():
    node = with_keys(1, 1)
    node.receive(StepDown())
    node.replica.executor.execute(1, Batch(ZERO, (Tick(1),)))
    assert ticks_and_keys(node, 5000) == (0, 1)


def answer_at(node, milliseconds):
    """Return the response to a linearizable read of the remaining TTL of key 0."""
    node.context.time.milliseconds = milliseconds
    said = node.receive(Read(7, KEY_VALUE, encode(GetTtl("0")), linearizable=True), "c")
    (asked,) = [one for one in said if isinstance(one, ConfirmLeader)]
    for acceptor in ("a1", "a2"):
        said += node.receive(LeaderConfirmed(asked.ballot, asked.number), acceptor)
    (answer,) = [one for one in said if isinstance(one, Answer)]
    return answer


def test_an_idle_leader_reports_the_remaining_ttl_by_its_running_clock():
    node = with_keys(1, 100)
    ticks_and_keys(node, 0)
    end_slot = node.replica.executor.end_slot
    assert [decode_result(answer_at(node, at).body).ttl for at in (0, 3000, 9500)] == [100.0, 97.0, 90.5]
    assert node.replica.executor.end_slot == end_slot


def test_a_command_gets_the_remaining_ttl_at_its_slot():
    node = with_keys(1, 100)
    ticks_and_keys(node, 0)
    node.context.time.milliseconds = 3000
    node.receive(Propose((Upgrade(RELEASE),)))
    assert decode_result(node.replica.executor.key_value.execute(encode(GetTtl("0")))).ttl == 97.0


def test_a_node_that_does_not_lead_reports_no_remaining_ttl():
    node = with_keys(1, 100)
    node.receive(StepDown())
    assert node.receive(Read(7, KEY_VALUE, encode(GetTtl("0")), linearizable=False), "c") == [Answer(7, False, b"")]
