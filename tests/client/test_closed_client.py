"""A closed client fails immediately. A request that may have been sent is unknown, and any other is not done."""

import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future

import pytest

from redpaxos.client import Client
from redpaxos.errors import NotDoneError, OutcomeUnknownError
from redpaxos.kv import Put
from redpaxos.protocol.messages.wire import Query, Submit, TransferLeadership, WireMessage
from redpaxos.transport.memory import MemoryHub, MemoryTransport
from tests.client.client_calls import ASK
from tests.helpers.scripted import script

CLOSED = "^the client is closed$"
LONG_SECONDS = 30.0


@pytest.fixture
def client() -> Iterator[Client]:
    """Return a client of a cluster with no running nodes."""
    with Client(MemoryTransport(MemoryHub()), "test") as made:
        yield made


@pytest.mark.parametrize("ask", ASK.values(), ids=ASK)
def test_every_call_of_a_closed_client_says_that_it_is_closed(client: Client, ask: Callable[[Client], object]) -> None:
    client.close()
    with pytest.raises(NotDoneError, match=CLOSED):
        ask(client)


def closing(client: Client, at: type[WireMessage]) -> Callable[[WireMessage], None]:
    """Return a function that closes the client when it sends a message of this type."""
    return lambda message: client.close() if isinstance(message, at) else None


def test_a_command_that_was_sent_before_close_is_unknown(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    script(monkeypatch, closing(client, Submit))
    with pytest.raises(OutcomeUnknownError, match=r"before the client was closed: .+ with id one"):
        client.propose(1, id="one", timeout=LONG_SECONDS)


def test_a_query_that_was_sent_before_close_is_not_done(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    script(monkeypatch, closing(client, Query))
    with pytest.raises(NotDoneError, match=CLOSED):
        client.decision("colour", timeout=LONG_SECONDS)


def test_a_transfer_that_was_requested_before_close_is_unknown(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    script(monkeypatch, closing(client, TransferLeadership))
    with pytest.raises(OutcomeUnknownError, match="n2 may still take over"):
        client.transfer_lead("n2", timeout=LONG_SECONDS)


def test_a_watch_ends_when_its_client_is_closed(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    asked, ended = threading.Event(), Future[str]()

    def watch() -> None:
        try:
            ended.set_result(str(list(client.kv.watch("", 1))))
        except NotDoneError as error:
            ended.set_result(str(error))

    script(monkeypatch, lambda message: asked.set())
    threading.Thread(target=watch, daemon=True).start()
    assert asked.wait(LONG_SECONDS)
    client.close()
    assert ended.result(LONG_SECONDS) == "the client is closed"


def test_an_operation_submitted_during_close_is_not_done(client: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    submitted = []
    monkeypatch.setattr(MemoryTransport, "close", lambda _: submitted.append(client.kv.submit(Put("k", b"v"))))
    client.close()
    with pytest.raises(NotDoneError, match=CLOSED):
        submitted[0].result(LONG_SECONDS)
