"""A copy of a replica executes votes for a backup, without changing the original."""

import pytest
from msgspec.structs import replace

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.backups import ExecuteVotes, ReadBackup, ReadVotes, SavedVote, Section
from redpaxos.protocol.messages.keys import KEY_VALUE, Put, encode
from redpaxos.protocol.messages.local import Chosen, Expired
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.slots.placeholders import trimmed_value
from redpaxos.protocol.store.records import Voted
from redpaxos.protocol.values import OpenSession, Operations, Trim
from redpaxos.replica.execution.recovery import highest_votes
from redpaxos.replica.requests.backups import ABANDON, BackupHandler, VoteSource
from tests.helpers.handlers import open_barrier
from tests.helpers.node_context import COMPETING_BALLOT, FIRST, context, empty_store
from tests.replica.execution.stored_slots import execute, vote
from tests.replica.requests.retention_node import Node, command


def learn(node, slot, *actions):
    node.receive(Chosen(slot, FIRST, vote(slot, *actions).value))


def read(node, section, position=0, backup=1):
    return node.receive(ReadBackup(7, backup, section, position, has_votes=True), "c")[0]


def entries(node):
    found = []
    while page := read(node, Section.LOG, found[-1].revision + 1 if found else 0).entries:
        found += page
    return found


def survivor(**settings):
    node = Node(**settings)
    learn(node, 0, command("a"))
    return node


def test_the_highest_ballot_counts_in_each_slot_up_to_a_gap():
    low, high = sorted((FIRST, COMPETING_BALLOT))
    votes = [vote(0), vote(1, ballot=high), vote(1, ballot=low), vote(2, ballot=low), vote(2, ballot=high), vote(4)]
    assert highest_votes(votes, 1) == [vote(1, ballot=high), vote(2, ballot=high)]


def test_an_acceptor_sends_a_page_of_its_votes():
    store = empty_store()
    store.write([Voted(LOG, slot, FIRST, vote(slot).value) for slot in range(3)], sync=True)
    source = VoteSource(context(settings=Settings(page_bytes=1)), store)
    assert source.handle("c", ReadVotes(7, 1)).send[0].message.votes == (vote(1),)


@pytest.mark.parametrize("page_bytes", [1, 10_000])
def test_votes_give_entries_once_and_leave_the_replica_alone(page_bytes):
    node = survivor(page_bytes=page_bytes)
    assert execute(node).position == 1
    votes = vote(1, command("a"), command("b")), vote(2, command("b"), command("c"))
    pages = [execute(node, *votes[:count]) for count in (1, 2, 2)]
    assert [(page.position, page.unconfirmed_slot_count) for page in pages] == [(2, 1), (3, 2), (3, 2)]
    assert read(node, Section.MOMENT).moment.end_revision == 4
    assert [(entry.revision, entry.id) for entry in entries(node)] == [(1, "a"), (2, "b"), (3, "c")]
    assert (node.replica.next_slot, node.store.learned_end(LOG)) == (1, (1, 2))


def test_votes_continue_the_sessions_and_keys_of_the_replica():
    node = survivor()
    learn(node, 1, OpenSession("c", 5, 60_000))
    ((session, _),) = node.replica.executor.sessions.snapshot()
    puts = [Operations(session, number, 0, KEY_VALUE, (encode(Put(key, b"")),)) for number, key in enumerate("xy")]
    learn(node, 2, puts[0])
    execute(node, vote(3, *puts))
    read(node, Section.MOMENT)
    assert [(key.key, key.version) for key in read(node, Section.KEYS).keys] == [("x", 1), ("y", 1)]
    assert node.receive(ReadBackup(7, 2, Section.MOMENT), "c")[0].moment.key_count == 1


def test_a_trim_among_the_votes_hides_values():
    node = survivor()
    execute(node, vote(1, command("b")), vote(2, Trim(2, 1)))
    assert [entry.value for entry in entries(node)] == [trimmed_value(command("a").value), command("b").value]


def test_a_copy_keeps_its_entries_when_the_cluster_chooses_others():
    node = survivor()
    execute(node, vote(1, command("b")))
    learn(node, 1, command("other"))
    assert [entry.id for entry in entries(node)] == ["a", "b"]


def test_a_copy_begins_again_when_the_replica_has_learned_more():
    node = survivor()
    execute(node, vote(1, command("b")))
    learn(node, 1, command("other"))
    execute(node, vote(2, command("b")))
    assert [entry.id for entry in entries(node)] == ["a", "other", "b"]


def test_a_copy_waits_until_the_store_has_every_executed_slot():
    node = survivor()
    node.replica.handle("p1", Chosen(1, FIRST, vote(1).value))
    assert not node.roles.role(BackupHandler).handle("c", ExecuteVotes(7, 1, (vote(2),))).send


def test_a_lost_copy_is_not_replaced_by_the_replica():
    node = survivor()
    for backup in (1, 2):
        execute(node, vote(1), backup=backup)
    assert "a later backup" in read(node, Section.MOMENT).problem
    assert read(node, Section.MOMENT, backup=2).moment.slot == 2
    node.receive(Expired(ABANDON))
    assert read(node, Section.LOG, backup=2).problem


def test_a_malformed_vote_ends_the_copy_and_not_the_node():
    node = survivor()
    execute(node, vote(1))
    assert execute(node, SavedVote(2, FIRST, b"\xc1")).problem
    assert execute(node).position == 1


def test_a_machine_whose_factory_returns_one_object_is_not_copied():
    node = survivor()
    shared = node.replica.executor.key_value
    handler = BackupHandler(
        replace(node.context, machines=((KEY_VALUE, lambda: shared),)), node.store, node.replica, None, open_barrier()
    )
    assert "the same object" in handler.handle("c", ExecuteVotes(7, 1, (vote(1),))).send[0].message.problem
