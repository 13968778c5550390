"""A transport with only three methods: what redpaxos adds to it, and how it is checked."""

import os
import re
import subprocess
import sys
import threading
from functools import partial

import pytest

import redpaxos
from redpaxos import AddressError
from redpaxos.actors import Acceptor, Network, Proposer
from redpaxos.testing import LocalCluster
from redpaxos.testing.contract import TransportContract
from redpaxos.transport.base import TransportError
from redpaxos.transport.custom import completed
from tests.project.manual.pages import blocks


class Bus:
    """The least that works: it delivers everything to everyone, on the publisher's thread, and also after close()."""

    def __init__(self, subscribers):
        self.subscribers, self.close_count, self.is_down = subscribers, 0, False

    def subscribe(self, channel, deliver):
        self.subscribers.append(deliver)

    def publish(self, channel, payload):
        if self.is_down or payload == b"bad":
            raise ConnectionError("no broker")
        for deliver in self.subscribers:
            deliver(channel, payload)

    def close(self):
        self.close_count += 1


@pytest.fixture
def open_transport():
    subscribers = []
    return lambda: Bus(subscribers)


class Picky(Bus):
    """Takes only the names that the manual asks for."""

    NAME = re.compile(r"[\w.:/{}-]*[\w.}-]", re.ASCII)

    def subscribe(self, channel, deliver):
        assert self.NAME.fullmatch(channel.removesuffix(":*")), channel
        super().subscribe(channel, deliver)

    def publish(self, channel, payload):
        assert self.NAME.fullmatch(channel), channel
        super().publish(channel, payload)


class TestThreeMethods(TransportContract):
    @pytest.fixture
    def open_transport(self):
        return partial(Picky, [])


def test_a_cluster_needs_no_other_names_than_the_contract(caplog):
    with LocalCluster(partial(Picky, [])) as nodes, nodes.connect().lock("größe *"):
        assert "raised AssertionError" not in caplog.text


def test_the_contract_takes_a_transport_whose_close_does_not_wait_for_its_thread():
    class Lingering(threading.Thread):
        """It ends only when it is waited for."""

        awaited = threading.Event()

        def run(self):
            self.awaited.wait(60)

        def join(self, timeout=None):
            self.awaited.set()
            super().join(timeout)

    def make():
        Lingering(daemon=True).start()
        return completed(Bus([]))

    TransportContract().test_close_leaves_no_thread_behind(make)
    assert Lingering.awaited.is_set()


@pytest.mark.slow
def test_the_transport_of_the_manual_passes_the_contract_as_the_page_runs_it(tmp_path):
    bus, *_, contract = blocks("docs/transports.md")
    (tmp_path / "bus.py").write_text(bus.text, encoding="utf-8")
    (tmp_path / "test_bus.py").write_text(contract.text, encoding="utf-8")
    environment = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    run = subprocess.run(
        [sys.executable, "-m", "pytest"], cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
    )
    assert run.returncode == 0, run.stdout


@pytest.mark.parametrize("is_function", [True, False])
def test_serve_and_connect_take_a_transport_or_a_function(open_transport, tmp_path, is_function):
    own, clients = (open_transport, open_transport) if is_function else (open_transport(), open_transport())
    with redpaxos.serve("n1", transport=own, cluster="own", members=["n1"], data_dir=tmp_path) as node:
        with redpaxos.connect(transport=clients, cluster="own", timeout=60) as cluster:
            cluster.kv.put("colour", "blue")
        with node.connect() as cluster:
            assert cluster.kv.get("colour").value == b"blue"
    assert is_function or (own.close_count, clients.close_count) == (1, 1)


def test_the_textbook_actors_accept_a_custom_transport(open_transport):
    network = Network(open_transport)
    with Acceptor.start(network, "a1", ["a1"]), Proposer.start(network, "p1", ["a1"]) as proposer:
        assert proposer.propose("blue").mine


def test_a_node_outlives_an_outage_of_its_transport(open_transport, tmp_path):
    own = open_transport()
    with (
        redpaxos.serve("n1", transport=own, cluster="own", members=["n1"], data_dir=tmp_path, timeout=60) as node,
        node.connect() as cluster,
    ):
        own.is_down = True
        with pytest.raises(redpaxos.RedpaxosError):
            cluster.decide("colour", "blue", timeout=0.3)
        own.is_down = False
        assert cluster.decide("colour", "blue").value == "blue"


def test_a_failed_payload_stops_no_other_and_an_outage_is_logged_once(open_transport, caplog):
    transport, received = completed(open_transport()), []
    transport.subscribe("news", lambda _, payload: received.append(payload))
    with pytest.raises(TransportError, match=r"Bus\.publish raised ConnectionError: no broker"):
        transport.publish_together([("news", b"bad"), ("news", b"bad"), ("news", b"good")])
    assert received == [b"good"]
    assert caplog.messages.count("Bus.publish raised ConnectionError: no broker") == 1


def test_subscribers_that_publish_on_two_threads_do_not_wait_for_each_other():
    subscribers, received, both_publish = [], [], threading.Barrier(2, timeout=20)

    class Meeting(Bus):
        def publish(self, channel, payload):
            if payload == b"ping":
                both_publish.wait()
            super().publish(channel, payload)

    a, b = completed(Meeting(subscribers)), completed(Meeting(subscribers))
    a.subscribe("to a", lambda *_: a.publish("answers", b"of a"))
    b.subscribe("to b", lambda *_: b.publish("answers", b"of b"))
    a.subscribe("answers", lambda _, payload: received.append(payload))
    threads = [
        threading.Thread(target=one.publish, args=(channel, b"ping"), daemon=True)
        for one, channel in ((a, "to b"), (b, "to a"))
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(60)
    assert sorted(received) == [b"of a", b"of b"]


def test_a_subscriber_may_publish_although_the_transport_delivers_under_its_own_lock():
    lock, received = threading.Lock(), []

    class Locking(Bus):
        def publish(self, channel, payload):
            assert lock.acquire(blocking=False)
            super().publish(channel, payload)
            lock.release()

    transport = completed(Locking([]))
    transport.subscribe("questions", lambda *_: transport.publish("answers", b"pong"))
    transport.subscribe("answers", lambda _, payload: received.append(payload))
    transport.publish("questions", b"ping")
    assert received == [b"pong"]


class Mute:
    def subscribe(self, channel, deliver): ...


class Odd:
    def subscribe(self, channel): ...

    async def publish(self, channel, payload): ...

    def close(self): ...


@pytest.mark.parametrize(
    ("given", "line"),
    [
        (Mute(), "Mute is not a transport: it lacks publish(channel, payload); it lacks close()"),
        (Mute, "Mute is not a transport: it lacks publish(channel, payload); it lacks close()"),
        (
            Odd(),
            (
                "Odd is not a transport: its subscribe cannot be called as subscribe(channel, "
                "deliver); its publish must not be async"
            ),
        ),
        (Bus, "Bus needs arguments to open a transport: pass a function without any, as lambda: Bus(…)"),
    ],
)
def test_a_missing_method_is_reported_immediately(given, line, tmp_path):
    with pytest.raises(AddressError) as of_connect:
        redpaxos.connect(transport=given, cluster="own")
    with pytest.raises(AddressError) as of_serve:
        redpaxos.serve("n1", transport=given, cluster="own", members=["n1"], data_dir=tmp_path / "n1")
    assert str(of_connect.value) == str(of_serve.value) == line
    assert not (tmp_path / "n1").exists()


def test_a_transport_and_a_server_exclude_each_other(open_transport):
    with pytest.raises(AddressError, match="either"):
        redpaxos.connect("redis://127.0.0.1:1", transport=open_transport, cluster="own")
    with pytest.raises(AddressError, match="either"):
        redpaxos.serve("n1", redis="redis://127.0.0.1:1", transport=open_transport, cluster="own", members=["n1"])


class Limited(Bus):
    max_payload_bytes = 4096

    def publish(self, channel, payload):
        assert len(payload) <= self.max_payload_bytes
        super().publish(channel, payload)


class TestDeclaredLimit(TransportContract):
    @pytest.fixture
    def open_transport(self):
        return partial(Limited, [])


@pytest.mark.parametrize("fault", ["drops", "raises", "truncates", "blocks"])
def test_the_contract_names_an_undeclared_limit(monkeypatch, request, fault):
    if fault in ("drops", "blocks"):
        monkeypatch.setattr("redpaxos.testing.contract.DEADLINE_SECONDS", 0.05)
    released = threading.Event()
    request.addfinalizer(released.set)
    subscribers = []

    class Undeclared(Bus):
        def publish(self, channel, payload):
            if fault == "blocks":
                released.wait()
            elif fault != "drops":
                super().publish(channel, b"bad" if fault == "raises" else payload[: 8 * 1024 * 1024])

    test = TransportContract.test_a_large_frame_arrives.__wrapped__  # Without the deadline of the whole test.
    with pytest.raises(AssertionError, match="set the transport's max_payload_bytes"):
        test(None, lambda: completed(Undeclared(subscribers)))


def test_the_contract_fails_instead_of_hanging(monkeypatch, request):
    monkeypatch.setattr("redpaxos.testing.contract.DEADLINE_SECONDS", 0.01)
    released = threading.Event()
    request.addfinalizer(released.set)
    with pytest.raises(AssertionError, match="a call has not returned"):
        TransportContract().test_a_publisher_hears_itself(released.wait)


class TestThreadAffinity(TransportContract):
    """A transport may use the test's event loop, signal handlers or SQLite connection."""

    @pytest.fixture
    def open_transport(self):
        threads = set()

        class Affine(Bus):
            def __init__(self, subscribers):
                super().__init__(subscribers)
                threads.add(threading.current_thread())

            def close(self):
                threads.add(threading.current_thread())

        yield partial(Affine, [])
        assert threads == {threading.current_thread()}


@pytest.mark.parametrize("value", [512, True, -1, "1mb", 2000.0])
def test_an_invalid_limit_of_a_given_transport_does_not_split_payloads(value):
    sent = []
    bus = type("Limited", (Bus,), {"max_payload_bytes": value})([lambda _, payload: sent.append(payload)])
    completed(bus).publish("redpaxos:{own}:n1", bytes(5000))
    assert sent == [bytes(5000)]


def test_a_given_transport_still_gets_a_json_message_above_its_limit():
    sent = []
    bus = Bus([lambda _, payload: sent.append(payload)])
    bus.max_payload_bytes = 1400
    completed(bus).publish("redpaxos:own:reply:me", bytes(5000))
    assert sent == [bytes(5000)]
