"""One trace leads from a request to its handler, and tracing never fails an append."""

import asyncio
import subprocess
import sys
import threading

import pytest
from opentelemetry import baggage, context, propagate, trace
from opentelemetry.baggage.propagation import W3CBaggagePropagator
from opentelemetry.propagators.composite import CompositePropagator
from opentelemetry.sdk.trace import SpanProcessor, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

import redpaxos
import redpaxos.asyncio
from redpaxos.actors import Acceptor, Proposer
from redpaxos.opentelemetry import RedpaxosInstrumentor
from redpaxos.testing import LocalCluster

TRACE_ID = 0xABC
FOREIGN = {"traceparent": f"00-{TRACE_ID:032x}-{1:016x}-01"}


class Tracing:
    def __init__(self):
        self._exporter = InMemorySpanExporter()
        self.provider = TracerProvider(shutdown_on_exit=False)
        self.provider.add_span_processor(SimpleSpanProcessor(self._exporter))

    def request(self):
        return self.provider.get_tracer("test").start_as_current_span("request")

    def spans(self, operation):
        return [span for span in self._exporter.get_finished_spans() if span.name.startswith(operation)]


@pytest.fixture
def tracing():
    tracing = Tracing()
    RedpaxosInstrumentor().instrument(tracing.provider)
    yield tracing
    RedpaxosInstrumentor().uninstrument()


@pytest.fixture
def nodes():
    with LocalCluster("memory", members=("n1",), settings={"value_bytes": 20_000}) as nodes:
        yield nodes


@pytest.fixture
def client(nodes):
    return nodes.connect(timeout=60)


def current_trace():
    return trace.get_current_span().get_span_context().trace_id


def test_each_of_many_concurrent_calls_has_its_own_span(tracing, nodes):
    async def request(cluster, number):
        with tracing.request():
            return current_trace(), await cluster.propose(number)

    async def main():
        async with redpaxos.asyncio.Client(nodes.connect(timeout=60)) as cluster:
            await cluster.propose("first")
            return await asyncio.gather(*(request(cluster, number) for number in range(50)))

    results = asyncio.run(main())
    assert all(f"{trace_id:032x}" in entry.headers["traceparent"] for trace_id, entry in results)
    assert {span.context.trace_id for span in tracing.spans("send")} >= {trace_id for trace_id, _ in results}


def test_a_handler_runs_in_the_trace_of_its_entry_and_a_batch_links_to_each(tracing, client):
    own = {"type": "placed"}
    with tracing.request() as request:
        token = context.attach(baggage.set_baggage("user", "ann"))
        entry = client.propose(1, headers=own)
        context.detach(token)
        assert client.propose(2, headers=FOREIGN).headers == FOREIGN
    assert (entry.headers.keys(), own) == ({"traceparent", "type"}, {"type": "placed"})
    assert [span.kind.name for span in tracing.spans("send")] == ["PRODUCER", "CLIENT"]
    traces = []
    client.consumer("single").run(lambda _: traces.append(current_trace()), follow=False, fail_fast=True)
    assert traces == [request.context.trace_id, TRACE_ID]
    client.consumer("batch").run(len, batch=9, follow=False, fail_fast=True)
    assert [link.context.trace_id for span in tracing.spans("process")[2:] for link in span.links] == traces


def test_the_asyncio_client_keeps_the_trace(tracing, nodes):
    traces = []

    async def handle(entry):
        await asyncio.sleep(0)
        traces.append(current_trace())

    async def main():
        async with redpaxos.asyncio.connect(timeout=60) as client:
            with tracing.request() as request:
                await client.propose(1)
                async with client.producer() as producer:
                    await producer.send(2)
            await client.consumer("c").run(handle, follow=False, fail_fast=True)
        return request.context.trace_id

    nodes.make_default()
    assert [asyncio.run(main())] * 2 == traces


def test_the_first_append_of_new_actors_is_traced(tracing, redpaxos_network):
    acceptors = [Acceptor.start(redpaxos_network, n, [1, 2, 3]) for n in (1, 2, 3)]
    proposer = Proposer.start(redpaxos_network, 1, acceptors)
    with tracing.request() as request:
        assert f"{request.context.trace_id:032x}" in proposer.append(1, timeout=60).headers["traceparent"]


def test_failed_spans_have_the_type_of_the_error_but_not_its_text(tracing, client):
    client.propose("private", headers={"traceparent": "invalid"})
    with pytest.raises(redpaxos.ConflictError), client.producer(if_last_revision=0) as producer:
        producer.send(2)
    with pytest.raises(ValueError, match="private"):
        client.consumer("c").run(lambda entry: int(entry.value), follow=False, fail_fast=True)
    assert [span.attributes.get("error.type") for span in tracing.spans("")] == [None, "ConflictError", "ValueError"]
    assert not any("private" in span.to_json() for span in tracing.spans(""))


def test_a_context_that_does_not_fit_is_left_out(tracing, client):
    largest = "x" * 19_998
    full = {"a": "x" * 8180}
    assert client.propose(largest).headers == {}
    assert client.propose(1, headers=full).headers == full
    with client.producer() as producer:
        futures = [producer.send(value) for value in (1, largest, 3)]
    assert [len(future.result().headers) for future in futures] == [1, 0, 1]


@pytest.mark.parametrize("hook", ["on_start", "on_end"])
def test_a_faulty_processor_fails_neither_an_append_nor_a_handler(tracing, client, hook):
    processor = SpanProcessor()
    setattr(processor, hook, lambda *_, **__: 1 / 0)
    tracing.provider.add_span_processor(processor)
    client.propose(1)
    handled = []
    client.consumer("c").run(handled.append, follow=False, fail_fast=True)
    assert [entry.value for entry in handled] == [1]


def test_a_hung_exporter_does_not_block_the_clients_thread(tracing, client):
    released = threading.Event()
    processor = SpanProcessor()
    processor.on_end = lambda span: released.wait()
    tracing.provider.add_span_processor(processor)
    with client.producer() as producer:
        try:
            assert [producer.send(value).result(60).value for value in (1, 2)] == [1, 2]
        finally:
            released.set()
    assert len(tracing.spans("send")) == 2


def test_the_order_of_the_propagators_does_not_matter(tracing, client, monkeypatch):
    baggage_first = CompositePropagator([W3CBaggagePropagator(), propagate.get_global_textmap()])
    monkeypatch.setattr(propagate, "get_global_textmap", lambda: baggage_first)
    with tracing.request():
        assert client.propose(1, headers={"a": "b"}).headers.keys() == {"a", "traceparent"}


def test_instrumentation_can_be_suppressed(tracing, client):
    token = context.attach(context.set_value(context._SUPPRESS_INSTRUMENTATION_KEY, True))  # noqa: SLF001
    entry = client.propose(1)
    context.detach(token)
    assert (entry.headers, tracing.spans("")) == ({}, [])


@pytest.mark.slow
def test_nothing_imports_opentelemetry_unless_tracing_is_switched_on():
    program = """
import sys
sys.modules["opentelemetry"] = None
import redpaxos.asyncio, redpaxos.testing
with redpaxos.testing.LocalCluster("memory") as nodes:
    nodes.connect(timeout=60).propose(1, headers={"a": "b"})
import redpaxos.opentelemetry
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert "line 7" in done.stderr
    assert done.stderr.endswith("pip install opentelemetry-api\n")


def test_a_delayed_value_keeps_the_context_of_its_proposal(tracing):
    with LocalCluster("memory", members=["n1"]) as nodes:
        client = nodes.connect(timeout=60)
        with tracing.request() as request:
            client.propose("tea", id="tea", delay=0.05)
        entry = next(client.log(follow=True))
        assert f"{request.get_span_context().trace_id:032x}" in entry.headers["traceparent"]
        with pytest.raises(redpaxos.RejectedError):
            client.propose("x" * 2_000_000, delay=1)
        assert not tracing.spans("send")[-1].status.is_ok


def test_each_proposal_has_its_own_span_and_tracing_fails_none(tracing, client):
    rows = [{"value": 1}, {"value": "x" * 19_990}, {"value": 3, "headers": FOREIGN}, {"value": "x" * 20_000}]
    with tracing.request() as request, pytest.raises(redpaxos.RejectedError) as raised:
        client.propose_each(rows)
    first, full, foreign = client.log()
    assert (raised.value.index, full.headers, foreign.headers) == (3, {}, FOREIGN)
    assert f"{request.context.trace_id:032x}" in first.headers["traceparent"]
    assert [span.status.is_ok for span in tracing.spans("send")] == [True, True, True, False]
