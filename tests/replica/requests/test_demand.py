"""A node notifies the leader that it has readers, no more often than necessary."""

import pytest

from redpaxos.paxos.context import CycleTime
from redpaxos.protocol.effects import NOTHING, sending
from redpaxos.protocol.messages.local import Following
from redpaxos.protocol.messages.log import ReadSlots
from redpaxos.protocol.messages.reads import Read
from redpaxos.protocol.messages.wire import ReadLog
from redpaxos.replica.requests.queries import DEMAND, Demand
from tests.helpers.node_context import context

WATCH = Read(1, "kv", b"", linearizable=False, waits=True)


def following(leader: str, time: CycleTime | None = None) -> Demand:
    demand = Demand(context("p1", time=time or CycleTime()))
    assert demand.handle("p1", Following(leader)) == NOTHING
    return demand


@pytest.mark.parametrize(
    "question", [WATCH, Read(1, "kv", b"", linearizable=False), ReadLog(1, 1, waits=True), ReadSlots(1, 0)]
)
def test_every_kind_of_reader_is_reported(question) -> None:
    assert following("p2").handle("client", question) == sending("p2", DEMAND)


def test_a_linearizable_read_needs_no_report() -> None:
    assert following("p2").handle("client", Read(1, "kv", b"", linearizable=True)) == NOTHING


def test_readers_are_reported_once_a_second() -> None:
    time = CycleTime()
    demand, reported = following("p2", time), []
    for time.milliseconds in range(0, 2500, 250):
        if demand.handle("client", WATCH) != NOTHING:
            reported.append(time.milliseconds)
    assert reported == [0, 1000, 2000]


def test_a_new_leader_is_notified_of_the_next_reader_immediately() -> None:
    demand = following("p2")
    demand.handle("client", WATCH)
    demand.handle("p1", Following("p3"))
    assert demand.handle("client", WATCH) == sending("p3", DEMAND)


@pytest.mark.parametrize("leader", ["", "p1"])
def test_only_a_leader_on_another_node_is_notified(leader: str) -> None:
    assert following(leader).handle("client", WATCH) == NOTHING
