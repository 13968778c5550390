"""The fixture `redpaxos_actor_errors`, and the actors' exceptions in the report of any failed test."""

import pytest

pytest_plugins = ["pytester"]
pytestmark = pytest.mark.slow

TESTS = """
import pykka, pytest
from redpaxos.actors import Acceptor, Learner, Proposer

class Faulty(pykka.ThreadingActor):
    def __init__(self, place):
        super().__init__()
        self.place = place

    def on_start(self):
        assert self.place != "start"

    def on_stop(self):
        assert self.place != "stop"

    def on_receive(self, message):
        if self.place == "fail":
            pytest.fail("no address")
        if self.place in ("consume", "ask"):
            raise KeyError("no address")
        assert self.place not in ("tell", "future")

@pytest.mark.parametrize("place", ["start", "tell", "fail"])
def test_stopped(redpaxos_network, place, FIXTURE):
    actor = Faulty.start(place)
    if place != "start":
        actor.tell(1)
    assert actor.actor_stopped.wait(60)
    END

def test_unread_future(redpaxos_network, FIXTURE):
    actor = Faulty.start("future")
    actor.ask(1, block=False)
    actor.stop()
    END

def test_consume(redpaxos_network, FIXTURE):
    Acceptor.start(redpaxos_network, 1, [1])
    Proposer.start(redpaxos_network, 1, [1]).append(1, timeout=60)
    learner = Learner.start(redpaxos_network, 1, [1])
    learner.consume("mail", Faulty.start("consume"), fail_fast=True)
    assert learner.actor_stopped.wait(60)
    END

def test_teardown(redpaxos_network, FIXTURE):
    Faulty.start("stop")

def test_the_caller_gets_the_exception(redpaxos_network, FIXTURE):
    with pytest.raises(KeyError):
        Faulty.start("ask").ask(1)
"""


@pytest.mark.parametrize(
    ("fixture", "end", "outcomes"),
    [
        ("", "pass", {"passed": 3, "failed": 4, "errors": 1}),
        ("", "assert False", {"passed": 2, "failed": 5, "errors": 1}),
        ("redpaxos_actor_errors", "pass", {"passed": 2, "failed": 5, "errors": 1}),
        ("redpaxos_actor_errors", "redpaxos_actor_errors.pop()", {"passed": 7, "errors": 1}),
    ],
)
def test_an_assertion_always_fails_a_test_and_other_exceptions_need_the_fixture(pytester, fixture, end, outcomes):
    pytester.makepyfile(TESTS.replace("FIXTURE", fixture).replace("END", end))
    result = pytester.runpytest_subprocess("-p", "no:logging")
    result.assert_outcomes(**outcomes)
    output = result.stdout.str()
    assert output.count("exceptions of actors call") == outcomes.get("failed", 0)
    assert ('pytest.fail("no address")' in output) == ("failed" in outcomes)
