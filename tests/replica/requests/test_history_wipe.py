"""A wipe asks the leader to drop the history of the keys."""

import pytest

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.keys import KEY_VALUE, Changes, Put, encode
from redpaxos.protocol.messages.local import Erased, Propose, Wipe
from redpaxos.protocol.messages.log import EntriesErased, EraseEntries
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.store.records import Truncated
from redpaxos.protocol.values import OpenSession, Operations, Upgrade
from redpaxos.replica.requests.erasing import EraseHandler
from tests.machines.kv.stores import decoded
from tests.replica.requests.retention_node import leading


@pytest.fixture
def leader():
    """Return a leader whose store has the revisions 1 to 3."""
    node = leading()
    node.receive(Propose((Upgrade(RELEASE), OpenSession("c", 1, 10**7))))
    node.receive(Propose((Operations(1, 1, 1, KEY_VALUE, (encode(Put("key", b"value")),) * 3),)))
    return node


@pytest.mark.parametrize(("history_end", "start"), [(0, 1), (3, 3), (4, 4)])
def test_only_the_requested_changes_are_dropped_and_a_repeat_is_confirmed(leader, history_end, start):
    for _ in range(2):
        assert EntriesErased(7) in leader.receive(EraseEntries(7, (), history_end), "c")
        assert leader.replica.executor.key_value.history_start_for(10**6) == start


def test_a_leader_that_has_yet_to_execute_those_changes_does_not_answer(leader):
    assert leader.receive(EraseEntries(7, (), 5), "c") == []


def test_the_erasure_of_another_wipe_confirms_nothing(leader):
    handler = leader.roles.role(EraseHandler)
    assert handler.handle("c", EraseEntries(7, (), 4)).send_local
    assert not handler.handle("p1", Erased(())).send


def test_watches_get_the_changes_until_the_rows_are_cleaned(leader):
    def page():
        return decoded(leader.replica.executor.key_value.query(encode(Changes("", 1))))

    leader.receive(EraseEntries(7, (), 4), "c")
    assert len(page().changes) == 3
    end_slot = leader.replica.next_slot - 1
    leader.store.write([Truncated(LOG, end_slot)], sync=True)
    leader.receive(Wipe(1, end_slot))
    assert (page().lost, page().changes) == (True, ())
