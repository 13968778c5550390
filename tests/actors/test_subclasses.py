"""Subclasses that were written for release 0.6 or 0.7 keep working, and messages are plain values."""

import copy
import json
import pickle
from dataclasses import asdict, fields
from queue import SimpleQueue

import pykka
import pytest

from redpaxos.actors import Accept, Acceptor, Learner, Proposer
from redpaxos.node import Node

SECONDS = 60


@pytest.fixture
def redpaxos_transport():
    return "memory"


@pytest.fixture
def network(redpaxos_network):
    return redpaxos_network


@pytest.mark.parametrize("is_failing", [False, True])
def test_hooks_that_are_assigned_run_and_the_directory_is_freed(network, tmp_path, is_failing):
    calls = []

    class Assigning(Acceptor):
        def __init__(self, node, network):
            super().__init__(node, network)
            self.on_start = lambda: calls.append("start")
            self.on_failure = lambda *error: calls.append("failure")

        def on_receive(self, message):
            raise ValueError(message)

    acceptor = Assigning.start(network, 1, [1], data_dir=tmp_path)
    acceptor.on_stop = lambda: calls.append("stop")
    if is_failing:
        acceptor.tell("fail")
    acceptor.stop()
    assert calls == ["start", "failure" if is_failing else "stop"]
    assert network._paxos_roster.nodes == {}  # noqa: SLF001
    assert Acceptor.start(network, 1, [1], data_dir=tmp_path).is_alive()


@pytest.mark.parametrize("own", [None, [], lambda actor: None])
def test_attributes_with_pykkas_names_may_hold_anything(network, caplog, own):
    class Own(Proposer):
        def __init__(self, node, network):
            super().__init__(node, network)
            self.on_start = self.on_stop = self.on_failure = self.actor_ref = own

        def held(self):
            return self.actor_ref

    Acceptor.start(network, 1, [1])
    with Own.start(network, 1, [1]) as proposer:
        assert proposer.proxy().propose("blue", timeout=SECONDS).get().mine
        assert proposer.held() is proposer.actor_ref is proposer.on_start is own
        assert proposer in pykka.ActorRegistry.get_all()
    assert proposer not in pykka.ActorRegistry.get_all()
    assert "Unhandled" not in caplog.text


@pytest.mark.parametrize("extra", [{}, {"tell": lambda self: None}])
def test_an_actor_equals_its_reference_whose_class_stands_for_its_own(network, extra):
    kind = type("Peer", (Acceptor,), {"itself": lambda self: self} | extra)
    first, second = (kind.start(network, number, [1, 2, 3]) for number in (1, 2))
    actor = first.itself()
    assert actor == first == first.actor_ref == actor
    assert [other for other in (first, second) if other != actor] == [second]
    assert ({first: 1}[actor], {actor: 1}[first], len({actor, first, first.actor_ref, second})) == (1, 1, 2)
    assert (type(first).__name__, type(first).role) == ("Peer", "acceptor")
    assert isinstance(type(first).start(network, 3, [1, 2, 3]), kind)


class Rest(Learner):
    def __init__(self, node, *rest):
        self.first = node
        super().__init__(node, *rest)


class Everything(Learner):
    def __init__(self, node, *args, own=None, **kwargs):
        self.first = node
        super().__init__(node, *args, **kwargs)
        self.own = own


class Options(Learner):
    def __init__(self, node, net, own=None, **options):
        self.first = node
        super().__init__(node, net)
        self.own = own


@pytest.mark.parametrize("kind", [Rest, Everything, Options])
def test_a_first_parameter_named_node_gets_the_node(network, tmp_path, kind):
    assert isinstance(kind.start(network, 1, [1]).first, Node)
    assert isinstance(kind.start(network, 2, acceptors=[1], data_dir=tmp_path).first, Node)
    assert isinstance(kind.start(network=network, name=3, acceptors=[1]).first, Node)
    if kind is not Rest:
        assert kind.start(network, 4, [1], own="mine").own == "mine"


def test_a_node_runs_before_its_constructor_and_stops_if_that_raises(network, tmp_path):
    class Curious(Acceptor):
        def __init__(self, node, network):
            raise LookupError(node.reports(SECONDS)[0]["node"])

    with pytest.raises(LookupError, match="a1"):
        Curious.start(network, 1, [1], data_dir=tmp_path)
    assert Acceptor.start(network, 1, [1], data_dir=tmp_path).is_alive()


@pytest.mark.parametrize(("first", "own"), [("network", 0.3), ("network", [1]), ("net", "text"), ("medium", 0.3)])
def test_a_third_parameter_may_be_the_subclasss_own(network, first, own):
    namespace = {"Acceptor": Acceptor}
    source = f"""
class Lossy(Acceptor):
    def __init__(self, {first}, number, loss=0.1):
        super().__init__({first}, number, [1])
        self.loss = loss
"""
    exec(source, namespace)
    acceptor = namespace["Lossy"].start(network, 1, own)
    assert (acceptor.name, acceptor.loss) == ("a1", own)


@pytest.mark.parametrize("names", ["network, node", "net, node", "network, number", "net, other", "first, second"])
def test_a_constructor_that_passes_on_two_arguments_gets_the_node_whatever_their_names(network, names):
    namespace = {"Acceptor": Acceptor}
    source = f"""
class Slow(Acceptor):
    def __init__(self, {names}, delay=0):
        self.delay = delay
        super().__init__({names})
"""
    exec(source, namespace)
    acceptor = namespace["Slow"].start(network, 1, [1])
    assert (acceptor.name, acceptor.delay) == ("a1", 0)
    assert Proposer.start(network, 1, [1]).propose("blue", timeout=SECONDS).mine


def test_a_constructor_that_gives_no_acceptors_fails_with_their_name(network):
    class Forgetful(Acceptor):
        def __init__(self, network, name):
            super().__init__(network, name)

    for kind in (Forgetful, Acceptor):
        with pytest.raises(TypeError, match="'acceptors'"):
            kind.start(network, 1)


@pytest.mark.parametrize("duplicate", [copy.copy, copy.deepcopy])
def test_messages_are_plain_values_and_a_copy_stands_for_its_original(network, duplicate):
    seen = SimpleQueue()

    def copying(role):
        class Copying(role):
            def on_receive(self, message):
                seen.put(message)
                super().on_receive(duplicate(message))

        return Copying.start(network, 1, [1])

    copying(Acceptor)
    assert copying(Proposer).propose({"a": [1]}, timeout=SECONDS).mine
    messages = [seen.get() for _ in range(seen.qsize())]
    assert {type(message).__name__ for message in messages} >= {"Prepare", "Promise", "Accept", "Accepted"}
    for message in messages:
        names = [field.name for field in fields(message)]
        assert list(json.loads(json.dumps(asdict(message), default=list))) == list(vars(message)) == names
        assert names[:3] == ["sender", "ballot", "decree"]
        assert not [name for name in names if name.startswith("_")]
        assert pickle.loads(pickle.dumps(message)) == duplicate(message) == message  # noqa: S301
    accept = next(message for message in messages if isinstance(message, Accept))
    assert copy.deepcopy(accept).value is not accept.value


def test_an_unpickled_message_reaches_no_role(network, caplog):
    held = SimpleQueue()

    class Holding(Acceptor):
        def on_receive(self, message):
            held.put(message)
            super().on_receive(message)

    acceptor = Holding.start(network, 1, [1])
    Proposer.start(network, 1, [1]).propose("blue", timeout=SECONDS)
    acceptor.ask(pickle.loads(pickle.dumps(held.get())))  # noqa: S301
    assert "actor a1 ignores a message" in caplog.text


@pytest.mark.parametrize("role", [Acceptor, Proposer, Learner])
@pytest.mark.parametrize("is_failing", [False, True])
def test_a_subclass_may_intercept_attribute_access(network, role, is_failing):
    uses = []

    class Counting(role):
        def __getattribute__(self, name):
            uses.append(name)
            return super().__getattribute__(name)

        def __getattr__(self, name):
            return None

        def __setattr__(self, name, value):
            vars(self)[name] = value

        def on_receive(self, message):
            raise ValueError(message)

    with Counting.start(network, 1, [1]) as actor:
        if is_failing:
            actor.tell("fail")
    hooks = [name for name in uses if name in ("on_start", "on_stop", "on_failure")]
    assert hooks == ["on_start", "on_failure" if is_failing else "on_stop"]
    assert network._paxos_roster.nodes == {}  # noqa: SLF001
