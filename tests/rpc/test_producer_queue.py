"""A producer has one batch in flight, and its futures tell committed, not done and unknown apart."""

import math
from functools import partial

import pytest

from redpaxos.errors import IdUsedError, NotDoneError, OutcomeUnknownError
from redpaxos.protocol.ballot import Ballot
from redpaxos.protocol.messages.wire import Outcome, OutcomeKind, SubmitAppend
from redpaxos.protocol.slots.placeholders import trimmed_value, trimmed_values
from redpaxos.protocol.values import Entry
from redpaxos.rpc.futures import Reply
from redpaxos.rpc.producer_queue import ProducerQueue
from redpaxos.rpc.producer_record import UnverifiedError
from redpaxos.transport.base import TransportDownError
from tests.rpc.rig import Rig

TIMEOUT = 10.0


class Sender(Rig):
    """One producer, whose client knows the leader."""

    def __init__(self, timeout=TIMEOUT):
        super().__init__()
        self.names("n1", "n1")
        self.queue = ProducerQueue(self.engine, "p", None, timeout, is_id_generated=True)
        self.run_pass(self.queue.open)
        self.futures = []

    def send(self, *texts):
        futures = [Reply() for _ in texts]
        self.futures += futures
        self.run_pass(*(partial(self.queue.add, text, future) for text, future in zip(texts, futures, strict=True)))

    def batches(self):
        return [message for _, message in self.sent() if isinstance(message, SubmitAppend)]

    def commit(self, request, *texts):
        """Answer that the log has these values under the request's id."""
        entries = tuple(Entry(number, 0, Ballot(1, "n1"), "", text) for number, text in enumerate(texts, 1))
        self.receive("n1", Outcome(request.append.id, OutcomeKind.DONE, entries, "", "", (request.attempt,)))

    def errors(self):
        return [type(future.outcomes[0][1]) for future in self.futures]


def test_values_wait_for_the_batch_in_flight_and_form_the_next():
    sender = Sender()
    sender.send(b"1", b"2")
    sender.send(b"3")
    sender.send(b"4")
    (first,) = sender.batches()
    assert (first.append.id, first.append.values) == ("p#1", (b"1", b"2"))
    sender.commit(first, b"1", b"2")
    (second,) = sender.batches()
    assert (second.append.id, second.append.values) == ("p#3", (b"3", b"4"))


def test_only_the_batch_in_flight_is_unknown_and_nothing_follows_it():
    sender = Sender()
    sender.send(b"1", b"2")
    sender.send(b"3")
    sender.wait(TIMEOUT)
    sender.names("n1", "n1")
    sender.send(b"4")
    assert sender.errors() == [OutcomeUnknownError, OutcomeUnknownError, NotDoneError, NotDoneError]
    assert {request.append.id for request in sender.batches()} == {"p#1"}


def test_a_batch_that_was_never_sent_is_not_done():
    sender = Sender()
    sender.failure = TransportDownError("no server")
    sender.send(b"1", b"2")
    sender.wait(TIMEOUT)
    assert sender.errors() == [NotDoneError, NotDoneError]


def test_closing_the_client_ends_every_future():
    sender = Sender()
    sender.send(b"1")
    sender.send(b"2")
    sender.engine.close()
    sender.send(b"3")
    assert sender.errors() == [OutcomeUnknownError, NotDoneError, NotDoneError]


def test_a_producer_resumes_after_an_earlier_batch_that_is_shorter_or_longer():
    sender = Sender()
    sender.send(b"1", b"2")
    sender.commit(*sender.batches(), b"1")
    (second,) = sender.batches()
    assert (second.append.id, second.append.values) == ("p#2", (b"0",))
    assert second.append.if_last_revision == 0  # It only looks up the id, because another producer is ahead.
    sender.commit(second, b"2", b"3")
    sender.send(b"3", b"4")
    (lookup,) = sender.batches()
    sender.receive("n1", Outcome("p#4", OutcomeKind.CONFLICT, (), "", "", (lookup.attempt,), last_revision=3))
    (third,) = sender.batches()
    assert (third.append.id, third.append.values) == ("p#4", (b"4",))


def test_an_abandoned_producer_finishes_only_the_batch_in_flight():
    sender = Sender()
    sender.send(b"1")
    sender.send(b"2")
    sender.queue.abandon()
    assert not sender.engine.producers
    sender.commit(*sender.batches(), b"1")
    assert sender.errors() == [type(None), NotDoneError]
    assert sender.batches() == []


@pytest.mark.parametrize(("middle", "error"), [(b"2", type(None)), (b"0", IdUsedError)])
def test_a_resumed_producer_compares_its_values_with_a_trimmed_batch_of_another_length(middle, error):
    sender = Sender()
    sender.send(b"1")
    sender.send(middle, b"3")
    (first,) = sender.batches()
    sender.commit(first, *map(trimmed_value, trimmed_values((b"1", b"2", b"3"))))
    assert sender.errors() == [type(None), error, error]


@pytest.mark.parametrize("is_closed", [True, False])
def test_values_that_end_inside_a_trimmed_batch_are_not_confirmed(is_closed):
    sender = Sender()
    sender.send(b"1", b"2")
    sender.commit(*sender.batches(), *map(trimmed_value, trimmed_values((b"1", b"2", b"3"))))
    assert not sender.futures[1].done()
    if is_closed:
        sender.run_pass(partial(sender.queue.notify_flushed, Reply(), is_closing=True))
    else:
        sender.futures[1].wakers[lambda: None] = None
        sender.wait(TIMEOUT)
    assert sender.errors() == [type(None), UnverifiedError]


def test_a_producer_without_a_timeout_says_once_why_its_futures_wait(caplog):
    sender = Sender(math.inf)
    sender.send(b"1", b"2")
    sender.commit(*sender.batches(), *map(trimmed_value, trimmed_values((b"1", b"2", b"3"))))
    sender.wait(30)
    assert caplog.text.count("needs its values up to number 3") == 1
    sender.send(b"3")
    assert sender.errors() == [type(None)] * 3


@pytest.mark.parametrize(("middle", "error"), [(b"2", type(None)), (b"0", IdUsedError)])
def test_flushes_and_pauses_inside_a_trimmed_batch_leave_the_comparison_pending(middle, error):
    sender = Sender()
    early, late = Reply(), Reply()
    sender.send(b"1", middle)
    sender.run_pass(partial(sender.queue.notify_flushed, early))
    assert not early.done()
    sender.commit(*sender.batches(), *map(trimmed_value, trimmed_values((b"1", b"2", b"3"))))
    sender.run_pass(partial(sender.queue.notify_flushed, late))
    assert (early.done(), late.done()) == (True, True)
    sender.wait(3 * TIMEOUT)
    assert not sender.futures[1].done()
    sender.send(b"3")
    assert sender.errors() == [type(None), error, error]


def test_a_flush_waits_for_the_batches_after_the_one_in_flight():
    sender = Sender()
    flushed = Reply()
    sender.send(b"1")
    sender.send(b"2")
    sender.run_pass(partial(sender.queue.notify_flushed, flushed))
    sender.commit(*sender.batches(), b"1")
    assert not flushed.done()
    sender.send(b"3")
    sender.commit(*sender.batches(), b"2")
    assert flushed.done()
