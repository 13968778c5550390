"""An actor that has failed explains why, and a supervisor can start it again."""

import logging
import threading
from queue import SimpleQueue

import pykka
import pytest

import redpaxos
from redpaxos.actors import Acceptor, Learner, Proposer
from tests.helpers.inbox import wait_until

SECONDS = 60
FAILED = (redpaxos.NotDoneError, redpaxos.OutcomeUnknownError)


@pytest.fixture
def redpaxos_transport():
    return "memory"


@pytest.fixture
def network(redpaxos_network):
    return redpaxos_network


def fragile(role, hook=lambda: None):
    """Return a subclass that fails at the message "fail", and calls `hook` from on_failure() and on_stop()."""

    class Fragile(role):
        def on_receive(self, message):
            if message == "fail":
                raise RuntimeError("a bug")
            super().on_receive(message)

        def on_failure(self, *error):
            hook()

        def on_stop(self):
            hook()

    return Fragile


@pytest.mark.parametrize("role", [Acceptor, Proposer, Learner])
@pytest.mark.parametrize("ending", ["fails", "stops"])
@pytest.mark.parametrize("place", ["hook", "actor_stopped", pytest.param("blocked hook", marks=pytest.mark.slow)])
def test_an_actor_starts_again_on_its_directory(network, tmp_path, role, ending, place):
    restarted, has_restarted = SimpleQueue(), threading.Event()

    def restart():
        restarted.put(role.start(network, 1, [1], data_dir=f"{tmp_path}/."))
        has_restarted.set()

    hooks = {"hook": restart, "actor_stopped": lambda: None, "blocked hook": lambda: has_restarted.wait(SECONDS)}
    if role is not Acceptor:
        Acceptor.start(network, 1, [1])
    actor = fragile(role, hooks[place]).start(network, 1, [1], data_dir=tmp_path)
    assert Proposer.start(network, 2, [1]).propose("blue", timeout=SECONDS).mine
    if ending == "fails":
        actor.tell("fail")
    else:
        actor.stop(block=False)
    if place != "hook":
        assert actor.actor_stopped.wait(SECONDS)
        restart()
    successor = restarted.get(timeout=SECONDS)
    actor.stop()
    assert Proposer.start(network, 3, [1]).propose("red", timeout=SECONDS).value == "blue"
    assert network._paxos_roster.nodes[successor.name].is_ready  # noqa: SLF001
    assert successor.is_alive()


def test_a_running_actor_keeps_its_directory(network, tmp_path):
    acceptor = Acceptor.start(network, 1, [1], data_dir=tmp_path)
    with pytest.raises(redpaxos.NodeFailedError, match="cannot start"):
        Acceptor.start(network, 1, [1], data_dir=tmp_path)
    assert acceptor.report()["admitted"]


@pytest.mark.parametrize("has_directory", [False, True])
def test_every_call_on_a_failed_actor_gives_the_cause_and_the_remedy(network, tmp_path, has_directory):
    proposer, learner = (
        fragile(role).start(network, 1, [1], data_dir=tmp_path / role.role if has_directory else None)
        for role in (Proposer, Learner)
    )
    proxy = proposer.proxy()
    for actor in (proposer, learner):
        actor.tell("fail")
        actor.stop()
    expected = "has failed with RuntimeError: a bug.*" + ("the same data_dir" if has_directory else "a new name")
    for call in (lambda: proposer.propose(1), lambda: proposer.append(1), proposer.report, learner.value):
        with pytest.raises(redpaxos.NotDoneError, match=expected) as raised:
            call()
        assert isinstance(raised.value.__cause__, RuntimeError)
    for call in (lambda: proxy.propose(1).get(), lambda: proposer.tell(1), lambda: learner.subscribe(proposer)):
        with pytest.raises(pykka.ActorDeadError, match=expected):
            call()


@pytest.mark.parametrize("first_stops", [False, True])
@pytest.mark.parametrize("uses_proxy", [False, True])
def test_a_proposer_that_reuses_a_name_is_told_the_remedy(network, caplog, first_stops, uses_proxy):
    Acceptor.start(network, 1, [1])
    first = Proposer.start(network, 1, [1])
    first.propose("blue", timeout=SECONDS)
    if first_stops:
        first.stop()
    second = Proposer.start(network, 1, [1])

    def propose_until_it_fails():
        while True:  # A duplicate node may answer, with the chosen value.
            call = second.proxy().propose if uses_proxy else second.propose
            result = call("red", timeout=3600)
            assert (result.get(timeout=SECONDS) if uses_proxy else result).value == "blue"

    with pytest.raises((*FAILED, pykka.ActorDeadError), match=r"Give this actor a new name.*data_dir"):
        propose_until_it_fails()
    second.stop()
    assert "Give this actor a new name" in caplog.text
    assert not [advice for advice in ("--data-dir", "--waits", "member replace") if advice in caplog.text]
    if not first_stops:
        assert first.append("still here", timeout=SECONDS).revision == 1
        assert network.leader() == "p1"


@pytest.mark.slow
def test_an_acceptor_that_has_lost_its_votes_is_told_the_remedy(network):
    acceptors = [Acceptor.start(network, number, [1, 2, 3]) for number in (1, 2, 3)]
    proposer = Proposer.start(network, 1, acceptors)
    acceptors[0].stop()
    again = Acceptor.start(network, 1, acceptors)
    wait_until(lambda: not again.is_alive(), "the acceptor has failed")
    with pytest.raises(redpaxos.NotDoneError, match=r"lacks its promises and votes.*data_dir"):
        again.report()
    assert proposer.propose("blue", timeout=SECONDS).mine


@pytest.mark.parametrize(
    ("place", "kind"),
    [
        *((place, LookupError) for place in ("on_start", "on_receive", "on_stop", "on_failure")),
        ("on_start", SystemExit),
    ],
)
def test_an_exception_is_logged_once_by_a_logger_that_prints_by_default(network, caplog, monkeypatch, place, kind):
    monkeypatch.setattr(logging.getLogger("pykka"), "propagate", False)  # By default, no handler gets its records.
    error = kind("no audit table")

    def fail(*_):
        raise error

    actor = type("Broken", (fragile(Acceptor),), {place: fail}).start(network, 1, [1])
    if place in ("on_receive", "on_failure"):
        actor.tell("fail")
    actor.stop()
    records = [record for record in caplog.records if record.exc_info and record.exc_info[1] is error]
    assert [(record.name, record.levelname) for record in records] == [("redpaxos", "ERROR")]
    assert actor not in pykka.ActorRegistry.get_all()
