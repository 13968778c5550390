"""`redpaxos log slots`: every kind of action as text and as JSON. tests/cli/test_commands.py runs it on a cluster."""

import json
from typing import Any

import pytest

from redpaxos.cli.slot_printer import SlotPrinter
from redpaxos.protocol.messages.keys import (
    Add,
    ClaimFree,
    CompareAndSet,
    Condition,
    Delete,
    Free,
    Get,
    KeyValueCommand,
    Put,
    Range,
    Subject,
    Transaction,
    encode,
)
from redpaxos.protocol.values import CloseSession, DigestRequest, MajorityDigest, OpenSession, Operations
from redpaxos.rpc.log_reader import LoggedAction, LoggedCommand, LoggedSlot

Capture = pytest.CaptureFixture[str]


def text(capsys: Capture, *actions: LoggedCommand | LoggedAction, first_slot: int = 0) -> list[str]:
    """Return the printed lines without their slot and ballot."""
    SlotPrinter(first_slot, as_json=False).show(LoggedSlot(first_slot, (2, "n1"), actions))
    lines = capsys.readouterr().out.splitlines()
    place = f"{first_slot:>6}  "
    assert all(line.startswith(place) and line.endswith("ballot 2.n1") for line in lines)
    return [line.removeprefix(place).removesuffix("ballot 2.n1").rstrip() for line in lines]


def records(capsys: Capture, *actions: LoggedCommand | LoggedAction, first_slot: int = 0) -> list[dict[str, Any]]:
    """Return the printed JSON objects without their slot and ballot."""
    SlotPrinter(first_slot, as_json=True).show(LoggedSlot(first_slot, (2, "n1"), actions))
    found = [json.loads(line) for line in capsys.readouterr().out.splitlines()]
    assert {(record.pop("slot"), *record.pop("ballot")) for record in found} == {(first_slot, 2, "n1")}
    return found


def operation(command: KeyValueCommand | bytes, machine: str = "kv") -> Operations:
    """Return a command as operation 7 of session 3."""
    return Operations(3, 7, 0, machine, (command if isinstance(command, bytes) else encode(command),))


TRANSACTION = Transaction(
    (Condition("a", Subject.VERSION, ">", 0), Condition("b", Subject.VALUE, "!=", b"x")), (Put("a", b"1"),), (Get("a"),)
)
TRANSACTION_JSON = {
    "if": [["version", "a", ">", 0], ["value", "b", "!=", "x"]],
    "then": [["put", "a", "1"]],
    "else": [["get", "a"]],
}


@pytest.mark.parametrize(
    ("command", "words", "arguments"),
    [
        (Put("k1", b"two words"), ["put", "k1", "two words"], "put k1 'two words'"),
        (Put("", b"line\n"), ["put", "", "line\n"], "put '' 'line\\x0a'"),
        (Put("k1", b"\xff"), ["put", "k1", {"base64": "/w=="}], 'put k1 {"base64": "/w=="}'),
        (Delete("k1"), ["delete", "k1"], "del k1"),
        (Delete("k", prefix=True), ["delete-prefix", "k"], "del --prefix k"),
        (CompareAndSet("k1", 4, b"v"), ["cas", "k1", 4, "v"], "cas k1 v --revision 4"),
        (CompareAndSet("k1", 4, None), ["cas", "k1", 4, None], "cas k1 --delete --revision 4"),
        (Get("k1"), ["get", "k1"], "get k1"),
        (Range("k"), ["ls", "k"], "ls k"),
        (Range("k", "m"), ["range", "k", "m"], "range k m"),
        (Add("n", -2), ["add", "n", -2], "add n -2"),
        (
            ClaimFree(Free("a", "b"), b"ann"),
            ["claim", "a", "b", {"limit": 1, "holder": "ann"}],
            'claim a b {"limit": 1, "holder": "ann"}',
        ),
        (TRANSACTION, ["txn", TRANSACTION_JSON], f"txn '{json.dumps(TRANSACTION_JSON)}'"),
        (b"rubbish", "rubbish", "rubbish"),
    ],
)
def test_an_operation_is_printed_as_arguments_of_the_command_line(
    capsys: Capture, command: KeyValueCommand | bytes, words: object, arguments: str
) -> None:
    assert text(capsys, operation(command)) == [f"{arguments}  session 3, number 7"]
    assert records(capsys, operation(command)) == [
        {"kind": "operation", "session": 3, "number": 7, "machine": "kv", "command": words}
    ]


def test_an_operation_of_another_machine_is_printed_as_text_or_base64(capsys: Capture) -> None:
    assert text(capsys, operation(b"ann", "votes")) == ["votes: ann  session 3, number 7"]
    assert records(capsys, operation(b"\xff", "votes"))[0]["command"] == {"base64": "/w=="}


def test_each_operation_of_a_range_has_its_own_line(capsys: Capture) -> None:
    operations = Operations(3, 7, 0, "votes", (b"ann", b"bob"))
    assert text(capsys, operations) == ["votes: ann  session 3, number 7", "votes: bob  session 3, number 8"]


def test_sessions_are_numbered_only_if_the_log_is_read_from_its_start(capsys: Capture) -> None:
    opened, closed, alive = OpenSession("client-1", 99, 60_000), CloseSession(2), Operations(1, 4, 0, "", (b"",))
    assert text(capsys, opened, opened, alive, closed) == [
        "open a session for client-1  session 1  expires after 60 s of inactivity",
        "open a session for client-1  session 2  expires after 60 s of inactivity",
        "keep the session alive  session 1",
        "close the session  session 2",
    ]
    assert text(capsys, opened, first_slot=5) == ["open a session for client-1  expires after 60 s of inactivity"]
    assert records(capsys, opened, alive, closed, first_slot=5) == [
        {"kind": "open", "session": None, "client": "client-1", "expiry_seconds": 60.0},
        {"kind": "keep-alive", "session": 1, "number": 4},
        {"kind": "close", "session": 2},
    ]


def test_a_value_has_a_revision_unless_its_id_was_already_in_the_log(capsys: Capture) -> None:
    commands = LoggedCommand(4, "", b'{"a": 1}'), LoggedCommand(0, "x\n", b'"again"')
    skipped = '"again"  its id was already in the log, or a condition failed  id x\\x0a'
    assert text(capsys, *commands) == ['{"a": 1}  revision 4', skipped]
    assert records(capsys, *commands) == [
        {"kind": "value", "revision": 4, "id": None, "value": {"a": 1}},
        {"kind": "value", "revision": None, "id": "x\n", "value": "again"},
    ]


def test_the_consistency_check_of_replicas_is_printed_too(capsys: Capture) -> None:
    assert text(capsys, DigestRequest(), MajorityDigest(6, 99)) == [
        "digest request: do all replicas have the same state?",
        "majority digest: most replicas have the same state after slot 6",
    ]
    assert records(capsys, DigestRequest(), MajorityDigest(6, 99)) == [
        {"kind": "audit"},
        {"kind": "finding", "audited_slot": 6, "digest": 99},
    ]


def test_an_empty_slot_is_a_noop(capsys: Capture) -> None:
    assert (text(capsys), records(capsys)) == (["noop"], [{"kind": "noop"}])


def test_sessions_have_no_number_after_a_gap_of_truncated_slots(capsys: Capture) -> None:
    printer = SlotPrinter(0, as_json=True)
    for slot in (0, 1, 5):
        printer.show(LoggedSlot(slot, (2, "n1"), (OpenSession("c", 1, 1000),)))
    assert [json.loads(line)["session"] for line in capsys.readouterr().out.splitlines()] == [1, 2, None]
