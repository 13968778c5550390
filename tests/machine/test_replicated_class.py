"""A plain class on nodes, called through proxies."""

import asyncio
import io
import pickle
from contextlib import ExitStack
from copy import copy
from datetime import date
from typing import TypedDict

import pytest

import redpaxos.asyncio
from redpaxos.admin.backup.directories import back_up_directories
from redpaxos.admin.backup.file import BackupFile
from redpaxos.admin.backup.restore import restore_backup
from redpaxos.admin.backup.source import take_backup
from redpaxos.client import Client
from redpaxos.errors import CommandRaisedError, NotDoneError, RejectedError
from redpaxos.machine import MachineClient, read
from redpaxos.node import Node, NodeConfig, disk_stores
from redpaxos.simulation import Simulate
from redpaxos.transport.memory import MemoryHub, MemoryTransport
from tests.helpers.cluster import DEADLINE_SECONDS, eventually
from tests.helpers.machines import Averages, Sum


class FullError(Exception):
    def __init__(self, *, limit):
        super().__init__(f"at most {limit}")
        self.limit = limit


class Notes:
    class OwnError(KeyError): ...

    lines: list[str] = []  # noqa: RUF012

    def add(self, line: str, times: int = 1) -> list[str]:
        self.lines += [line] * times
        return self.lines

    def fail(self, name: str) -> None:
        self.lines.append(name)
        errors = {
            "full": FullError(limit=3),
            "own": self.OwnError(),
            "denied": PermissionError("no"),
            "exit": SystemExit(),
        }
        raise (errors | {"not done": NotDoneError(), "foreign": pickle.PickleError()})[name]

    @read
    def line(self, place: int) -> str:
        return self.lines[place]


class LaterNotes(Notes):
    def clear(self) -> None:
        self.lines = []


@pytest.fixture
def start(tmp_path):
    """Return a function that starts a one-node cluster, and returns the node and a client."""
    with ExitStack() as stack:

        def start(name, **machines):
            hub, config = MemoryHub(), NodeConfig("n1", name, ("n1",))
            node = Node(
                config, MemoryTransport(hub), disk_stores(tmp_path / name, config), machines=tuple(machines.items())
            )
            node.start()
            stack.callback(node.stop)
            client = stack.enter_context(Client(MemoryTransport(hub), name, timeout=DEADLINE_SECONDS))
            eventually(lambda: client.status() and client.cluster_id)
            return node, client

        yield start


def test_a_proxy_has_the_methods_and_its_results_are_copies(start):
    _, client = start("one", notes=Notes)
    notes = client.machine("notes").proxy(Notes)
    notes.add("a").clear()
    assert (notes.add(times=2, line="b"), notes.line(0), dir(notes)) == (["a", "b", "b"], "a", ["add", "fail", "line"])

    async def awaited():
        notes = redpaxos.asyncio.MachineClient(client.machine("notes")).proxy(Notes)
        with pytest.raises(FullError):
            await notes.fail("full")
        return await notes[Notes.line](3)

    assert asyncio.run(awaited()) == "full"


def test_a_call_that_does_not_fit_stays_out_of_the_log(start, monkeypatch):
    monkeypatch.setattr(MachineClient, "call", lambda *_, **__: pytest.fail("a command was sent"))
    _, client = start("one", notes=Notes, total=Sum)
    notes = client.machine("notes").proxy(LaterNotes)
    for wrong in (lambda: notes.add(7), lambda: notes.add("a", "2"), lambda: notes.add("a", colour=1), notes.add):
        with pytest.raises(TypeError, match=r"add\(\) was not called") as caught:
            wrong()
        assert isinstance(caught.value, RejectedError)
    with pytest.raises(RejectedError, match="no such method"):
        notes.clear()
    with pytest.raises(RejectedError, match="not a replicated class"):
        client.machine("total").proxy(Notes).add("a")
    with pytest.raises(RejectedError, match="not a replicated class"):
        client.machine("total").proxy(int)
    with pytest.raises(AttributeError):
        notes.lines = []
    assert not hasattr(notes, "lines")


def test_the_caller_gets_the_exceptions_that_the_class_knows_and_can_tell_that_the_command_ran(start):
    notes = start("one", notes=Notes)[1].machine("notes").proxy(Notes)
    kinds = {"full": FullError, "own": Notes.OwnError, "denied": PermissionError, "foreign": pickle.PickleError}
    for name, kind in kinds.items():
        with pytest.raises(kind) as caught:
            notes.fail(name)
        assert isinstance(caught.value, CommandRaisedError)
        assert (copy(caught.value).type_name, notes.line(-1)) == (kind.__name__, name)
        assert str(caught.value) == caught.value.text
        assert caught.value.__notes__[-1].startswith("the command ran")
    for name in ("exit", "not done"):
        with pytest.raises(CommandRaisedError) as caught:
            notes.fail(name)
        assert type(caught.value) is CommandRaisedError
    with pytest.raises(IndexError, match="out of range") as caught:
        notes.line(99)
    assert isinstance(caught.value, RejectedError)


class Receipt(TypedDict):
    name: str


class Shelf:
    counts: dict[str, int] = {}  # noqa: RUF012

    def put(self, name: str) -> dict[str, int]:
        self.counts[name] = 1
        return self.counts

    def put_and_return_day(self, name: str) -> Receipt:
        self.counts[name] = 1
        return {"name": name, "day": date(2030, 1, 1)}

    def overfill(self) -> None:
        raise FullError(limit=self.counts)

    @read
    def check(self) -> None:
        raise FullError(limit=3)


def test_a_call_whose_result_would_arrive_as_another_value_is_undone(start):
    shelf = start("one", shelf=Shelf)[1].machine("shelf").proxy(Shelf)
    with pytest.raises(TypeError, match="a key would be lost; the call was undone") as caught:
        shelf.put_and_return_day("a")
    assert isinstance(caught.value, RejectedError)
    assert shelf.put("b") == {"b": 1}


def test_the_attributes_of_an_exception_reach_the_caller(start):
    shelf = start("one", shelf=Shelf)[1].machine("shelf").proxy(Shelf)
    shelf.put("a")
    for method, limit, outcome in [(shelf.overfill, {"a": 1}, CommandRaisedError), (shelf.check, 3, RejectedError)]:
        with pytest.raises(FullError) as caught:
            method()
        assert (caught.value.limit, caught.value.args) == (limit, (f"at most {limit}",))
        assert isinstance(caught.value, outcome)


@pytest.mark.slow
def test_the_simulator_takes_a_class():
    summary = Simulate()(
        Notes,
        [lambda notes: notes.add("a"), lambda notes: notes.fail("full")],
        [lambda notes: notes.line(3)],
        seeds=[1],
    )
    assert summary.outcomes["DONE"] > 0
    with pytest.raises(ValueError, match="belongs in questions"):
        Simulate()(Notes, [lambda notes: notes.line(0)])


def test_a_backup_that_would_lack_a_machine_writes_nothing_unless_that_is_allowed(start, tmp_path):
    _, client = start("one", notes=Notes, averages=Averages)
    client.machine("averages").call(b"2")
    stream = io.BytesIO()
    for target in (stream, tmp_path / "file"):
        with pytest.raises(RejectedError, match=r"would lack these state machines: averages\. Node n1 cannot restore"):
            take_backup(client, "one", target, force=True)
    assert (stream.getvalue(), [path.name for path in tmp_path.iterdir()]) == (b"", ["one"])
    header, _ = take_backup(client, "one", stream, allow_missing_machines=True)
    assert (header.machines, header.machines_left_out) == (("notes",), ("averages",))


@pytest.mark.slow
def test_backups_carry_machines_of_both_kinds(start, tmp_path):
    """Starts four clusters."""
    machines = {"notes": Notes, "total": Sum}
    node, old = start("old", **machines)
    old.machine("notes").proxy(Notes).add("long" * 250, 400)
    old.machine("total").call(b"42")
    take_backup(old, "old", running := io.BytesIO())
    backup = BackupFile(running)
    assert (backup.header.machines, backup.header.machines_left_out) == (("notes", "total"), ())
    with pytest.raises(RejectedError, match=r"other data \(state machines\)"):
        restore_backup(old, backup)

    _, lacking = start("lacking", notes=Notes)
    with pytest.raises(RejectedError, match=r"the nodes lack \(total\)"):
        restore_backup(lacking, backup)
    lacking.kv.put("no restore", "has begun")

    node, new = start("new", **machines | {"notes": LaterNotes})
    assert restore_backup(new, backup, timeout=DEADLINE_SECONDS)
    assert (len(new.machine("notes").proxy(Notes).add("more")), new.machine("total").call(b"1")) == (401, b"43")

    new.close()
    node.stop()
    assert back_up_directories([tmp_path / "new"], "new", io.BytesIO(), allow_missing_machines=True)[0].machines == ()
    back_up_directories([tmp_path / "new"], "new", stopped := io.BytesIO(), machines=tuple(machines.items()))
    _, last = start("last", **machines)
    assert restore_backup(last, BackupFile(stopped), timeout=DEADLINE_SECONDS)
    assert (last.machine("notes").proxy(Notes).line(-1), last.machine("total").ask(b"")) == ("more", b"43")
