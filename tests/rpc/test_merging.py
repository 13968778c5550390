"""Concurrent appends share a request, and each keeps its own outcome, timeout and cancellation."""

import pytest

from redpaxos.errors import ConflictError, NotDoneError, OutcomeUnknownError, RejectedError
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.messages.wire import (
    NO_QUORUM,
    OVERLOADED,
    Appended,
    Outcome,
    OutcomeKind,
    Submit,
    SubmitAppend,
    SubmitMerged,
)
from redpaxos.protocol.values import Append, Command, Entry, Part
from redpaxos.rpc.merging import AppendCall
from redpaxos.support.durations import DefaultTimeout
from redpaxos.transport.base import TransportDownError
from tests.rpc.rig import SEARCH, Rig

TIMEOUT = DefaultTimeout(10.0)
BALLOT = Ballot(1, "n1")


def call_of(name, timeout=TIMEOUT, value=None, **fields):
    append = Append(name, (value or b'"%b"' % name.encode(),), **fields)
    return AppendCall(append, append.values, timeout)


class Client(Rig):
    """A client that knows its leader."""

    def __init__(self, release=None):
        super().__init__()
        self.release = release or self.release
        self.revision = 0
        self.names("n1", "n1")

    def begin(self, *calls):
        """Start calls, or those with these ids, in one iteration."""
        calls = [call_of(each) if isinstance(each, str) else each for each in calls]
        self.run_pass(*(lambda call=call: self.engine.merger.start(call) for call in calls))
        return calls

    def request(self):
        ((_, message),) = self.sent()
        return message

    def confirm(self, request, ids=None):
        ids = ids or ids_of(request)
        entries = [Entry(self.revision + place, 1, BALLOT, name, b"") for place, name in enumerate(ids, 1)]
        self.revision += len(entries)
        self.receive("n1", Appended(request.attempt, tuple(entries)))

    def answer(self, request, name, kind, reason="", **fields):
        self.receive("n1", Outcome(name, kind, (), reason, "", (request.attempt,), **fields))

    def cancel(self, call):
        self.run_pass(lambda: self.engine.merger.cancel(call))


def ids_of(request):
    return [command.id for command in request.commands]


def result_of(call):
    ((entry,), is_repeat) = call.take()
    assert not is_repeat
    return entry.revision, entry.id, entry.value


def test_each_call_of_a_request_gets_its_own_entry_whatever_their_order():
    client = Client()
    streamed = call_of("b", parts=(Part("order", 1),))
    a, b, c = client.begin("a", streamed, "c")
    request = client.request()
    assert request == SubmitMerged((Command("a", b'"a"'), streamed.append, Command("c", b'"c"')), request.attempt, 1)
    client.confirm(request, ["b"])
    assert not a.done()
    client.confirm(request, ["a", "c"])
    assert list(map(result_of, (a, b, c))) == [(2, "a", b'"a"'), (1, "b", b'"b"'), (3, "c", b'"c"')]
    assert client.engine.reads.seen_revision == 3
    assert not client.engine.window.used_bytes
    client.wait(60)
    assert not client.sent()


def test_calls_with_one_id_are_all_repeats_but_the_one_that_appended():
    client = Client()
    calls = client.begin("a", "a", "a")
    requests = sorted((message for _, message in client.sent()), key=lambda each: type(each) is not SubmitMerged)
    client.confirm(requests[0])
    entry = Entry(1, 1, BALLOT, "a", b'"a"')
    for request in requests[1:]:
        client.receive("n1", Outcome("a", OutcomeKind.DONE, (entry,), "", "", (request.attempt,), is_repeat=True))
    assert [call.take().is_repeat for call in calls] == [False, True, True]


def test_each_call_of_a_request_gets_its_own_failure():
    client = Client()
    a, b, c, d = client.begin("a", call_of("b", if_last_revision=0), "c", "d")
    request = client.request()
    client.answer(request, "b", OutcomeKind.CONFLICT, last_revision=5)
    client.answer(request, "c", OutcomeKind.REJECTED, "invalid")
    client.answer(request, "d", OutcomeKind.NOT_DONE, OVERLOADED)
    client.confirm(request, ["a"])
    assert result_of(a) == (1, "a", b'"a"')
    for call, error in [(b, ConflictError), (c, RejectedError), (d, NotDoneError)]:
        with pytest.raises(error):
            call.take()
    assert not client.sent()


def test_calls_that_come_now_and_then_never_wait():
    client = Client()
    requests = []
    for name in "abcd":
        client.begin(name)
        requests.append(client.request())
    for request in requests:
        client.confirm(request)
    client.begin("e", "f", "g")
    client.confirm(client.request())
    client.begin("h")
    assert ids_of(client.request()) == ["h"]


def test_a_busy_client_waits_for_the_response_and_then_for_its_callers():
    client = Client()
    client.begin(*"abcd")
    request = client.request()
    client.begin("e")
    client.wait(0.002)
    client.confirm(request)
    client.begin(*"fgh")
    assert not client.sent()
    client.begin("i")
    assert ids_of(client.request()) == list("efghi")


def test_callers_that_were_split_into_two_requests_come_together_again():
    client = Client()
    client.begin(*"abcd")
    first = client.request()
    client.begin(*"efgh")
    client.wait_to_send()
    second = client.request()
    client.wait(0.001)
    client.confirm(first)
    client.begin(*"ijkl")
    client.confirm(second)
    client.begin(*"mnop")
    assert ids_of(client.request()) == list("ijklmnop")


def test_callers_that_do_not_return_delay_the_next_call_by_at_most_one_round_trip():
    client = Client()
    client.begin(*"abcd")
    client.wait(0.002)
    client.confirm(client.request())
    client.begin("e")
    assert client.wait_to_send() == 0.002


def test_a_lost_request_does_not_hold_up_later_calls_until_its_retry():
    client = Client()
    client.begin(*"abcd")
    client.sent()
    client.begin("e")
    assert client.wait_to_send() == 0.01
    client.confirm(client.request())
    client.begin("f")
    assert ids_of(client.request()) == ["f"]


def test_enough_calls_get_their_own_request_while_another_is_in_flight():
    client = Client()
    client.begin(*"abcd")
    client.sent()
    client.begin(*map(str, range(64)))
    assert len(client.request().commands) == 64


@pytest.mark.parametrize(
    "call", [call_of("a", timeout=0.4), call_of("a", value=b"1" * 40_000), call_of("a", is_batch=True)]
)
def test_a_short_timeout_a_large_value_and_a_batch_are_sent_alone(call):
    client = Client()
    client.begin(call)
    assert isinstance(client.request(), Submit | SubmitAppend)


def test_nothing_is_merged_until_every_node_can_read_it():
    client = Client(release=15)
    client.begin("a", "b")
    assert [type(message) for _, message in client.sent()] == [Submit, Submit]


def test_each_timeout_counts_from_its_call_and_ends_with_an_unknown_outcome():
    client = Client()
    short, long = client.begin(call_of("a", DefaultTimeout(1.0)), call_of("b", 2.0))
    for call, seconds in [(short, 1.0), (long, 2.0)]:
        client.wait(call.began_at + seconds - 0.001 - client.now)
        assert not call.done()
        client.wait(0.002)
        with pytest.raises(OutcomeUnknownError, match=f"within {seconds} s"):
            call.take()


def test_a_late_response_finishes_the_calls_that_have_continued_alone():
    client = Client()
    a, b = client.begin("a", "b")
    request = client.request()
    assert client.wait_to_send() == 0.25
    client.confirm(request)
    assert (result_of(a), result_of(b)) == ((1, "a", b'"a"'), (2, "b", b'"b"'))


def test_a_refusal_of_the_retry_leaves_the_merged_attempt_open():
    client = Client()
    (call,) = client.begin("a")
    client.wait(0.25)
    client.sent()
    client.names("n2", "n2")
    client.answer(client.request(), "a", OutcomeKind.NOT_DONE, NO_QUORUM)
    client.wait(10)
    with pytest.raises(OutcomeUnknownError):
        call.take()


def test_a_redirect_closes_the_attempt_and_starts_a_search_immediately():
    client = Client()
    (call,) = client.begin("a")
    client.answer(client.request(), "a", OutcomeKind.REDIRECT)
    assert client.sent() == [SEARCH]
    client.names("n2", "n2")
    client.answer(client.request(), "a", OutcomeKind.NOT_DONE, NO_QUORUM)
    with pytest.raises(NotDoneError):
        call.take()


def test_a_caller_that_has_chosen_its_timeout_retries_after_a_refusal():
    client = Client()
    client.begin(call_of("a", 30.0))
    client.answer(client.request(), "a", OutcomeKind.NOT_DONE, OVERLOADED)
    client.wait_to_send()
    client.sent()
    client.names("n1", "n1")
    assert ids_of(client.request()) == ["a"]


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_a_call_is_not_told_not_done_while_a_merged_attempt_with_its_id_is_open(is_cancelled):
    client = Client()
    (first,) = client.begin("a")
    client.sent()
    if is_cancelled:
        client.cancel(first)
    (second,) = client.begin("a")
    client.answer(client.request(), "a", OutcomeKind.NOT_DONE, OVERLOADED)
    with pytest.raises(OutcomeUnknownError, match="an earlier request with id a may have succeeded"):
        second.take()


def test_a_cancelled_call_is_not_sent_and_cancels_no_other():
    client = Client()
    a, b, *_ = client.begin(*"abcd")
    request = client.request()
    waiting, _ = client.begin("e", "f")
    client.cancel(a)
    client.cancel(waiting)
    client.confirm(request)
    client.wait_to_send()
    assert ids_of(client.request()) == ["f"]
    assert result_of(b) == (2, "b", b'"b"')
    assert client.engine.commands.merged_ids == {"f"}


def test_calls_whose_request_could_not_be_sent_are_not_done():
    client = Client()
    client.failure = TransportDownError("down")
    calls = client.begin("a", "b")
    client.wait(11)
    for call in calls:
        with pytest.raises(NotDoneError):
            call.take()


def test_an_unexpected_error_of_the_transport_leaves_no_call_waiting():
    client = Client()
    logged = []
    client.engine.loop.on_failure = logged.append
    client.failure = ValueError("a bug")
    a, _ = client.begin("a", "b")
    assert logged == [client.failure]
    client.failure = None
    client.wait(11)
    with pytest.raises(OutcomeUnknownError):
        a.take()
    assert not client.engine.window.used_bytes


def test_closing_ends_every_call_and_leaves_the_sent_ones_unknown():
    client = Client()
    calls = client.begin(*"abcd")
    (waiting,) = client.begin("e")
    client.engine.close()
    assert waiting.done()
    for call in calls:
        with pytest.raises(OutcomeUnknownError, match="before the client was closed"):
            call.take()
    with pytest.raises(NotDoneError):
        client.begin("f")[0].take()
