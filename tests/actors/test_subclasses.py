"""Subclasses have their own constructors and hooks, and messages are plain values."""

import copy
import json
import pickle
from dataclasses import asdict, fields
from queue import SimpleQueue

import pytest

from redpaxos.actors import Accept, Acceptor, Learner, Proposer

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
        def __init__(self, *args, **options):
            super().__init__(*args, **options)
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


def test_a_third_parameter_may_be_the_subclasss_own(network):
    class Lossy(Acceptor):
        def __init__(self, network, number, loss=0.1):
            super().__init__(network, number, [1])
            self.loss = loss

    acceptor = Lossy.start(network, 1, 0.3)
    assert (acceptor.name, acceptor.loss) == ("a1", 0.3)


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
