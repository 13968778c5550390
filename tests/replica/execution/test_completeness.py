"""A replica learns from the other nodes how many slots it needs to be a complete copy."""

import pytest

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.replicas import SnapshotPage, SnapshotSaved
from redpaxos.protocol.messages.wire import Heartbeat, ProbeReply
from redpaxos.protocol.store.records import Truncated
from redpaxos.replica.execution.completeness import Completeness
from tests.helpers.node_context import FIRST, empty_store


@pytest.mark.parametrize(
    ("messages", "required_end"),
    [
        ([], 0),
        ([Heartbeat(FIRST, 7), Heartbeat(FIRST, 9)], 7),
        ([ProbeReply(0, hears_leader=True, highest=FIRST, chosen_through=7)], 7),
        ([ProbeReply(1, hears_leader=True, highest=FIRST, chosen_through=7)], 0),
        ([SnapshotSaved(9, 0, 7), SnapshotSaved(9, 5, 5)], 7),
        ([SnapshotSaved(9, 7, 7)], 7),
        ([SnapshotPage(9, 0, 0, b"", 0)], 3),
    ],
)
def test_a_replica_needs_the_log_as_of_its_start_and_all_slots_that_others_have_truncated(messages, required_end):
    store = empty_store("l1")
    store.write([Truncated(LOG, 3)], sync=True)
    completeness = Completeness(store)
    for message in messages:
        completeness.handle("p1", message)
    assert completeness.required_end == required_end
