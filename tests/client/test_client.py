"""The client: arguments that it rejects locally, and how it handles responses, losses and timeouts."""

import pickle
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from types import SimpleNamespace
from typing import Any, NoReturn

import pytest
from msgspec import Raw

from redpaxos.actors import Acceptor, Learner, Proposer, memory_network
from redpaxos.client import Client, thread_of
from redpaxos.decisions import Decision
from redpaxos.errors import IdUsedError, NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.kv import CompareAndSet, Condition, Put, Subject, Written
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.messages.log import ReadSelection, SelectedPage
from redpaxos.protocol.messages.reads import Answer, Read
from redpaxos.protocol.messages.wire import LogPage, ReadLog, WireMessage
from redpaxos.protocol.values import Entry
from redpaxos.transport.base import PayloadTooLargeError
from redpaxos.transport.memory import MemoryHub, MemoryTransport
from tests.helpers.cluster import Cluster
from tests.helpers.group import Group
from tests.helpers.scripted import script

pytest_plugins = ["redpaxos.simulation.pytest_plugin"]

LONG = "i" * 129
HALF = "\udcff"
OUT_OF_RANGE: dict[str, Callable[[Client], object]] = {
    "id": lambda client: client.propose(1, id=HALF),
    "empty id": lambda client: client.propose(1, id=""),
    "empty id of a decree": lambda client: client.decide("colour", 1, id=""),
    "long id": lambda client: client.propose(1, id=LONG),
    "long id of a decree": lambda client: client.decide("colour", 1, id=LONG),
    "long name": lambda client: client.decide(LONG, 1),
    "no name": lambda client: client.decision(""),
    "long name to learn": lambda client: client.learned(LONG),
    "decree": lambda client: client.decide(HALF, 1),
    "question": lambda client: client.decision(HALF),
    "learned": lambda client: client.learned(HALF),
    "log from 0": lambda client: list(client.log(0)),
    "log from below": lambda client: list(client.log(-1)),
    "log from beyond": lambda client: list(client.log(2**62 - 1)),
    "log from a fraction": lambda client: list(client.log(1.5)),
    "slots from a fraction": lambda client: list(client.slots(1.5)),
    "log of a number": lambda client: list(client.log(node=1)),
    "get from a number": lambda client: client.kv.get("k", node=1),
    "log of a node": lambda client: list(client.log(node=HALF)),
    "cas": lambda client: client.kv.cas("k", b"", revision=2**70),
    "submit": lambda client: client.kv.submit(CompareAndSet("k", 2**70, None)),
    "cas below": lambda client: client.kv.cas("k", b"", revision=-1),
    "value": lambda client: client.kv.put("k", HALF),
    "number": lambda client: client.kv.put("k", 5),  # type: ignore[arg-type]
    "key that is none": lambda client: client.kv.put(None, b""),  # type: ignore[arg-type]
    "relation": lambda client: client.kv.txn([Condition("k", Subject.VALUE, "==", b"")], []),  # type: ignore[arg-type]
    "value as a number": lambda client: client.kv.txn([Condition("k", Subject.VALUE, "=", 7)], []),
    "version as text": lambda client: client.kv.txn([Condition("k", Subject.VERSION, "=", b"7")], []),
    "command": lambda client: client.machine("votes").call("ann"),  # type: ignore[arg-type]
    "question to a machine": lambda client: client.machine("votes").ask("ann"),  # type: ignore[arg-type]
    "limit": lambda client: client.kv.ls(limit=2**70),
    "limit below": lambda client: client.kv.ls(limit=-1),
    "watch": lambda client: list(client.kv.watch("", 2**70)),
    "machine": lambda client: client.machine(HALF),
}


@pytest.mark.parametrize("ask", OUT_OF_RANGE.values(), ids=OUT_OF_RANGE)
def test_arguments_that_cannot_be_encoded_are_refused_without_a_node(ask: Callable[[Client], object]) -> None:
    with Client(MemoryTransport(MemoryHub()), "test") as client, pytest.raises(RejectedError):
        ask(client)


LARGE = "x" * (9 << 20)
TOO_LARGE: dict[str, Callable[[Client], object]] = {
    "propose": lambda client: client.propose(LARGE),
    "decide": lambda client: client.decide("colour", LARGE),
    "put": lambda client: client.kv.put("k", LARGE),
    "call": lambda client: client.machine("sum").call(LARGE.encode()),
    "ask": lambda client: client.machine("sum").ask(LARGE.encode()),
}


@pytest.mark.parametrize("ask", TOO_LARGE.values(), ids=TOO_LARGE)
def test_arguments_larger_than_a_frame_are_refused_without_a_node(ask: Callable[[Client], object]) -> None:
    with (
        Client(MemoryTransport(MemoryHub()), "test") as client,
        pytest.raises(RejectedError, match="at most 1048576 bytes, or up to 8388608"),
    ):
        ask(client)


def test_a_message_that_the_transport_refuses_is_not_done(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(message: WireMessage) -> NoReturn:
        raise PayloadTooLargeError

    script(monkeypatch, refuse)
    with Client(MemoryTransport(MemoryHub()), "test") as client, pytest.raises(NotDoneError):
        client.propose(1, timeout=0.2)


def test_an_unknown_outcome_stays_unknown_when_a_retry_is_not_done(monkeypatch: pytest.MonkeyPatch) -> None:
    is_refusing = False

    def take(message: WireMessage) -> None:
        if is_refusing:
            raise PayloadTooLargeError

    script(monkeypatch, take)
    with Client(MemoryTransport(MemoryHub()), "test") as client:
        with pytest.raises(OutcomeUnknownError, match="retry with id pay-7"):
            client.propose(100, id="pay-7", timeout=0.2)
        is_refusing = True
        with pytest.raises(OutcomeUnknownError, match="an earlier request with id pay-7 may have succeeded"):
            client.propose(100, id="pay-7", timeout=0.2)
        with pytest.raises(NotDoneError):
            client.propose(100, id="pay-8", timeout=0.2)


def test_another_value_with_the_same_id_is_refused(group: Group) -> None:
    client = group.client
    with group.connect() as other:
        assert client.propose("blue", id="one").mine
        assert client.propose("blue", id="one").mine
        with pytest.raises(IdUsedError, match="id 'one' was already used for a different value") as refused:
            other.propose("red", id="one")
        assert refused.value.decision.value == "blue"
        written = client.propose(Raw(b'{"order": 42, "paid": 1}'), id="three")
        assert client.propose({"paid": 1, "order": 42}, id="three") == written
        with pytest.raises(IdUsedError):
            client.propose({"paid": True, "order": 42}, id="three")
        assert client.decide("colour", "blue", id="two").mine
        assert not other.decide("colour", "red", id="two").mine


def test_a_learner_that_missed_a_decree_learns_it_when_a_client_waits() -> None:
    network, names = memory_network(), ["a1", "a2", "a3"]
    with ExitStack() as stack:
        for name in names:
            stack.enter_context(Acceptor.start(network, name, acceptors=names))
        stack.enter_context(Proposer.start(network, "p1", acceptors=names)).propose("Hello")
        assert stack.enter_context(Learner.start(network, "l1", acceptors=names)).value(timeout=10.0) == "Hello"


def test_an_acceptor_that_is_not_a_member_is_refused() -> None:
    with pytest.raises(RejectedError, match="a4 is not among the members a1"):
        Acceptor.start(memory_network(), "a4", acceptors=["a1"])


def test_a_transaction_takes_text_as_a_put_does(redpaxos_cluster: Client) -> None:
    store = redpaxos_cluster.kv
    unset, pencil = (Condition("a", Subject.VALUE, "=", text) for text in ("", "\N{PENCIL}"))  # type: ignore[arg-type]
    assert store.txn([unset], [Put("a", "\N{PENCIL}")]).succeeded  # type: ignore[arg-type]
    assert store.txn([pencil, Condition("a", Subject.VERSION, "=", 1)], []).succeeded
    assert store.submit(Put("a", "2")).result() == Written(2)  # type: ignore[arg-type]


def test_errors_can_be_pickled() -> None:
    decision = Decision("blue", (1, "n1"), 7, 1, "one", mine=False, json=b'"blue"')
    for error in (IdUsedError("used before", decision), OutcomeUnknownError("no outcome", "one")):
        copy = pickle.loads(pickle.dumps(error))  # noqa: S301 - the test made the data.
        assert (str(copy), vars(copy)) == (str(error), vars(error))


def test_competing_clients_all_get_the_value_that_was_chosen(group: Group) -> None:
    with ExitStack() as stack:
        clients = [stack.enter_context(group.connect()) for _ in range(6)]
        pool = stack.enter_context(ThreadPoolExecutor(len(clients)))
        for number in range(5):
            name = f"decree-{number}"
            decisions = list(pool.map(lambda one, name=name: one.decide(name, one.name), clients))
            assert len({(decision.value, decision.ballot) for decision in decisions}) == 1
            assert sum(decision.mine for decision in decisions) == 1
            assert decisions[0].value == clients[0].decision(name).value


def test_a_watch_that_times_out_has_asked_a_quorum(group: Group, monkeypatch: pytest.MonkeyPatch) -> None:
    group.client.propose(1)
    assert list(group.kv.watch("", 1, timeout=0.2)) == []
    monkeypatch.setattr("redpaxos.kv._LAST_QUERY_SECONDS", 0.2)
    for node in group.nodes[1:]:
        node.stop()
    with pytest.raises(NotDoneError):
        list(group.kv.watch("", 1, timeout=0.2))


def test_the_timeout_of_a_watch_also_bounds_its_start(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("redpaxos.kv._LAST_QUERY_SECONDS", 0.1)
    with Client(MemoryTransport(MemoryHub()), "test") as client, pytest.raises(NotDoneError, match=r"within 0\.2 s"):
        list(client.kv.watch("", timeout=0.2))


def test_repeated_requests_for_a_decree_have_the_same_number(monkeypatch: pytest.MonkeyPatch) -> None:
    asked: list[ReadLog] = []

    def answer(message: WireMessage) -> WireMessage | None:
        if not isinstance(message, ReadLog):
            return None
        if not message.waits:
            return LogPage(message.number, (), 1)
        asked.append(message)
        return None

    monkeypatch.setattr("redpaxos.rpc.log_reader.PAGE_SECONDS", 0.1)
    script(monkeypatch, answer)
    with Client(MemoryTransport(MemoryHub()), "test") as client:
        assert client.learned("colour", timeout=0.5) is None
    assert len(asked) > 1
    assert len(set(asked)) == 1


class Frozen(MemoryTransport):
    """A transport to a server that accepts no data until `released`."""

    def __init__(self) -> None:
        super().__init__(MemoryHub())
        self.released = threading.Event()

    def publish(self, channel: str, payload: bytes) -> None:
        self.released.wait()
        super().publish(channel, payload)


def test_a_caller_that_submits_large_values_waits_while_the_server_hangs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("redpaxos.rpc.handles._WAITING_BYTES", 1000)
    transport = Frozen()
    with Client(transport, "test") as client:

        def submit_all() -> None:
            for _ in range(9):
                client.kv.submit(Put("a", b"x" * 500), timeout=0.2)

        try:
            with pytest.raises(NotDoneError, match="too many operations are pending"):
                submit_all()
        finally:
            transport.released.set()


def test_the_timeout_for_a_node_that_is_behind_starts_when_it_falls_behind(monkeypatch: pytest.MonkeyPatch) -> None:
    """The timeout does not start when the client begins to follow the log."""
    ended, passed_seconds, asked = 2, 0.0, threading.Event()

    def answer(message: WireMessage) -> WireMessage | None:
        if isinstance(message, Read):
            return Answer(message.number, known=True, body=b"")
        if not isinstance(message, ReadSelection):
            return None
        revisions = range(message.selection.position, ended)
        entries = tuple(Entry(revision, revision - 1, Ballot(1, "n1"), "", b"1") for revision in revisions)
        page = SelectedPage(message.number, entries, 1, ended, ended, is_linearizable=message.is_linearizable)
        asked.set()
        return page

    script(monkeypatch, answer)
    monkeypatch.setattr(
        "redpaxos.rpc.futures.time", SimpleNamespace(monotonic=lambda: time.monotonic() + passed_seconds)
    )
    with Client(MemoryTransport(MemoryHub()), "test") as client:
        entries = client.entries(1, follow=True, timeout=10.0)
        assert next(entries).revision == 1
        passed_seconds = 11.0
        thread_of(client).engine.reads.seen_revision = 2  # As if this client had proposed something.
        asked.clear()
        with ThreadPoolExecutor() as pool:
            later = pool.submit(next, entries)
            assert asked.wait(10.0)
            ended = 3
            assert later.result().revision == 2


WAITS: dict[str, Callable[[Client, Any], object]] = {
    "propose": lambda client, timeout: client.propose(1, timeout=timeout),
    "decide": lambda client, timeout: client.decide("colour", 1, timeout=timeout),
    "decision": lambda client, timeout: client.decision("colour", timeout=timeout),
    "log": lambda client, timeout: list(client.log(timeout=timeout)),
    "slots": lambda client, timeout: list(client.slots(timeout=timeout)),
    "learned": lambda client, timeout: client.learned("colour", timeout=timeout),
    "status": lambda client, timeout: client.status(timeout=timeout),
    "lead": lambda client, timeout: client.transfer_lead("n1", timeout=timeout),
    "put": lambda client, timeout: client.kv.put("a", "1", timeout=timeout),
    "submit": lambda client, timeout: client.kv.submit(Put("a", b"1"), timeout=timeout),
    "get": lambda client, timeout: client.kv.get("a", timeout=timeout),
    "call": lambda client, timeout: client.machine("sum").call(b"", timeout=timeout),
    "ask": lambda client, timeout: client.machine("sum").ask(b"", timeout=timeout),
    "acquire": lambda client, timeout: client.lock("job").acquire(timeout=timeout),
    "holds": lambda client, timeout: client.lock("job").holds(timeout=timeout),
}


@pytest.mark.parametrize("ask", WAITS.values(), ids=WAITS)
def test_an_invalid_timeout_is_refused_before_anything_is_sent(ask: Callable[[Client, Any], object]) -> None:
    with Client(MemoryTransport(MemoryHub()), "test") as client:
        for timeout in (None, -1.0, float("nan"), "1", True):
            with pytest.raises(
                RejectedError, match=f"^timeout must be a number of seconds, at least 0, found {timeout!r}$"
            ):
                ask(client, timeout)


def test_calls_accept_an_infinite_timeout(redpaxos_cluster: Client) -> None:
    assert redpaxos_cluster.propose(1, timeout=float("inf")).mine
    assert redpaxos_cluster.kv.put("a", "1", timeout=float("inf")).revision
    assert redpaxos_cluster.kv.get("a", timeout=float("inf"))
    assert len(list(redpaxos_cluster.log(timeout=float("inf")))) == 1


@pytest.mark.server
@pytest.mark.processes
def test_a_dead_owner_of_first_ballots_delays_a_client_once(cluster: Cluster) -> None:
    with cluster.client() as client:
        cluster.start_and_settle(client)
        # The second request goes to the owner, since the first response listed the members.
        for number in range(2):
            client.decide(f"before {number}", number)
        client.transfer_lead("n2")
        cluster.kill("n1")
        with pytest.raises(OutcomeUnknownError):
            client.decide("asks n1", 1, timeout=0.2)
        assert client.decide("asks another", 2, timeout=10.0).value == 2
        assert thread_of(client).engine.leaders.owner is None
