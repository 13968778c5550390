"""Replicas compare their logs by a running hash, and only one whose log differs stops."""

import pytest
from msgspec.structs import replace

from redpaxos.machines.kv.store import KeyValue
from redpaxos.protocol.errors import LogDiffersError, NoMajorityDigestError, StateDiffersError
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.keys import KEY_VALUE, Put, encode
from redpaxos.protocol.messages.local import Chosen, Elected, Expired, Propose, Trimmed
from redpaxos.protocol.messages.replicas import StateDigest
from redpaxos.protocol.releases import CHECKSUM_RELEASE
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.slots.reading import numbering_of
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.store.records import Learned
from redpaxos.protocol.values import Command, DigestRequest, MajorityDigest, OpenSession, Operations, Trim, Upgrade
from redpaxos.replica.execution.consistency_check import CONSISTENCY_CHECK, ConsistencyCheck
from redpaxos.replica.execution.purge import PURGE, Purge
from redpaxos.replica.execution.replica import Replica
from redpaxos.replica.execution.snapshots import SAVE
from tests.helpers.node_context import BLUE, FIRST, GREEN, RED, context, empty_store, end_cycle, keep

UPGRADE = Upgrade(RELEASE)


class Node:
    """A replica with its store, which has executed one slot for each of these actions."""

    def __init__(self, *actions):
        self.store = empty_store()
        self.restart()
        for action in actions:
            self.execute(action)

    def restart(self):
        self.replica = Replica(LOG, self.store, {KEY_VALUE: KeyValue()})

    def execute(self, *actions):
        return self.learn(Chosen(self.replica.next_slot, FIRST, encode_batch(FIRST, actions)))

    def learn(self, chosen):
        return end_cycle(self.store, self.replica, self.replica.handle("n", chosen))

    def digest(self):
        """Execute a digest request, and return the result as the majority's."""
        executed = self.execute(DigestRequest()).send_local[-1]
        return MajorityDigest(executed.slot, executed.digest)

    def save(self):
        effects = self.replica.begin_saving()
        while effects.save:
            self.store.snapshot_file.save(*effects.save)
            effects = self.replica.handle("n", Expired(SAVE))

    def rows(self):
        return self.store.learned(LOG, 0, 1 << 20)


def with_stale_id(*actions):
    """Return a node whose store already has the id of BLUE, as it would after a lost write of its slot."""
    node = Node()
    node.store.revision_of = lambda group, command_id: int(command_id == BLUE.id)
    for action in actions:
        node.execute(action)
    return node


@pytest.mark.parametrize(
    "make_other",
    [
        lambda: Node(UPGRADE, Command(BLUE.id, b'"other"'), RED),
        lambda: Node(UPGRADE, Command("other", BLUE.value), RED),
        lambda: Node(UPGRADE, RED, BLUE),
        lambda: with_stale_id(UPGRADE, BLUE, RED),
    ],
    ids=["value", "id", "order", "revision"],
)
def test_a_replica_whose_log_differs_stops_and_does_so_again_after_a_restart(make_other):
    majority = Node(UPGRADE, BLUE, RED).digest()
    node = make_other()
    node.digest()
    for _ in range(2):
        with pytest.raises(LogDiffersError, match=r"log differs: up to slot 3.*member replace"):
            node.execute(majority)
        node.restart()


def test_entries_from_before_the_upgrade_count_by_their_number():
    majority = Node(BLUE, RED, UPGRADE).digest()
    node = with_stale_id(BLUE, RED, UPGRADE)
    node.digest()
    with pytest.raises(LogDiffersError):
        node.execute(majority)


def test_entries_in_the_slot_of_the_upgrade_count():
    nodes = [Node(), Node()]
    nodes[0].execute(UPGRADE, BLUE)
    nodes[1].execute(UPGRADE, RED)
    assert nodes[0].digest() != nodes[1].digest()


def test_a_digest_does_not_cover_the_log_until_the_upgrade():
    earlier = Upgrade(CHECKSUM_RELEASE - 1)
    assert Node(earlier, BLUE).digest() == Node(earlier, RED).digest()


def test_a_digest_from_before_the_upgrade_is_compared_as_it_was_made():
    node = Node(BLUE)
    majority = node.digest()
    node.execute(UPGRADE)
    node.execute(majority)
    with pytest.raises(StateDiffersError):
        node.execute(replace(majority, digest=majority.digest ^ (1 << 60)))


def test_a_leader_whose_log_differs_writes_the_digest_that_stops_it_to_the_log():
    majority = Node(UPGRADE, BLUE).digest()
    node = Node(UPGRADE, RED)
    check = ConsistencyCheck(context(), node.replica)
    check.handle("p1", Elected(FIRST, 0))
    check.handle("p1", node.execute(DigestRequest()).send_local[-1])
    for other in ("p2", "p3"):
        check.handle(other, StateDigest(majority.slot, majority.digest))
    assert check.handle("p1", Expired(CONSISTENCY_CHECK)).send_local == (Propose((majority,)),)
    with pytest.raises(LogDiffersError):
        node.execute(majority)


def test_a_diverged_state_is_not_reported_as_a_diverged_log():
    def after_put(value):
        put = Operations(1, 1, 0, KEY_VALUE, (encode(Put("key", value)),))
        return Node(UPGRADE, BLUE, OpenSession("c", 1, 1000), put)

    node = after_put(b"wrong")
    node.digest()
    with pytest.raises(StateDiffersError):
        node.execute(after_put(b"right").digest())


@pytest.mark.parametrize(("bit", "error"), [(61, LogDiffersError), (42, LogDiffersError), (22, NoMajorityDigestError)])
def test_a_replay_compares_the_log_and_the_results(bit, error):
    node = Node(UPGRADE, BLUE)
    majority = node.digest()
    value = encode_batch(FIRST, (replace(majority, digest=majority.digest ^ (1 << bit)),))
    node.store.write([Learned(LOG, 3, FIRST, value, 2, 0, ())], sync=True)
    with pytest.raises(error):
        node.restart()


HISTORY = (GREEN, UPGRADE, BLUE, BLUE, RED, GREEN, Trim(4, 1), GREEN)


@pytest.mark.parametrize("saved_count", range(len(HISTORY) + 1))
def test_a_restart_from_a_snapshot_of_any_slot_gives_the_same_digest(saved_count):
    node = Node(*HISTORY[:saved_count])
    node.save()
    for action in HISTORY[saved_count:]:
        node.execute(action)
    node.restart()
    assert node.replica.snapshots.saved_slot == saved_count
    assert node.digest() == Node(*HISTORY).digest()


def test_purged_slots_give_the_same_digest_in_a_replay_and_on_a_replica_that_lags():
    node = Node(*HISTORY)
    chosen = node.rows()
    purge = Purge(context(), node.store, node.replica)
    purge.handle("p1", Trimmed(node.replica.horizon))
    keep(node.store, purge.handle("p1", Expired(PURGE)))
    assert node.rows() != chosen
    lagging = Node()
    for row in node.rows():
        lagging.learn(Chosen(row.slot, row.ballot, row.value, numbering_of(row, 4, node.store)))
    node.restart()
    assert node.digest() == lagging.digest() == Node(*HISTORY).digest()


def test_slots_that_were_learned_without_state_give_the_same_digest():
    source = Node(*HISTORY[:3])
    source.save()
    for action in HISTORY[3:]:
        source.execute(action)
    node = Node()
    node.replica.is_without_state = True
    for row in source.rows():
        node.learn(Chosen(row.slot, row.ballot, row.value, numbering_of(row, 4, source.store)))
    for part in source.store.snapshot_file.saved():
        node.store.snapshot_file.save(part)
    node.restart()
    assert node.replica.snapshots.saved_slot == 3
    assert node.digest() == source.digest()
