"""After a large deletion, the leader compacts the history, and an idle node saves a small snapshot."""

from itertools import count

import msgspec
import pytest

from redpaxos.machines.kv import lifetimes
from redpaxos.machines.kv.store import KeyValue
from redpaxos.paxos.consensus.log_proposer import LogProposer
from redpaxos.protocol.ballot import END_SLOT, ZERO
from redpaxos.protocol.disks import Disk
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.keys import KEY_VALUE, Changed, Changes, Delete, Expiring, Put, encode
from redpaxos.protocol.messages.local import HEARTBEAT, Expired, Propose, StartCampaign, StepDown
from redpaxos.protocol.messages.replicas import SnapshotSaved
from redpaxos.protocol.messages.wire import Echo, Prepare, Promise
from redpaxos.protocol.slots.batch import decode_batch
from redpaxos.protocol.slots.reading import chosen_slot
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.values import CloseSession, Compact, OpenSession, Operations, Upgrade
from redpaxos.replica.assembly import assemble_proposer
from redpaxos.replica.execution import compaction
from redpaxos.replica.execution.replica import FREE
from redpaxos.replica.execution.snapshots import SAVE
from redpaxos.replica.execution.truncation import OBSOLETE
from tests.helpers.node_context import end_cycle
from tests.replica.requests.retention_node import Node

VALUE = bytes(4000)
KEYS = [f"key/{number:02}" for number in range(40)]
SMALL_BYTES = 4000


@pytest.fixture(autouse=True)
def small_sizes(monkeypatch):
    monkeypatch.setattr(compaction, "_LOST_BYTES", 20_000)
    monkeypatch.setattr(compaction, "_HISTORY_BYTES", 2000)


class Leader(Node):
    """A leader with a full store, all of which is in its snapshot."""

    def __init__(self, write=lambda key: Put(key, VALUE), *, saves=True):
        super().__init__(assemble_proposer, "p1")
        self.numbers = count(1)
        self.lead()
        self.receive(Propose((Upgrade(RELEASE), OpenSession("c", 1, 10**7))))
        self.execute(*map(write, KEYS))
        self.idle(0)
        if saves:
            self.save()

    @property
    def kv(self):
        return self.replica.executor.key_value

    @property
    def snapshot_bytes(self):
        return sum(len(part.content) for part in self.store.snapshot_file.saved())

    def lead(self):
        prepare = next(said for said in self.receive(StartCampaign(ZERO)) if isinstance(said, Prepare))
        for acceptor in ("a1", "a2"):
            self.receive(Promise(prepare.ballot, self.replica.next_slot, END_SLOT, ()), acceptor)

    def execute(self, *commands):
        for command in commands:
            self.receive(Propose((Operations(1, next(self.numbers), 0, KEY_VALUE, (encode(command),)),)))

    def receive(self, message, source="p1"):
        """Also save the parts of snapshots, as an actor does."""
        if message in (Expired(SAVE), Expired(OBSOLETE)):
            for part in end_cycle(self.store, self.roles, self.roles.handle(source, message)).save:
                self.store.snapshot_file.save(part)
            return []
        return super().receive(message, source)

    def save(self):
        effects = self.replica.begin_saving()
        while effects.save:
            self.store.snapshot_file.save(*effects.save)
            effects = self.replica.snapshots.save_more()
        self.replica.flush()

    def idle(self, seconds):
        """Let time pass, with a heartbeat each second. Another node has a snapshot of everything."""
        for second in range(seconds + 1):
            self.context.time.milliseconds += 1000 * bool(second)
            for timer in (HEARTBEAT, FREE, OBSOLETE, SAVE, SAVE, SAVE, SAVE, SAVE):
                self.receive(Expired(timer))
            for acceptor in ("a1", "a2"):
                self.receive(Echo(self.roles.role(LogProposer).phase.ballot), acceptor)
            self.receive(SnapshotSaved(self.replica.next_slot, 0, 0, disk=Disk("a1")), "a1")

    def watch_from(self, revision):
        """Return what a watch would get from a node that started from a snapshot of the current state."""
        restarted = KeyValue()
        restarted.restore(self.kv.snapshot())
        return page_of(restarted, Changes("", revision))


def page_of(store, question):
    return msgspec.msgpack.decode(store.query(encode(question)), type=Changed)


def watched_keys(store, first_revision, prefix=""):
    """Return the keys of all changes that a watch gets in pages of two, or None if it has lost some."""
    keys = []
    page = page_of(store, Changes(prefix, first_revision, 0, 2))
    while page.changes:
        keys += [change.key for change in page.changes]
        page = page_of(store, Changes(prefix, page.next_revision, page.next_skip, 2))
    return None if page.lost else keys


@pytest.mark.parametrize(
    ("write", "removal"),
    [
        (lambda key: Put(key, VALUE), lambda node: node.execute(Delete("key/", prefix=True))),
        (lambda key: Put(key, VALUE), lambda node: node.execute(*map(Delete, KEYS))),
        (lambda key: Put(key, VALUE), lambda node: node.execute(*(Put(key, b"") for key in KEYS))),
        (lambda key: Put(key, VALUE, ephemeral=True), lambda node: node.receive(Propose((CloseSession(1),)))),
        (lambda key: Expiring(Put(key, VALUE), 2), lambda node: None),
    ],
    ids=["by prefix", "one by one", "emptied", "with the session", "expired"],
)
def test_an_idle_node_soon_has_removed_values_in_neither_snapshot_nor_log(write, removal):
    node = Leader(write)
    assert node.snapshot_bytes > 2 * len(KEYS) * len(VALUE)
    removal(node)
    node.idle(20)
    assert node.snapshot_bytes < SMALL_BYTES
    assert VALUE not in node.stored()
    slot, digest = node.replica.next_slot, node.kv.digest()
    node.idle(20)
    node.restart()
    assert (node.replica.next_slot, node.kv.digest()) == (slot, digest)


def test_a_slow_watch_misses_nothing_at_a_node_that_has_not_restarted():
    node = Leader()
    node.execute(Delete("key/", prefix=True))
    node.idle(20)
    node.execute(Put("later", VALUE))
    assert node.watch_from(1).lost
    assert watched_keys(node.kv, 1) == [*KEYS, *KEYS, "later"]
    assert watched_keys(node.kv, 1, "later") == ["later"]


def store_that_compacts_after_each_put():
    store = KeyValue(history_count=10)
    for key in KEYS[:30]:
        store.execute(encode(Put(key, b"")))
        store.compact(store.revision + 1)
    return store


def test_compacted_changes_have_the_limits_of_the_history():
    store = store_that_compacts_after_each_put()
    assert watched_keys(store, 21) == KEYS[20:30]
    assert watched_keys(store, 20) is None


@pytest.mark.parametrize(
    "commands", [[Put("more", b"")] * 13, [Delete("key/", prefix=True)]], ids=["writes", "one large removal"]
)
def test_a_watch_does_not_skip_dropped_changes_after_compacted_ones(commands):
    store = store_that_compacts_after_each_put()
    for command in commands:
        store.execute(encode(command))
    assert page_of(store, Changes("", 30)).lost


def test_a_snapshot_has_the_history_for_five_seconds_and_later_changes_stay():
    node = Leader()
    node.execute(Delete("key/", prefix=True))
    node.idle(4)
    assert not node.watch_from(1).lost
    node.execute(Put("later", VALUE))
    node.idle(2)
    assert node.watch_from(len(KEYS)).lost
    assert [change.key for change in node.watch_from(node.kv.revision).changes] == ["later"]


def test_a_small_history_stays_whole_and_an_emptied_one_keeps_the_revision():
    node = Leader()
    node.kv.compact(node.kv.history_start_for(10**9))
    assert not node.watch_from(1).lost
    node.kv.compact(len(KEYS) + 100)
    assert node.watch_from(len(KEYS)).lost
    assert node.watch_from(len(KEYS) + 1) == Changed((), len(KEYS) + 1, 0)


def test_a_state_that_only_changes_or_loses_little_keeps_its_history():
    node = Leader()
    for key in KEYS[:10]:
        node.execute(Delete(key), Put(f"next {key}", VALUE))
        node.idle(1)
    node.execute(*map(Delete, KEYS[-9:]))
    node.idle(10)
    assert not node.watch_from(1).lost


@pytest.mark.parametrize("saves", [True, False], ids=["from a snapshot", "from the log"])
def test_a_restart_right_after_the_removal_does_not_forget_to_compact(saves):
    node = Leader(saves=False)
    node.execute(Delete("key/", prefix=True))
    if saves:
        node.save()
    node.restart()
    node.lead()
    node.idle(20)
    assert 0 < node.snapshot_bytes < SMALL_BYTES


def test_the_ttls_of_deleted_keys_are_removed_in_slices(monkeypatch):
    monkeypatch.setattr(lifetimes, "_ORPHAN_COUNT", 15)
    node = Leader(lambda key: Expiring(Put(key, VALUE), 5000))
    node.execute(Expiring(Put("stays", b""), 5000), Delete("key/", prefix=True))
    node.idle(6)
    assert 1 < len(node.kv.lifetimes.by_key) < len(KEYS)
    node.idle(5)
    assert list(node.kv.lifetimes.by_key) == ["stays"]
    assert node.snapshot_bytes < SMALL_BYTES


def test_a_deposed_leader_does_not_compact():
    deposed = Leader()
    deposed.execute(Delete("key/", prefix=True))
    deposed.receive(StepDown())
    for _ in range(10):
        deposed.context.time.milliseconds += 1000
        deposed.receive(Expired(HEARTBEAT))
    assert not deposed.watch_from(1).lost


def test_readers_of_slots_are_not_shown_a_compaction():
    node = Leader()
    node.receive(Propose((Compact(1, 0),)))
    (learned,) = node.store.learned(LOG, node.replica.next_slot - 1, 0)
    assert decode_batch(learned.value).actions == (Compact(1, 0),)
    assert decode_batch(chosen_slot(learned, node.store, ()).value).actions == ()
