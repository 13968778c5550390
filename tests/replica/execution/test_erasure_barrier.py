"""A node that has missed an erasure does not publish the value, although no heartbeat has named that erasure."""

import pytest

from redpaxos.protocol.ballot import END_SLOT, Ballot
from redpaxos.protocol.messages.backups import ReadBackup, Section
from redpaxos.protocol.messages.local import StartCampaign
from redpaxos.protocol.messages.wire import Decided, Heartbeat, Prepare, Promise, Vote
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.values import ERASED, Command, Erase
from redpaxos.replica.execution.erasure_barrier import ErasureBarrier
from redpaxos.replica.execution.replica import Replica
from tests.replica.requests.append_leader import Announcing, published

FORMER = Ballot(1, "p2")
ENTRY = encode_batch(FORMER, (Command("first", b'"secret"'),))


def promise_for(node, revisions):
    """Start a campaign, and return a promise with votes for an entry, an erasure and another entry."""
    prepare = next(each for each in node.receive(StartCampaign(FORMER)) if isinstance(each, Prepare))
    values = ENTRY, encode_batch(FORMER, (Erase(revisions),)), encode_batch(FORMER, (Command("last", b'"kept"'),))
    return Promise(prepare.ballot, 0, END_SLOT, tuple(Vote(slot, FORMER, value) for slot, value in enumerate(values)))


@pytest.mark.parametrize(("revisions", "announced"), [((1,), ["kept"]), ((), ["secret", "kept"])])
def test_a_new_leader_does_not_announce_what_it_is_about_to_erase(revisions, announced):
    node = Announcing()
    promise = promise_for(node, revisions)
    for acceptor in ("a1", "a2"):
        node.receive(promise, acceptor)
    assert [text["value"] for _, text in node.announced] == announced


def test_only_a_later_leader_ends_the_wait_for_an_erasure_that_is_never_chosen():
    node = Announcing()
    promise = promise_for(node, (1,))
    for acceptor in ("a1", "a2"):
        node.roles.handle(acceptor, promise)
    barrier = node.roles.role(ErasureBarrier)
    barrier.handle("p2", Heartbeat(FORMER, 0))
    assert barrier.open() is None
    barrier.handle("p2", Heartbeat(Ballot(9, "p2"), 0))
    assert barrier.open() is not None


def test_a_starting_node_does_not_repeat_an_entry_that_it_learns_without_a_leader():
    node = Announcing()
    node.restart(awaits_heartbeat=True)
    node.receive(published({"id": "first", "value": 0}))
    node.receive(Decided(FORMER, 0, ENTRY), "p2")
    assert {text["reason"].partition(":")[0] for _, text in node.announced} == {"unknown"}


def test_a_replica_without_state_waits_for_a_heartbeat_that_covers_its_own_log():
    node = Announcing()
    node.receive(Decided(FORMER, 0, ENTRY), "p2")
    node.restart(awaits_heartbeat=True)
    node.roles.role(Replica).is_without_state = True
    barrier = node.roles.role(ErasureBarrier)
    node.receive(Heartbeat(FORMER, 0), "p2")
    assert barrier.open() is None
    node.receive(Heartbeat(FORMER, 1), "p2")
    assert barrier.open() is not None


def recovering_leader():
    """Return a new leader that has the entry, and has yet to get a quorum for the erasure that it has found."""
    node = Announcing()
    node.context.time.milliseconds += 10_000
    promise = promise_for(node, (1,))
    for acceptor in ("a1", "a2"):
        node.roles.handle(acceptor, promise)
    node.receive(Decided(FORMER, 0, ENTRY), "p2")
    return node


def backed_up(node):
    pages = node.receive(ReadBackup(7, 1, Section.LOG, 1, False, RELEASE), "c")
    return [[entry.value for entry in page.entries] for page in pages]


def test_a_backup_waits_for_the_erasure_that_a_new_leader_recovers():
    node = recovering_leader()
    assert backed_up(node) == []
    node.context.time.milliseconds += 10_000
    node.roles.role(ErasureBarrier).complete(Heartbeat(FORMER, 1))
    assert backed_up(node) == []
    node.receive(Decided(FORMER, 1, encode_batch(FORMER, (Erase((1,)),))), "p2")
    assert backed_up(node) == [[ERASED]]


def test_a_leader_that_has_lost_its_quorum_during_recovery_serves_a_backup():
    node = recovering_leader()
    node.context.time.milliseconds += 2000
    assert backed_up(node) == [[b'"secret"']]
