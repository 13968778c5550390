"""A call's span is current in its handler, whatever runs that handler, and in no other call."""

import asyncio
import contextvars
import queue
from concurrent.futures import Future

import pykka
import pytest
from opentelemetry import baggage, context, trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

import redpaxos.asyncio
from redpaxos.actors import Acceptor, Learner, Proposer
from redpaxos.opentelemetry import RedpaxosInstrumentor
from tests.helpers.cluster import eventually

TENANT = contextvars.ContextVar("tenant")


@pytest.fixture
def exported():
    exporter = InMemorySpanExporter()
    provider = TracerProvider(shutdown_on_exit=False)
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    RedpaxosInstrumentor().instrument(provider)
    yield lambda name: [span for span in exporter.get_finished_spans() if span.name.startswith(name)]
    RedpaxosInstrumentor().uninstrument()


def current_id():
    return trace.get_current_span().get_span_context().span_id


class Notes:
    def on_start(self):
        self.seen = []
        TENANT.set("acme")
        context.attach(baggage.set_baggage("region", "north"))

    def on_receive(self, message):
        if message == "report":
            return self.seen, current_id()
        if not isinstance(message, redpaxos.Decision):
            return super().on_receive(message)
        self.seen.append((current_id(), TENANT.get(), baggage.get_baggage("region")))
        if message.value == "bad":
            raise ValueError
        future = Future()
        future.set_result(None)
        return future if message.value == "future" else None


class Cook(Notes, pykka.ThreadingActor):
    pass


class BoundedCook(Cook):
    _create_actor_inbox = staticmethod(lambda: queue.Queue(5))


class CookingLearner(Notes, Learner):
    pass


VALUES = ("bad", "future", "tea")


def check(actor, exported):
    seen, later_id = actor.ask("report")
    assert seen == [(span.context.span_id, "acme", "north") for span in exported("process")]
    assert (len(seen), later_id) == (3, 0)


@pytest.mark.parametrize(("kind", "is_async"), [(Cook, False), (BoundedCook, False), (Cook, True)])
def test_the_span_is_current_in_an_actor(exported, client, request, *, kind, is_async):
    client.append_to_streams({value: [value] for value in VALUES})
    actor = kind.start()
    request.addfinalizer(actor.stop)
    if is_async:
        asyncio.run(redpaxos.asyncio.Client(client).consumer("c").run(actor.ask, follow=False, attempts=1))
    else:
        client.consumer("c").run(actor.ask, follow=False, attempts=1)
    check(actor, exported)


@pytest.mark.parametrize("is_own_receiver", [False, True])
def test_the_span_is_current_under_a_learner(exported, redpaxos_network, is_own_receiver):
    Acceptor.start(redpaxos_network, 1, [1])
    proposer = Proposer.start(redpaxos_network, 1, [1])
    for value in VALUES:
        proposer.append(value, stream=value, timeout=60)
    learner = (CookingLearner if is_own_receiver else Learner).start(redpaxos_network, 1, [1])
    actor = learner if is_own_receiver else Cook.start()
    learner.consume("c", actor, attempts=1)
    eventually(lambda: len(exported("process")) == 3, 60)
    check(actor, exported)


@pytest.mark.parametrize("kind", ["function", "actor", "task"])
def test_a_dead_letter_has_a_span_in_the_trace_of_its_entry(exported, client, request, kind):
    def bury(entry, error):
        seen.append(current_id())
        raise KeyError

    seen = []
    client.propose("bad")
    options = {"follow": False, "attempts": 1, "dead_letter": bury}
    actor = Cook.start()
    request.addfinalizer(actor.stop)
    if kind == "task":
        asyncio.run(redpaxos.asyncio.Client(client).consumer("c").run(int, **options))
    else:
        client.consumer("c").run(actor.ask if kind == "actor" else int, **options)
    (sent,), (span,) = exported("send"), exported("dead_letter test")
    assert (seen, span.parent.span_id) == ([span.context.span_id], sent.context.span_id)
    assert span.attributes["error.type"] == "KeyError"


def test_a_retry_is_no_error_in_its_span(exported, client):
    client.propose("busy")
    client.consumer("c").run(lambda entry: redpaxos.Retry(after=0) if entry.attempt == 1 else None, follow=False)
    assert [(each.status.is_ok, "error.type" in each.attributes) for each in exported("process test")] == [
        (True, False)
    ] * 2
