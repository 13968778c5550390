"""Acceptors, proposers and learners are Pykka actors, and stay safe whatever a subclass does."""

import subprocess
import sys
import threading
from contextlib import ExitStack, suppress
from dataclasses import replace
from datetime import timedelta
from queue import SimpleQueue

import pykka
import pytest

import redpaxos
from redpaxos.actors import (
    Accept,
    Accepted,
    Acceptor,
    Decided,
    Learner,
    Message,
    Network,
    Prepare,
    Promise,
    Proposer,
    memory_network,
    redis_network,
)
from redpaxos.transport.memory import MemoryHub, MemoryTransport
from tests.actors import subclasses
from tests.actors.subclasses import SECONDS, THREE, Collector, logging_to, scripted
from tests.helpers.inbox import wait_until

network = subclasses.network
stop_all_leaves_no_thread = subclasses.stop_all_leaves_no_thread


def test_proxies_work_and_stop_all_ends_every_thread_before_it_returns(network, watch_threads):
    threads = watch_threads()
    refs = [role.start(network, 1, [1]) for role in (Acceptor, Proposer, Learner)]
    assert pykka.ActorRegistry.get_all() == refs
    assert all(isinstance(ref, pykka.ActorRef) for ref in refs)
    learned = refs[2].proxy().value(timeout=SECONDS)
    assert refs[1].proxy().propose("blue", timeout=SECONDS).get().mine
    assert (learned.get(), refs[0].proxy().report().get()["admitted"]) == ("blue", True)
    assert pykka.ActorRegistry.stop_all() == [True, True, True]
    assert not any(ref.is_alive() or ref.stop() for ref in refs)
    assert not threads.running()


def test_an_actor_stops_without_blocking(network):
    acceptor = Acceptor.start(network, 1, [1])
    assert acceptor.stop(block=False).get(timeout=SECONDS)
    assert (acceptor.is_alive(), acceptor.stop(timeout=SECONDS)) == (False, False)


def test_the_timeout_of_stop_may_be_a_timedelta(network):
    assert Acceptor.start(network, 1, [1]).stop(timeout=timedelta(seconds=SECONDS))


def test_each_role_receives_its_messages_decoded(network):
    acceptor, proposer, learner = seen = SimpleQueue(), SimpleQueue(), SimpleQueue()
    refs = [
        logging_to(queue, role).start(network, 1, [1])
        for queue, role in zip(seen, (Acceptor, Proposer, Learner), strict=True)
    ]
    ballot = refs[1].propose({"a": 1}, timeout=SECONDS).ballot
    assert acceptor.get() == Prepare("p1", ballot, "value")
    assert Accept("p1", ballot, "value", 0, {"a": 1}) in [acceptor.get() for _ in range(acceptor.qsize())]
    assert proposer.get() == Promise("a1", ballot, "value", ())
    assert Accepted("a1", ballot, "value", range(1)) in [proposer.get() for _ in range(proposer.qsize())]
    assert learner.get(timeout=SECONDS) == Decided("p1", ballot, "value", 0, {"a": 1})


def test_a_made_up_changed_or_forwarded_message_reaches_no_role(network, caplog):
    held = SimpleQueue()
    first = scripted(Acceptor, lambda message, _: held.put(message)).start(network, 1, [1, 2])
    second = Acceptor.start(network, 2, [1, 2])
    with pytest.raises(redpaxos.RedpaxosError):
        Proposer.start(network, 1, [1, 2]).propose("blue", timeout=0.2)
    prepare = held.get(timeout=SECONDS)
    for message in (prepare, replace(prepare, sender="p2"), Prepare("p1", (9, "p1"), "value"), "hello"):
        second.ask(message)
    assert caplog.text.count("actor a2 ignores a message") == 4
    assert first.is_alive()


def test_a_full_inbox_drops_paxos_messages_and_keeps_calls(network, monkeypatch):
    monkeypatch.setattr("redpaxos.actors.inbox.LIMIT_BYTES", 10 * 1024)
    may_work, seen = threading.Event(), SimpleQueue()
    slow = scripted(Acceptor, lambda message, _: (seen.put(message), may_work.wait(SECONDS)))
    acceptor = slow.start(network, 1, [1])
    with Proposer.start(network, 1, [1]) as proposer:
        threading.Thread(target=pytest.raises, args=(redpaxos.RedpaxosError, proposer.propose, "blue")).start()
        prepare = seen.get(timeout=SECONDS)
    for _ in range(100):
        acceptor.tell(prepare)
    report = acceptor.proxy().report()
    may_work.set()
    assert report.get(timeout=SECONDS)["dropped"] >= 90
    assert seen.qsize() == 10


def test_a_subclass_has_its_own_arguments_methods_and_hooks(network):
    class Eager(Proposer):
        def __init__(self, network, wish, *, calls):
            super().__init__(network, "eager", acceptors=[1])
            self.wish = wish
            self.calls = calls

        def on_start(self):
            self.calls.append(self.propose(self.wish, timeout=SECONDS).value)

        def on_stop(self):
            self.calls.append("stop")

        def shout(self):
            return self.propose("other", timeout=SECONDS).value.upper()

    calls = []
    Acceptor.start(network, 1, [1])
    eager = Eager.start(network, "tea", calls=calls)
    assert (eager.proxy().shout().get(), eager.shout()) == ("TEA", "TEA")
    eager.stop()
    assert calls == ["tea", "stop"]


@pytest.mark.parametrize("place", ["__init__", "on_start", "on_receive", "on_stop", "on_failure"])
def test_an_exception_anywhere_in_a_subclass_frees_the_directory(network, tmp_path, place):
    def fail(self, *args, **kwargs):
        if place == "__init__":
            Acceptor.__init__(self, *args, **kwargs)
        raise ValueError(place)

    broken = type("Broken", (Acceptor,), {place: fail} | ({"on_receive": fail} if place == "on_failure" else {}))
    if place == "__init__":
        with pytest.raises(ValueError, match=place):
            broken.start(network, 1, [1], data_dir=tmp_path)
    else:
        acceptor = broken.start(network, 1, [1], data_dir=tmp_path)
        if place in ("on_receive", "on_failure"):
            acceptor.tell("hello")
        acceptor.stop()
    assert Acceptor.start(network, 1, [1], data_dir=tmp_path).is_alive()


def test_the_reference_has_the_attributes_of_a_subclass_and_calls_its_stop(network):
    class Counting(Proposer):
        def __init__(self, network, name, acceptors):
            super().__init__(network, name, acceptors)
            self.count = 0

        def propose(self, value):
            self.count += 1
            return super().propose(value, timeout=SECONDS)

        def stop(self):
            super().stop()
            self.count = -self.count

    acceptor = Acceptor.start(network=network, name=1, acceptors=[1])
    with Counting.start(network, 1, [acceptor]) as proposer:
        assert isinstance(proposer, pykka.ActorRef)
        assert (proposer.actor_class, proposer.actor_ref) == (Counting, proposer)
        assert pykka.ActorRegistry.get_by_class(Counting) == [proposer]
        proposer.count = 10
        assert proposer.propose("blue").mine
        assert Proposer.propose(proposer, "red").value == "blue"
    assert (proposer.name, proposer.role, proposer.count, proposer.is_alive()) == ("p1", "proposer", -11, False)
    with pytest.raises(redpaxos.NotDoneError):
        proposer.propose("green")


def test_a_subclass_keeps_the_results_of_its_enter_and_stop(network):
    class Own(Acceptor):
        def __enter__(self):
            return "entered"

        def stop(self):
            super().stop()
            return "summary"

    with Own.start(network, 1, [1]) as entered:
        assert entered == "entered"
    assert Own.start(memory_network(), 1, [1]).stop() == "summary"


@pytest.mark.parametrize(("name", "thread"), [("a1", "AcceptorActor-a1"), ("p1", "redpaxos-client")])
def test_a_transport_may_stop_the_actor_that_publishes(name, thread):
    victims, stopped = [], threading.Event()

    class Crashing(MemoryTransport):
        def publish(self, channel, payload):
            super().publish(channel, payload)
            if victims and threading.current_thread().name == thread:
                victims[0].stop()
                stopped.set()

    hub = MemoryHub()
    network = Network(lambda: Crashing(hub))
    actors = {"a1": Acceptor.start(network, 1, [1]), "p1": Proposer.start(network, 1, [1])}
    victims.append(actors[name])
    threading.Thread(target=propose_regardless, args=(actors["p1"],), daemon=True).start()
    assert stopped.wait(SECONDS)
    assert actors[name].actor_stopped.wait(SECONDS)
    actors[name].stop()  # Unlike the transport's call, this one waits for the threads.


def propose_regardless(proposer):
    with suppress(redpaxos.NotDoneError, redpaxos.OutcomeUnknownError):
        proposer.propose("blue", timeout=SECONDS)


def test_proxies_name_the_acceptors_and_on_stop_may_propose(network):
    values = []

    class Leaving(Proposer):
        def on_stop(self):
            values.append(self.propose("bye", timeout=SECONDS).value)

    acceptor = Acceptor.start(network, 1, [1]).proxy()
    proposer = Leaving.start(network, 1, [acceptor])
    proposer.stop()
    assert (values, proposer.actor_inbox.qsize()) == (["bye"], 0)


ACCEPTOR_PROGRAM = """
import sys, threading
from redpaxos.actors import Acceptor, redis_network
network = redis_network(sys.argv[1], cluster=sys.argv[2])
Acceptor.start(network, 1, [1, 2, 3])
threading.Event().wait()
"""


@pytest.mark.slow
@pytest.mark.server
def test_actors_in_separate_processes_work_with_nodes_and_published_proposals(redis_server, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    url, cluster = redis_server.url, "roles"
    node = [sys.executable, "-m", "redpaxos", "node", "run", "a2", "--roles", "acceptor", "--members", "a1,a2,a3"]
    node += ["--data-dir", "a2", "--redis", url, "--cluster", cluster]
    program = [sys.executable, "-c", ACCEPTOR_PROGRAM, url, cluster]
    with ExitStack() as running:

        def run(command):
            process = running.enter_context(subprocess.Popen(command, cwd=tmp_path))
            running.callback(process.kill)
            return process

        first = run(program)
        run(node)
        seen, messages = SimpleQueue(), SimpleQueue()
        network = redis_network(url, cluster=cluster)
        third = logging_to(messages, Acceptor).start(network, 3, THREE)
        proposer, learner = Proposer.start(network, 1, THREE), Learner.start(network, 1, THREE)
        learner.subscribe(Collector.start(seen))
        client = running.enter_context(redpaxos.connect(url, cluster=cluster))

        def await_acceptors(count):
            wait_until(lambda: sum(each.get("admitted", False) for each in client.status()) == count, "admission")

        await_acceptors(3)
        proposer.append("first", timeout=90)
        transport = network()
        running.callback(transport.close)
        transport.publish(f"redpaxos:{cluster}:propose", b'{"value": "published"}')
        assert [seen.get(timeout=SECONDS).value for _ in range(2)] == ["first", "published"]
        assert isinstance(messages.get(timeout=SECONDS), Message)

        first.kill()
        first.wait()
        third.stop()
        run(program)
        await_acceptors(2)
        assert proposer.propose("blue", timeout=90).mine
        assert learner.value(timeout=SECONDS) == "blue"
