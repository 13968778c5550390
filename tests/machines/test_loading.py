"""Users' machines are exported from one replica as images, and loaded into another through the log."""

import msgspec
import pytest
from msgspec.msgpack import encode

from redpaxos.classes.replicated import methods_of
from redpaxos.classes.wrapping import as_machine, wrapping_classes
from redpaxos.machines.kv.store import KeyValue
from redpaxos.machines.loading import LOADER, Image, LoadPiece
from redpaxos.machines.raised import Raised
from redpaxos.paxos.context import NodeContext
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.backups import ReadBackup, Section
from redpaxos.protocol.messages.keys import KEY_VALUE, Put, Restore
from redpaxos.protocol.messages.local import Chosen
from redpaxos.protocol.quorum import Quorum
from redpaxos.protocol.slots.batch import encode_batch
from redpaxos.protocol.store.formats import RELEASE
from redpaxos.protocol.values import Batch, OpenSession, Operations, Upgrade
from redpaxos.replica.execution.executor import Executor
from redpaxos.replica.execution.replica import Replica
from redpaxos.replica.requests.backups import BackupHandler
from tests.classes.classes import Host
from tests.classes.shop import Shop, run
from tests.helpers.handlers import open_barrier
from tests.helpers.node_context import FIRST, Unsaved, empty_store

MACHINES = ((KEY_VALUE, KeyValue), ("shop", Shop), ("store", KeyValue))


class Node:
    def __init__(self, release=RELEASE, machines=MACHINES):
        self.replica = Replica(LOG, empty_store(), {name: as_machine(name, make()) for name, make in machines})
        self.handler = BackupHandler(
            NodeContext("n1", Quorum(frozenset(), 0, 0), machines=wrapping_classes(machines)),
            empty_store(),
            self.replica,
            None,
            open_barrier(),
        )
        self.executor, self.number = self.replica.executor, 0
        self.replica.handle(
            "n1", Chosen(0, FIRST, encode_batch(FIRST, (Upgrade(release), OpenSession("c", 1, 10_000))))
        )
        self.session = 1

    def call(self, machine, command):
        self.number += 1
        body = command if isinstance(command, bytes) else encode(command)
        ((_, result),) = self.executor.execute(
            self.number, Batch(FIRST, (Operations(self.session, self.number, self.number, machine, (body,)),))
        )
        return Raised.in_reason(result.bodies[0])

    def read(self, section):
        return self.handler.handle("c", ReadBackup(7, 0, section)).send[0].message

    def images(self):
        self.read(Section.MOMENT)
        return msgspec.msgpack.decode(self.read(Section.MACHINES).images, type=dict[str, Image])

    def restart(self):
        parts = list(self.executor.snapshot(self.number))
        self.executor = Executor({name: as_machine(name, make()) for name, make in MACHINES})
        self.executor.restore(parts)


@pytest.fixture
def image():
    node = Node()
    node.call("shop", methods_of(Shop)["add"].encode("saved"))
    node.read(Section.MOMENT)
    node.call("shop", methods_of(Shop)["add"].encode("later"))
    return node.images()["shop"]


@pytest.fixture
def restoring():
    node = Node()
    node.call(KEY_VALUE, Restore("x", 0))
    return node


def test_a_backed_up_machine_is_loaded_once_across_restarts(image, restoring):
    whole = encode(image)
    pieces = [
        LoadPiece("shop", 0, whole[:5], False),
        LoadPiece("shop", 1, whole[5:9], False),
        LoadPiece("shop", 2, whole[9:], True),
    ]
    for piece in (*pieces[:2], *pieces, *pieces):
        assert restoring.call(LOADER, piece) is None
        restoring.restart()
    assert run(restoring.executor.machines["shop"], "names") == ["saved"]


def test_the_loader_rejects_pieces_that_would_lose_or_corrupt_state(image, restoring):
    piece = LoadPiece("shop", 0, encode(image), True)
    assert "no restore" in Node().call(LOADER, piece).text
    assert "no restore" in restoring.call(LOADER, LoadPiece("shop", 1, b"", True)).text
    assert "another digest" in restoring.call(LOADER, LoadPiece("shop", 0, encode(Image(1, [], [], True)), True)).text
    Host(Shop, restoring.executor.machines["shop"]).call("spoil", "self.anything = 1")
    assert "other data" in restoring.call(LOADER, piece).text


def test_the_leader_proposes_no_command_for_a_machine_during_a_restore(restoring):
    assert [bool(restoring.executor.refusal(name)) for name in ("shop", KEY_VALUE, LOADER)] == [True, False, False]
    assert (Node().executor.refusal("shop"), Node(3).executor.refusal(LOADER)) == (
        "",
        f"no state machine is called {LOADER!r}",
    )


def test_a_restore_removes_the_session_state_of_a_machine():
    node, store = Node(), KeyValue()
    node.call("store", Put("lock", b"", ephemeral=True))
    node.call("store", Put("kept", b""))
    store.turn_to(RELEASE)
    node.images()["store"].load_into(store)
    assert [key.key for key in store.freeze(0).items] == ["kept"]


def test_a_backup_has_a_class_whose_changes_are_in_the_log_and_a_machine_that_knows_no_releases():
    class Still(Unsaved):
        execute = query = waiter = print

    machines = (*MACHINES, ("still", Still))
    node = Node(machines=machines)
    Host(Shop, node.executor.machines["shop"]).call("spoil", "self.anything = 2**70")
    images = node.images()
    restored = Node(machines=machines)
    restored.call(KEY_VALUE, Restore("x", 0))
    assert restored.call(LOADER, LoadPiece("shop", 0, encode(images["shop"]), is_last=True)) is None
    assert Host(Shop, restored.executor.machines["shop"]).read("names", "assert self.anything == 2**70") == []
    assert "still" in images


def test_a_backup_excludes_unrestorable_machines():
    node = Node()
    node.call("shop", methods_of(Shop)["spoil"].encode("self.rate = 'high'"))
    assert list(node.images()) == ["store"]


def test_a_backup_has_the_machines_of_a_replica_that_has_not_executed_its_upgrade():
    old = Node(3)
    old.call("shop", methods_of(Shop)["add"].encode("saved"))
    restored = Node()
    restored.call(KEY_VALUE, Restore("x", 0))
    assert restored.call(LOADER, LoadPiece("shop", 0, encode(old.images()["shop"]), is_last=True)) is None
    assert run(restored.executor.machines["shop"], "names") == ["saved"]
