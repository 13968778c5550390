"""Fixtures, clients and `doctor` work with the URL of a plug-in."""

import asyncio
import json
from functools import partial

import pytest

import redpaxos
import redpaxos.asyncio
from redpaxos.actors import Acceptor, Proposer
from redpaxos.admin import broker as checks
from redpaxos.admin.doctor import examine
from redpaxos.admin.health import Health
from redpaxos.testing import LocalCluster
from redpaxos.testing.inbox import Inbox
from redpaxos.transport.open import find_servers
from tests.helpers.cluster import eventually

LARGE = "x" * 300_000


@pytest.mark.parametrize("kind", ["url", "function", "fakeredis"])
def test_a_test_cluster_takes_a_large_value_and_reports_only_the_broker_of_a_url(broker, kind):
    given = {"url": broker.url, "function": partial(broker.kind, "")}.get(kind, kind)
    with LocalCluster(given) as nodes:
        client = nodes.connect()
        client.propose(LARGE, timeout=60)
        assert [entry.value for entry in client.log()] == [LARGE]
        expected = ("toy://127.0.0.1:1",) if kind == "url" else ()

        def addresses():
            return {tuple(each.address for each in report.servers) for report in Health(client.status()).reports}

        eventually(lambda: addresses() == {expected})


def test_an_asyncio_client_sends_signed_frames_in_pieces(broker, tmp_path):
    options = {"cluster": "signed", "secret": b"s" * 32}

    async def write_and_read():
        async with redpaxos.asyncio.connect(broker.url, timeout=60, **options) as client:
            await client.kv.put("key", LARGE)
            return await client.kv.get("key")

    with redpaxos.serve("n1", redis=broker.url, members=["n1"], data_dir=tmp_path, **options):
        assert asyncio.run(write_and_read()).value == LARGE.encode()


def test_a_published_read_of_a_stream_fits_the_limit_of_a_given_transport(broker, connect, tmp_path):
    broker.limit_bytes = broker.kind.max_payload_bytes = 2048
    reader = connect()
    inbox = Inbox()
    reader.subscribe("redpaxos:from:reply:me", inbox.deliver)

    def pages():
        for request in ({"id": "1", "values": list(range(100))}, {"read": 1, "limit": 100}):
            reader.publish("redpaxos:from:propose", json.dumps(request | {"stream": "s", "reply": "me"}).encode())
        return [page for page in map(json.loads, inbox.payloads) if page.get("entries")]

    with redpaxos.serve("n1", transport=broker.kind(""), cluster="from", members=["n1"], data_dir=tmp_path):
        eventually(pages)
    page = pages()[0]
    assert 5 < len(page["entries"]) == page["next_version"] - 1 < page["last_version"]


def verdicts(broker):
    return {each.check: each.verdict for each in examine(find_servers(broker.url)[0], "test", "n1")}


def test_doctor_passes_a_working_broker_and_fails_an_unreachable_one(broker):
    assert verdicts(broker).items() >= {"connection": "ok", "channels": "ok", "payload": "ok"}.items()
    broker.raising = "Transport"
    assert verdicts(broker) == {"connection": "failed"}


def test_doctor_finds_an_undeclared_limit_and_denied_channels(broker, monkeypatch):
    monkeypatch.setattr(checks, "WAIT_SECONDS", 0.1)
    broker.kind.max_payload_bytes = None
    eventually(lambda: verdicts(broker).get("payload") == "warning")
    broker.denied = "redpaxos:{test"
    eventually(lambda: verdicts(broker).get("channels") == "failed")


def test_doctor_warns_of_a_denied_ephemeral_name(broker, monkeypatch):
    monkeypatch.setattr(checks, "WAIT_SECONDS", 0.1)
    publish = broker.kind.publish
    broker.kind.publish = lambda self, channel, payload: ".eph-" in channel or publish(self, channel, payload)
    eventually(lambda: verdicts(broker).items() >= {"channels": "warning", "payload": "ok"}.items())


@pytest.fixture
def redpaxos_transport(broker):
    return broker.url


def test_the_fixture_for_actors_takes_the_url(redpaxos_network, broker):
    Acceptor.start(redpaxos_network, "a1", ["a1"])
    Proposer.start(redpaxos_network, "p1", ["a1"])
    assert redpaxos_network.leader() == "p1"
    assert broker.instances
