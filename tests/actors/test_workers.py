"""Learner.consume() runs a named consumer for an actor, and the learner's life is tied to it."""

import sys
import threading
from queue import SimpleQueue

import pykka
import pytest

import redpaxos
from redpaxos.actors import Acceptor, Learner, Proposer
from redpaxos.rpc.thread import ClientThread
from tests.helpers.cluster import DEADLINE_SECONDS as SECONDS
from tests.helpers.cluster import eventually


class Calls(pykka.ThreadingActor):
    def __init__(self, handle):
        super().__init__()
        self._handle = handle

    def on_receive(self, message):
        return self._handle(message)


class Coroutine(pykka.ThreadingActor):
    async def on_receive(self, message):
        pass


@pytest.fixture
def redpaxos_transport():
    return "memory"


@pytest.fixture
def network(redpaxos_network):
    Acceptor.start(redpaxos_network, 1, [1])
    redpaxos_network.make_default()
    return redpaxos_network


@pytest.fixture
def proposer(network):
    return Proposer.start(network, 1, [1])


@pytest.fixture
def learner(network, proposer):
    return Learner.start(network, 1, [1])


def status():
    return redpaxos.connect(timeout=SECONDS).consumer("books").status()


def test_the_next_learner_resumes_and_the_decree_is_not_delivered(network, proposer):
    got = SimpleQueue()
    proposer.propose("no entry")
    for number in (1, 2, 3):
        with Learner.start(network, number, [1]) as learner:
            learner.consume("books", Calls.start(got.put))
            proposer.append(number)
            assert got.get(timeout=SECONDS).value == number


def test_a_worker_waits_for_its_cluster_and_warns_once(network, monkeypatch, caplog):
    attempts = []
    await_cluster = ClientThread.await_cluster

    def impatient(thread, timeout):
        attempts.append(timeout)
        await_cluster(thread, 0.01 if len(attempts) < 4 else timeout)

    monkeypatch.setattr(ClientThread, "await_cluster", impatient)
    got = SimpleQueue()
    Learner.start(network, 1, [1]).consume("books", Calls.start(got.put), batch=10)
    eventually(lambda: len(attempts) >= 4)
    Proposer.start(network, 1, [1]).append("tea")
    assert [entry.value for entry in got.get(timeout=SECONDS)] == ["tea"]
    assert caplog.text.count("consumer books") == 1


@pytest.mark.parametrize("error", [KeyError, pykka.Timeout, redpaxos.NotDoneError])
def test_a_bad_entry_parks_only_its_stream(proposer, learner, error):
    got = SimpleQueue()

    def handle(entry):
        if entry.value == "bad":
            raise error("no address")
        got.put(entry.value)

    learner.consume("books", Calls.start(handle), attempts=1)
    for stream, value in (("a", "bad"), ("a", "held"), ("b", "good")):
        proposer.append(value, stream=stream)
    assert got.get(timeout=SECONDS) == "good"
    eventually(lambda: [each.stream for each in status().parked] == ["a"])


def test_a_stopping_learner_answers_the_running_call_and_commits_it_before_on_stop(network, proposer):
    seen, may_end = SimpleQueue(), threading.Event()

    class Orders(Learner):
        def on_stop(self):
            seen.put(status().next_revision)

    def handle(entry):
        seen.put(entry.value)
        may_end.wait(SECONDS)
        seen.put(proxy.name.get())

    learner = Orders.start(network, 1, [1])
    proxy = learner.proxy()
    learner.consume("books", Calls.start(handle))
    proposer.append("tea"), proposer.append("cake")
    assert seen.get(timeout=SECONDS) == "tea"
    stops = [learner.stop(block=False) for _ in range(2)]
    may_end.set()
    assert pykka.get_all(stops, timeout=SECONDS) == [True, True]  # As in Pykka: it was alive at both calls.
    assert [seen.get_nowait() for _ in range(seen.qsize())] == ["l1", 2]
    with pytest.raises(pykka.ActorDeadError):
        learner.consume("books", Calls.start(handle))


def test_a_receiver_may_stop_its_learner(proposer, learner):
    for value in range(20):
        proposer.append(value)
    learner.consume("books", Calls.start(lambda entry: learner.stop()))
    assert learner.actor_stopped.wait(SECONDS)
    assert status().next_revision == 2


def test_a_references_own_ask_may_reach_an_actor_without_on_receive(proposer, learner):
    got = SimpleQueue()

    class ToCook(pykka.ActorRef):
        def ask(self, message, **options):
            return super().ask(pykka.messages.ProxyCall(("cook",), (message,), {}), **options)

    class Kitchen(pykka.ThreadingActor):
        def adapter(self):
            return ToCook(self)

        def cook(self, entry):
            got.put(entry.value)

    learner.consume("books", Kitchen.start().proxy().adapter().get(timeout=SECONDS))
    proposer.append("tea")
    assert got.get(timeout=SECONDS) == "tea"


def test_a_learner_stops_without_its_cluster(network, proposer, learner, monkeypatch, caplog):
    monkeypatch.setattr("redpaxos.consumers.actor_worker._COMMIT_SECONDS", 0.01)
    got = SimpleQueue()
    learner.consume("books", Calls.start(lambda entry: got.put(network.cut_off(learner))), ttl=3600)
    proposer.append("tea")
    got.get(timeout=SECONDS)
    assert learner.stop(timeout=SECONDS)
    assert "could not commit, so entries may repeat" in caplog.text


def test_an_idle_learner_stops_with_one_of_its_receivers(learner, caplog):
    class Broken(pykka.ThreadingActor):
        def on_start(self):
            raise ConnectionError

    learner.consume("books", Calls.start(id))
    learner.consume("mail", Broken.start())
    assert learner.actor_stopped.wait(SECONDS)
    assert "the receiver of consumer mail, has stopped" in caplog.text


def test_a_receiver_that_exits_stops_every_actor_without_a_failure(proposer, learner, caplog):
    proposer.append("tea")
    learner.consume("books", Calls.start(sys.exit))
    assert proposer.actor_stopped.wait(SECONDS)
    assert "has failed" not in caplog.text


@pytest.mark.parametrize("options", [{"from_revision": 9}, {"fail_fast": True}])
def test_an_error_that_ends_the_worker_fails_the_learner(proposer, learner, options, caplog):
    def handle(entry):
        raise redpaxos.NotDoneError("the handler's own call has failed")

    proposer.append("tea")
    learner.consume("books", Calls.start(handle), **options)
    assert learner.actor_stopped.wait(SECONDS)
    assert "actor l1 has failed with" in caplog.text


def test_wrong_arguments_raise_at_the_call(learner):
    right = {"name": "books", "receiver": Calls.start(id)}
    for wrong, error, text in [
        ({"prefx": "a"}, TypeError, "no option 'prefx'"),
        ({"follow": False}, TypeError, "no option 'follow'"),
        ({"receiver": Calls}, TypeError, "ActorRef"),
        ({"receiver": Coroutine.start()}, TypeError, "Coroutine.on_receive is `async def`"),
        ({"attempts": 0}, redpaxos.RejectedError, "attempts"),
        ({"ttl": 0}, redpaxos.RejectedError, "ttl"),
        ({"name": "a b"}, redpaxos.RejectedError, "name"),
    ]:
        with pytest.raises(error, match=text):
            learner.consume(**right | wrong)


def test_a_subscription_reports_a_coroutine_and_a_stopped_receiver(learner, caplog):
    learner.subscribe(receiver := Coroutine.start())
    receiver.stop()
    eventually(lambda: "gets no more chosen values; learner l1 keeps running" in caplog.text)
    assert "Coroutine.on_receive is `async def`" in caplog.text


def test_no_call_queues_up_behind_a_hung_one(proposer, learner, caplog):
    got, may_end = SimpleQueue(), threading.Event()
    for stream in ("hangs", "healthy"):
        proposer.append(stream, stream=stream)
    receiver = Calls.start(lambda entry: (got.put(entry.value), may_end.wait(SECONDS)))
    learner.consume("books", receiver, time_limit=0.2, attempts=1)
    try:
        eventually(lambda: "max_calls=1" in caplog.text and status().parked)
        assert ([each.stream for each in status().parked], receiver.actor_inbox.empty()) == (["hangs"], True)
    finally:
        may_end.set()
    assert [got.get(timeout=SECONDS) for _ in range(2)] == ["hangs", "healthy"]


def test_a_stopping_learner_reports_the_receiver_that_it_waits_for(proposer, learner, caplog, monkeypatch):
    monkeypatch.setattr("redpaxos.consumers.actor_worker._REPORT_SECONDS", 0)
    may_end = threading.Event()
    learner.consume("books", Calls.start(lambda _: (learner.stop(block=False), may_end.wait(SECONDS))))
    proposer.append("tea")
    eventually(lambda: "learner l1 cannot stop until Calls" in caplog.text)
    may_end.set()
    assert learner.actor_stopped.wait(SECONDS)


def test_a_dead_letter_lets_its_stream_continue(proposer, learner):
    got = SimpleQueue()
    receiver = Calls.start(lambda entry: got.put(1 // entry.value))
    learner.consume("books", receiver, attempts=1, dead_letter=lambda entry, error: got.put(type(error)))
    proposer.append(0), proposer.append(1)
    assert [got.get(timeout=SECONDS) for _ in range(2)] == [ZeroDivisionError, 1]
