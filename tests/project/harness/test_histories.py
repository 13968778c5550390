"""The chronicle records the results that clients get, and detects any single wrong one."""

from collections.abc import Callable, Iterator

import pytest
from msgspec.structs import replace

from redpaxos.client import Client
from redpaxos.decisions import Decision
from redpaxos.errors import IdUsedError, NotDoneError, RejectedError, UndecidedError
from redpaxos.kv import Condition, Delete, Found, Get, Item, Put, Subject, Written
from redpaxos.paxos.machines.kv.messages import KeyValueResult, decode_result
from redpaxos.rpc.commands import to_decision
from redpaxos.rpc.log_reader import LogReader
from tests.helpers.group import Group
from tests.helpers.histories import Chronicle


@pytest.fixture
def history() -> Chronicle:
    """Return a chronicle that no fixture checks."""
    return Chronicle()


@pytest.fixture
def client(history: Chronicle) -> Iterator[Client]:
    """Return a recorded client of three nodes."""
    group = Group(history)
    group.start()
    yield group.client
    group.stop()


def ask_everything(client: Client, wrong: Callable[[], None]) -> None:
    """Use every kind of read and write. Call `wrong` before the second half."""
    store = client.kv
    assert client.propose("a", id="one").revision == 1
    client.decide("colour", "red", id="two")
    store.put("k", "x")
    store.put("k", "y")
    store.put("other", "z")
    wrong()
    client.propose("b")
    client.propose("a", id="one")
    with pytest.raises(IdUsedError):
        client.propose("c", id="one")
    list(client.log())
    client.decide("colour", "blue")
    client.decision("colour")
    client.learned("colour")
    with pytest.raises(UndecidedError):
        client.decision("size")
    store.get("k")
    store.submit(Get("k")).result()
    list(store.items())
    store.ls("o", limit=0)
    store.cas("k", "never", revision=1)
    store.put("k", "y")
    store.txn([Condition("k", Subject.VALUE, "=", b"y")], [Put("k", b"after"), Delete("other")])
    store.get("k")
    store.delete_prefix("")
    store.get("k")


def test_the_results_of_a_cluster_are_linearizable(client: Client, history: Chronicle) -> None:
    ask_everything(client, lambda: None)
    with pytest.raises(RejectedError):
        client.kv.put("k", b"x" * 2_000_000)
    with pytest.raises(NotDoneError):
        client.kv.get("k", node="nobody", timeout=0.1)
    assert history.contradictions() == []


def decisions(corrupt: Callable[[Decision], Decision]) -> tuple[str, object]:
    """Return a patch that corrupts decisions of the log and of decrees."""
    return "redpaxos.client.to_decision", lambda entry, **flags: corrupt(to_decision(entry, **flags))


def results(corrupt: Callable[[KeyValueResult], KeyValueResult]) -> tuple[str, object]:
    """Return a patch that corrupts results of the key-value store."""
    return "redpaxos.rpc.kv_messages.decode_result", lambda body: corrupt(decode_result(body))


right_entries = LogReader.entries
OLD = Item("k", b"x", 1, 1, 1)
MUTANTS: dict[str, tuple[tuple[str, object], str]] = {
    "two proposals at one revision": (decisions(lambda good: replace(good, revision=1)), "log"),
    "another winner": (decisions(lambda good: replace(good, json=b'"green"')), "decree"),
    "a log in another order": (
        (
            "redpaxos.rpc.log_reader.LogReader.entries",
            lambda *given, **named: reversed(list(right_entries(*given, **named))),
        ),
        "log",
    ),
    "an old value": (
        results(lambda good: replace(good, items=(OLD,)) if isinstance(good, Found) and good.items else good),
        "key-value",
    ),
    "a key left out": (results(lambda good: replace(good, items=()) if isinstance(good, Found) else good), "key-value"),
    "two writes at one revision": (
        results(lambda good: Written(1) if isinstance(good, Written) else good),
        "key-value",
    ),
}


@pytest.mark.parametrize("mutant", MUTANTS.values(), ids=MUTANTS)
@pytest.mark.slow
def test_a_wrong_result_is_detected(
    client: Client, history: Chronicle, monkeypatch: pytest.MonkeyPatch, mutant: tuple[tuple[str, object], str]
) -> None:
    patch, model = mutant
    ask_everything(client, lambda: monkeypatch.setattr(*patch))
    assert any(f"not linearizable: {model}," in contradiction for contradiction in history.contradictions())
