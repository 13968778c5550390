"""Concurrent delayed proposals share a message, and each gets its own answer."""

import pytest

from redpaxos.errors import RejectedError
from redpaxos.protocol.messages.log import Delay, DelayMany, DelayStatus
from redpaxos.rpc.delays import ask
from tests.rpc.rig import Rig


def begin(count, release=None, value=b"1"):
    rig = Rig()
    rig.release = release or rig.release
    rig.names("n1", "n1")
    return rig, [rig.start(ask(rig.engine, Delay(0, str(number), value), 10.0)) for number in range(count)]


def messages(rig):
    return [message for _, message in rig.sent()]


def test_the_first_calls_never_wait_and_the_others_share_a_message():
    rig, tasks = begin(7)
    assert [each.id for each in messages(rig)] == list("0123")
    assert rig.wait_to_send() == 0.002
    (together,) = messages(rig)
    refused, accepted, _ = together.delays
    rig.receive("n1", DelayStatus(accepted.number, "waiting"))
    rig.receive("n1", DelayStatus(refused.number, "refused", reason="invalid"))
    assert tasks[5].take().status == "waiting"
    with pytest.raises(RejectedError, match="invalid"):
        tasks[4].take()
    rig.wait(0.5)
    assert [each.id for each in messages(rig)] == list("01236")


@pytest.mark.parametrize(("value", "count"), [(b"1", 64), (b"1" * 32 * 1024, 8)], ids=["many", "large"])
def test_a_full_message_is_sent_immediately(value, count):
    rig, _ = begin(4 + count, value=value)
    assert len(messages(rig)[-1].delays) == count
    rig.wait(0.1)
    assert not rig.sent()


@pytest.mark.parametrize("options", [{"release": 15}, {"value": b"1" * 40_000}])
def test_an_older_cluster_and_a_large_value_get_single_messages(options):
    rig, _ = begin(7, **options)
    rig.wait(0.1)
    assert not any(isinstance(each, DelayMany) for each in messages(rig))


def test_a_call_after_a_busy_time_is_sent_immediately():
    rig, _ = begin(7)
    rig.wait(11)
    rig.sent()
    rig.start(ask(rig.engine, Delay(0, "later", b"1"), 10.0))
    assert [each.id for each in messages(rig)] == ["later"]
