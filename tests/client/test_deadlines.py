"""All requests of a call share one `timeout`, and its outcome is unknown only if a request was sent."""

import json
import time
from types import SimpleNamespace

import pytest

from redpaxos.client import Client
from redpaxos.errors import NotDoneError, OutcomeUnknownError
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.messages.decrees import (
    NAME_COUNT,
    DecreesForgotten,
    DecreesPage,
    ForgetDecrees,
    ListDecrees,
    ListedDecree,
)
from redpaxos.protocol.messages.log import LogStart, ReadSelection, SelectedPage, TrimLog
from redpaxos.protocol.messages.wire import AskReport, LogPage, Outcome, OutcomeKind, Query, Report
from redpaxos.protocol.values import Entry
from redpaxos.transport.base import TransportDownError
from redpaxos.transport.memory import MemoryHub, MemoryTransport
from tests.helpers.scripted import script
from tests.helpers.stopwatch import within

BALLOT = Ballot(1, "n1")
TIMEOUT = 60.0
REPORT = {"node": "n1", "kind": "acceptor", "actors": ["acceptor"], "members": ["n1"], "admitted": True}


class SlowNode:
    """Responds until it receives `silent_at`. On the caller's clock, each request takes the `seconds` of its type."""

    def __init__(self):
        self.seconds, self.silent_at, self.passed_seconds = {}, (), 0.0
        self.names, self.digest = ["a"], 0  # Without a digest, the client has to ask for the decree.

    def __call__(self, message):
        self.passed_seconds += self.seconds.get(type(message), 0.0)
        match message:
            case _ if isinstance(message, self.silent_at):
                return None
            case Query():
                return Outcome(message.id, OutcomeKind.DONE, (Entry(1, 0, BALLOT, "", b"1"),), "", "", ())
            case ListDecrees():
                names = [name for name in self.names if name > message.after][:NAME_COUNT]
                return DecreesPage(
                    message.number, tuple(ListedDecree(name, BALLOT, self.digest) for name in names), 1, ""
                )
            case AskReport():
                # Without a proposer, a roll call asks again. Its time has been counted.
                self.seconds.pop(AskReport, None)
                return Report(json.dumps(REPORT).encode())
            case ReadSelection():
                return SelectedPage(message.number, (), 1, 1, 1, is_linearizable=True)
            case ForgetDecrees():
                return DecreesForgotten(message.number, "acceptor")
        return LogPage(message.number, (), 1)


@pytest.fixture
def node(monkeypatch):
    slow = SlowNode()
    script(monkeypatch, slow)
    monkeypatch.setattr(
        "redpaxos.rpc.futures.time", SimpleNamespace(monotonic=lambda: time.monotonic() + slow.passed_seconds)
    )
    return slow


@pytest.fixture
def client():
    with Client(MemoryTransport(MemoryHub()), "test", timeout=TIMEOUT) as made:
        yield made


@pytest.mark.parametrize(
    ("call", "slow", "silent", "error"),
    [
        (lambda client: client.forget("a"), Query, AskReport, NotDoneError),
        (lambda client: client.forget("a"), Query, ForgetDecrees, OutcomeUnknownError),
        (lambda client: client.forget("a"), AskReport, ForgetDecrees, OutcomeUnknownError),
        (lambda client: client.forget("a", prefix=True), ListDecrees, Query, NotDoneError),
        (lambda client: client.forget("a", prefix=True), ListDecrees, ForgetDecrees, OutcomeUnknownError),
        (lambda client: list(client.decrees()), ListDecrees, Query, NotDoneError),
    ],
)
def test_a_later_request_gets_only_the_time_that_is_left(node, client, *, call, slow, silent, error):
    node.seconds, node.silent_at = {slow: TIMEOUT - 0.6}, silent
    with within(2.5), pytest.raises(error):
        call(client)


def test_a_node_that_is_behind_and_then_silent_gets_only_the_time_that_is_left(node, client, monkeypatch):
    def behind(message):
        if not isinstance(message, ReadSelection):
            return node(message)
        if message.is_linearizable:
            return SelectedPage(message.number, (), 1, 5, 1, is_linearizable=True)
        if node.passed_seconds:
            return None
        node.passed_seconds = TIMEOUT - 0.1
        return SelectedPage(message.number, (), 1, 1, 1)

    script(monkeypatch, behind)
    monkeypatch.setattr("redpaxos.rpc.selection_reader.PAGE_SECONDS", 0.1)
    with within(2.5), pytest.raises(NotDoneError):
        list(client.log())


def test_any_number_of_decrees_can_be_forgotten_because_each_page_has_the_whole_time(node, client):
    node.names, node.digest = [f"a{number:04}" for number in range(3 * NAME_COUNT + 1)], 7
    node.seconds = {ListDecrees: TIMEOUT / 2, ForgetDecrees: TIMEOUT / 2}
    assert client.forget("a", prefix=True) == len(node.names)


def test_forgetting_decrees_with_no_time_left_is_not_done(node, client):
    node.seconds = {AskReport: TIMEOUT}
    with pytest.raises(NotDoneError):
        client.forget("a")


@pytest.mark.parametrize(("is_sent", "error"), [(True, OutcomeUnknownError), (False, NotDoneError)])
def test_a_trim_is_unknown_only_if_it_was_sent(client, monkeypatch, is_sent, error):
    def answer(message: TrimLog):
        if message.before > 1 and not is_sent:
            raise TransportDownError("no connection")
        return None if message.before > 1 else LogStart(message.number, 1, 10)

    script(monkeypatch, answer)
    with pytest.raises(error):
        client.trim(5, force=True, timeout=0.3)


def test_status_asks_again_until_a_node_answers_and_reports_come_once(node, client, monkeypatch):
    asked = []
    script(monkeypatch, lambda message: asked.append(message) or (node(message) if len(asked) > 1 else None))
    assert list(client.reports(timeout=0.8)) == [REPORT]
    assert len(asked) == 2
