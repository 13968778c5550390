"""A learner's probes, its warnings and the pytest plugin know what its receivers do."""

import http.client
import logging
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pykka
import pytest

from redpaxos.actors import Acceptor, Learner, Proposer
from redpaxos.consumers import clock
from tests.helpers.cluster import DEADLINE_SECONDS as SECONDS
from tests.helpers.cluster import eventually
from tests.helpers.servers import free_port


class Cook(pykka.ThreadingActor):
    def __init__(self, **hooks):
        super().__init__()
        vars(self).update(hooks)


@pytest.fixture
def redpaxos_transport():
    return "memory"


@pytest.fixture
def network(redpaxos_network):
    Acceptor.start(redpaxos_network, 1, [1])
    Proposer.start(redpaxos_network, 1, [1]).append("tea", timeout=SECONDS)
    return redpaxos_network


@pytest.fixture
def gate(network):
    event = threading.Event()
    yield event
    event.set()


@pytest.fixture
def address():
    return f"127.0.0.1:{free_port()}"


def get(address, path):
    with closing(http.client.HTTPConnection(address, timeout=SECONDS)) as connection:
        connection.request("GET", path)
        return connection.getresponse().read().decode().strip()


def test_ready_waits_for_the_receiver_but_not_for_an_entry(network, address, gate):
    learner = Learner.start(network, 1, [1], http=address)
    learner.consume("books", Cook.start(on_start=gate.wait, on_receive=id), prefix="none/")
    eventually(lambda: get(address, "/ready") == "the receiver of consumer books has not started")
    assert get(address, "/live") == "ok"
    gate.set()
    eventually(lambda: get(address, "/ready") == "ok")


def test_ready_waits_for_a_learners_start_during_which_entries_are_handled(network, address, gate):
    got = []

    class Orders(Learner):
        def on_start(self):
            self.consume("books", Cook.start(on_receive=got.append))
            gate.wait()

    Orders.start(network, 1, [1], http=address)
    eventually(lambda: got and get(address, "/ready") == "its on_start() has not returned")
    gate.set()
    eventually(lambda: get(address, "/ready") == "ok")


def test_a_stuck_worker_says_where_until_its_call_returns(network, address, gate, monkeypatch, caplog):
    def query_database(entry):
        gate.wait()

    def warning():
        return next(line for line in get(address, "/metrics").splitlines() if 'kind="worker_stuck"' in line).split()[-1]

    caplog.set_level(logging.INFO)
    learner = Learner.start(network, 1, [1], http=address)
    monkeypatch.setattr(clock, "_OVERDUE_SECONDS", 3600)
    learner.consume("books", Cook.start(on_receive=query_database), time_limit=0.05)
    eventually(lambda: "has parked" in caplog.text)
    assert warning() == "0.0"
    monkeypatch.setattr(clock, "_OVERDUE_SECONDS", 0)
    eventually(lambda: f"revision 1 is blocked in {query_database.__qualname__}" in caplog.text)
    assert (warning(), get(address, "/live")) == ("1.0", "ok")
    gate.set()
    eventually(lambda: "no longer stuck" in caplog.text)
    assert warning() == "0.0"


@pytest.mark.parametrize("is_own_receiver", [False, True])
def test_a_receiver_without_on_receive_fails_its_learner(network, redpaxos_actor_errors, is_own_receiver):
    learner = Learner.start(network, 1, [1])
    learner.consume("books", learner.actor_ref if is_own_receiver else Cook.start())
    assert learner.actor_stopped.wait(SECONDS)
    assert "would drop every entry" in str(redpaxos_actor_errors.pop())


@pytest.mark.parametrize("kind", ["actor", "thread"])
def test_the_failure_of_a_returned_future_reaches_the_test(network, redpaxos_actor_errors, kind):
    cook = Cook.start(on_receive=int)
    with ThreadPoolExecutor(1) as pool, Learner.start(network, 1, [1]) as learner:
        passes = {"actor": lambda entry: cook.ask("tea", block=False), "thread": lambda entry: pool.submit(int, "tea")}
        learner.consume("books", Cook.start(on_receive=passes[kind]), attempts=1)
        eventually(lambda: redpaxos_actor_errors)
    assert isinstance(redpaxos_actor_errors.pop(), ValueError)
