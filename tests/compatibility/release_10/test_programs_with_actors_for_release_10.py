"""Actors that were written for 0.10.0, and their tests, behave as they did there."""

import copy
import dataclasses
import inspect
import json
import pickle
import queue

import fakeredis
import msgspec
import pydantic_core
import pykka
import pytest

from redpaxos.textbook import Accept, Acceptor, Learner, Message, Promise, Proposer, redis_network

WAIT_SECONDS = 30


def watching(role, kind, seen):
    class Watching(role):
        def on_receive(self, message):
            if isinstance(message, kind):
                seen.put(message)
            return super().on_receive(message)

    return Watching


@pytest.fixture
def accept(redpaxos_network):
    """Return a message from the network whose value nobody has read."""
    seen = queue.SimpleQueue()
    watching(Acceptor, Accept, seen).start(redpaxos_network, 1, [1])
    Proposer.start(redpaxos_network, 1, [1]).propose("blue")
    return seen.get(timeout=WAIT_SECONDS)


def matched(message):
    match message:
        case Accept(_, _, "value", 0, value):
            return value


READERS = {
    "match": matched,
    "vars": lambda message: vars(message)["value"],
    "asdict": lambda message: dataclasses.asdict(message)["value"],
    "replace": lambda message: dataclasses.replace(message, slot=1).value,
    "copy": lambda message: copy.copy(message).value,
    "deepcopy": lambda message: copy.deepcopy(message).value,
    "pickle": lambda message: pickle.loads(pickle.dumps(message)).value,  # noqa: S301
    "getmembers": lambda message: dict(inspect.getmembers(message))["value"],
    "msgspec-json": lambda message: json.loads(msgspec.json.encode(message))["value"],
    "msgspec-msgpack": lambda message: msgspec.msgpack.decode(msgspec.msgpack.encode(message))["value"],
    "msgspec-builtins": lambda message: msgspec.to_builtins(message)["value"],
    "pydantic": lambda message: pydantic_core.to_jsonable_python(message)["value"],
}


@pytest.mark.parametrize("reader", READERS)
def test_the_first_reader_of_a_message_finds_its_value(accept, reader):
    assert READERS[reader](accept) == "blue"


def test_a_message_equals_a_constructed_one(accept):
    assert accept in {Accept("p1", accept.ballot, "value", 0, "blue")}


def test_a_promise_is_encoded_with_its_votes(redpaxos_network):
    seen = queue.SimpleQueue()
    Acceptor.start(redpaxos_network, 1, [1])
    watching(Proposer, Promise, seen).start(redpaxos_network, 1, [1]).propose("blue")
    assert json.loads(msgspec.json.encode(seen.get(timeout=WAIT_SECONDS)))["votes"] == []


def test_a_subclass_of_a_message_may_get_attributes_from_a_mixin():
    class Fields:
        def __getattr__(self, name):
            return self.value[name]

    class Order(Accept, Fields):
        pass

    assert Order("p1", (1, "p1"), "value", 0, {"item": "tea"}).item == "tea"


def test_a_subclass_of_a_message_may_assign_its_dictionary():
    class Noted(Accept):
        def __init__(self, message, note):
            self.__dict__ = vars(message) | {"note": note}

    assert Noted(Accept("p1", (1, "p1"), "value", 0, "blue"), "late").value == "blue"


def test_a_proposer_may_append_in_on_start_and_a_learner_may_subscribe_in_its_constructor(redpaxos_network):
    seen = queue.SimpleQueue()

    class Sink(pykka.ThreadingActor):
        def on_receive(self, message):
            seen.put(message)

    class Greeter(Proposer):
        def on_start(self):
            super().on_start()
            self.append("hello")

    class Reader(Learner):
        def __init__(self, *arguments):
            super().__init__(*arguments)
            self.subscribe(Sink.start(), from_revision=1)

    actors = [role.start(redpaxos_network, 1, [1]) for role in (Acceptor, Greeter, Reader)]
    assert seen.get(timeout=WAIT_SECONDS).value == "hello"
    assert all(actor.stop() for actor in reversed(actors))


@pytest.mark.parametrize("redpaxos_settings", [{"election_jitter_seconds": 3600.0}])
def test_a_published_decree_needs_no_election(redpaxos_network):
    Acceptor.start(redpaxos_network, 1, [1])
    Proposer.start(redpaxos_network, 1, [1])
    redpaxos_network.publish({"decree": "colour", "value": "blue"})
    assert redpaxos_network.chosen(timeout=12)["value"] == "blue"


@pytest.mark.usefixtures("redpaxos_network")  # It stops the actors.
def test_a_published_decree_is_chosen_while_the_messages_of_the_log_are_dropped():
    class OnlyDecrees(Acceptor):
        def on_receive(self, message):
            if isinstance(message, Message) and message.decree:
                super().on_receive(message)

    server = fakeredis.FakeRedis(server=fakeredis.FakeServer())
    network = redis_network(server, cluster="shop")  # Only a named cluster shows its first election to the actors.
    with server.pubsub() as answers:
        answers.subscribe("redpaxos:shop:chosen", "redpaxos:shop:rejected")
        for _ in range(2):
            answers.get_message(timeout=WAIT_SECONDS)
        OnlyDecrees.start(network, 1, [1])
        Proposer.start(network, 1, [1])
        server.publish("redpaxos:shop:propose", '{"decree": "colour", "value": "blue"}')
        assert answers.get_message(timeout=WAIT_SECONDS)["channel"] == b"redpaxos:shop:chosen"


@pytest.mark.parametrize("redpaxos_settings", [{"request_timeout_seconds": 30.0}])
def test_a_proposer_without_acceptors_rejects_a_malformed_proposal_at_once(redpaxos_network):
    Proposer.start(redpaxos_network, 1, [1])
    redpaxos_network.publish({"id": "typo", "valeu": 1})
    assert redpaxos_network.rejected(timeout=5)["id"] == "typo"
