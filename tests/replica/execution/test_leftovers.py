"""A replica frees the items of a large deletion in slices, and handles other messages in between."""

import pytest

from redpaxos.machines.kv.store import KeyValue
from redpaxos.protocol.effects import Effects
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.keys import KEY_VALUE, Delete, Put, Transaction, encode
from redpaxos.protocol.messages.local import Begin, Chosen, Expired
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.values import Action, CloseSession, OpenSession, Operations, Upgrade
from redpaxos.replica.execution.replica import FREE, Replica
from tests.helpers.node_context import FIRST, empty_store, end_cycle

DELETE = Delete("k", prefix=True)
REMOVALS: dict[str, Action] = {
    "prefix": Operations(1, 1, 0, KEY_VALUE, (encode(DELETE),)),
    "transaction": Operations(1, 1, 0, KEY_VALUE, (encode(Transaction((), (DELETE,), ())),)),
    "session": CloseSession(1),
}


class Node:
    """A replica whose session 1 has 5,000 ephemeral keys."""

    def __init__(self) -> None:
        self.storage, self.machine = empty_store(), KeyValue()
        self.replica = Replica(LOG, self.storage, {KEY_VALUE: self.machine})
        self.execute(Upgrade(RELEASE), OpenSession("c", 1, 1000))
        self.machine.enter_session(1)
        for number in range(5000):
            self.machine.execute(encode(Put(f"k{number}", b"", ephemeral=True)))

    def execute(self, *actions: Action) -> Effects:
        """Execute the next slot."""
        effects = self.replica.handle("n", Chosen(self.replica.next_slot, FIRST, encode_batch(FIRST, actions)))
        end_cycle(self.storage, self.replica, effects)
        return effects


def timers(effects: Effects) -> list[str]:
    return [timer.name for timer in effects.timers]


@pytest.mark.slow
@pytest.mark.parametrize("removal", REMOVALS)
def test_a_large_removal_is_freed_in_slices(removal: str) -> None:
    node = Node()
    assert timers(node.execute(REMOVALS[removal])) == [FREE]
    assert timers(node.execute()) == [], "later slots do not put the slice off"
    digest = node.machine.digest()
    assert [timers(node.replica.handle("n", Expired(FREE))) for _ in range(3)] == [[FREE], [FREE], []]
    assert (node.machine.leftover_count(), node.machine.digest()) == (0, digest)


def test_a_snapshot_waits_until_little_garbage_remains(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("redpaxos.replica.execution.snapshots.SNAPSHOT_LEFTOVER_COUNT", 4000)
    node = Node()
    node.execute(REMOVALS["prefix"])
    assert not node.replica.begin_saving().save
    node.replica.handle("n", Expired(FREE))
    assert node.replica.begin_saving().save


def test_cleanup_continues_after_an_in_process_restart() -> None:
    node = Node()
    node.execute(REMOVALS["prefix"])
    assert node.replica.resume_with(node.storage)
    assert timers(node.replica.handle("n", Begin())) == [FREE]


@pytest.mark.slow
def test_puts_free_garbage_faster_than_they_add_keys() -> None:
    node = Node()
    node.execute(REMOVALS["prefix"])
    node.machine.execute_some([encode(Put(f"new{number}", b"")) for number in range(2500)])
    assert node.machine.leftover_count() == 0
