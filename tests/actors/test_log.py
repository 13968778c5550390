"""Actors run a log: any proposer appends, and a test can cut any actor off."""

import json
import time
from contextlib import closing
from datetime import timedelta
from queue import SimpleQueue

import fakeredis
import pykka
import pytest

import redpaxos
from redpaxos.actors import Accept, Acceptor, Learner, Network, Proposer, memory_network, redis_network
from redpaxos.testing import LocalCluster
from tests.helpers.inbox import wait_until

pytest_plugins = ["pytester"]

SECONDS = 60
THREE = [1, 2, 3]
FAILED = (redpaxos.NotDoneError, redpaxos.OutcomeUnknownError)


class Collector(pykka.ThreadingActor):
    def __init__(self, seen):
        super().__init__()
        self._seen = seen

    def on_receive(self, decision):
        self._seen.put((decision.revision, decision.value))


@pytest.fixture
def network(redpaxos_network):
    return redpaxos_network


def start_all(network, role, numbers=THREE):
    return {actor.name: actor for actor in (role.start(network, number, THREE) for number in numbers)}


def subscribed(learner):
    seen = SimpleQueue()
    learner.subscribe(Collector.start(seen))
    return seen


def survive_a_cut_off_leader(network):
    start_all(network, Acceptor)
    proposers = start_all(network, Proposer, [1, 2])
    seen = subscribed(Learner.start(network, 1, THREE))
    former = proposers.pop(network.leader(timeout=SECONDS))
    (other,) = proposers.values()
    former.append("leader", timeout=SECONDS)
    other.append("follower", timeout=SECONDS)

    network.cut_off(former)
    other.append("during the cut", timeout=SECONDS)
    assert network.leader(timeout=SECONDS) == other.name
    with pytest.raises(FAILED, match=f"{former.name} is cut off") as raised:
        former.append("retried", id="once", timeout=0.3)
    assert getattr(raised.value, "request_id", "once") == "once"

    network.reconnect(former)
    former.append("retried", id="once", timeout=SECONDS)
    other.append("last", timeout=SECONDS)
    values = ["leader", "follower", "during the cut", "retried", "last"]
    assert [seen.get(timeout=SECONDS) for _ in values] == list(enumerate(values, 1))


@pytest.mark.slow
@pytest.mark.parametrize("redpaxos_transport", ["fakeredis", "memory"])
def test_two_proposers_feed_an_actor_while_the_leader_is_cut_off_and_reconnected(network):
    survive_a_cut_off_leader(network)


@pytest.mark.slow
@pytest.mark.server
def test_a_leader_can_be_cut_off_on_a_real_server(network, redis_server, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    survive_a_cut_off_leader(redis_network(redis_server.url, cluster="cut"))  # The fixture stops these actors too.


@pytest.mark.slow
def test_a_late_proposer_appends_through_its_proxy_before_and_after_the_leader_stops(network):
    start_all(network, Acceptor)
    first = Proposer.start(network, 1, THREE)
    first.append("first", timeout=SECONDS)
    late = Proposer.start(network, 2, THREE).proxy()
    assert late.append("second", timeout=SECONDS).get().revision == 2
    first.stop()
    assert network.leader(timeout=SECONDS) == "p2"
    assert late.append("third", timeout=SECONDS).get().revision == 3


@pytest.mark.slow
def test_a_proposer_appends_beside_nodes_and_after_their_failover(network):
    with LocalCluster("memory") as nodes:
        beside = Network(nodes.open_transport, nodes.name)
        with Proposer.start(beside, 1, nodes.members) as proposer:
            assert proposer.append("before", timeout=SECONDS).revision == 1
            former = nodes.leader()
            assert beside.leader(timeout=SECONDS) == former
            nodes.stop(former)
            assert proposer.append("after", timeout=SECONDS).revision == 2
            assert beside.leader(timeout=SECONDS) != former


@pytest.mark.slow
def test_a_cut_off_learner_keeps_what_it_knows_and_catches_up_later(network):
    start_all(network, Acceptor)
    proposer, learner = Proposer.start(network, 1, THREE), Learner.start(network, 1, THREE)
    seen = subscribed(learner)
    proposer.propose("blue", timeout=SECONDS)
    assert seen.get(timeout=SECONDS) == (0, "blue")
    network.cut_off(learner.proxy())
    proposer.append("missed", timeout=SECONDS)
    proposer.append("missed too", timeout=SECONDS)
    assert (learner.value(timeout=SECONDS), learner.report()["revision"], seen.empty()) == ("blue", 0, True)
    network.reconnect("l1")
    assert [seen.get(timeout=SECONDS) for _ in range(2)] == [(1, "missed"), (2, "missed too")]


@pytest.mark.slow
def test_nothing_is_chosen_while_a_majority_is_cut_off(network):
    acceptors = start_all(network, Acceptor)
    proposer = Proposer.start(network, 1, THREE)
    network.cut_off(acceptors["a1"])
    network.cut_off("a2")
    with pytest.raises(FAILED, match="acceptors are cut off: a1, a2"):
        proposer.propose("blue")
    with pytest.raises(TimeoutError, match="no leader"):
        network.leader(timeout=timedelta(milliseconds=10))
    network.reconnect("a2")
    assert proposer.propose("blue", timeout=SECONDS).value == "blue"


@pytest.mark.parametrize("unknown", ["p9", 1, None, ["a1"]])
def test_only_an_actor_of_the_network_can_be_cut_off(network, unknown):
    Acceptor.start(network, 1, [1])
    for change in (network.cut_off, network.reconnect):
        with pytest.raises(ValueError, match=r"there is no actor .* which has: a1"):
            change(unknown)


@pytest.mark.parametrize("redpaxos_settings", [{"value_bytes": 100}])
def test_the_settings_of_an_actor_override_those_of_its_network(network):
    Acceptor.start(network, 1, [1])
    with pytest.raises(redpaxos.RejectedError, match="100"):
        Proposer.start(network, 1, [1]).propose("x" * 200, timeout=SECONDS)
    generous = Proposer.start(network, 2, [1], settings={"value_bytes": 1000, "retry_seconds": timedelta(seconds=1)})
    assert generous.propose("x" * 200, timeout=SECONDS).mine
    with pytest.raises(redpaxos.AddressError, match="no setting 'speed'"):
        Learner.start(network, 1, [1], settings={"speed": 1})


@pytest.mark.slow
def test_an_undecided_learner_shows_where_a_published_value_went_and_how_to_decide(network):
    Acceptor.start(network, 1, [1])
    Proposer.start(network, 1, [1])
    learner = Learner.start(network, 1, [1])
    seen = subscribed(learner)
    network.leader(timeout=SECONDS)
    with closing(network()) as transport:
        transport.publish(f"redpaxos:{network.cluster}:propose", b'{"value": "blue"}')
        assert seen.get(timeout=SECONDS) == (1, "blue")
        with pytest.raises(redpaxos.UndecidedError, match=r"append an entry to the log, which subscribe\(\)") as raised:
            learner.value()
        proposal, _, rest = str(raised.value).partition("or publish ")[2].partition(" on ")
        transport.publish(rest.partition(". ")[0], proposal.encode())
        assert learner.value(timeout=SECONDS) == json.loads(proposal)["value"]


@pytest.mark.parametrize("wrong", ["redis://user:hunter2@127.0.0.1:1", fakeredis.FakeRedis(), memory_network, 1, None])
def test_a_wrong_first_argument_is_named_without_its_value(wrong):
    class Own(Acceptor):
        def __init__(self, network, name, acceptors):
            super().__init__(network, name, acceptors)

    for start in (
        lambda: Acceptor.start(wrong, 1, [1]),
        lambda: Acceptor.start(wrong, [1]),
        lambda: Acceptor.start(wrong, memory_network(), [1]),
        lambda: Acceptor.start(network=wrong, name=1, acceptors=[1]),
        lambda: Own.start(wrong, 1, [1]),
    ):
        with pytest.raises(redpaxos.AddressError, match=r"start\(\) must be a network.*redis_network") as raised:
            start()
        assert "hunter2" not in str(raised.value)


def test_wrong_acceptors_are_explained_without_options_of_the_command_line(network):
    with pytest.raises(redpaxos.AddressError, match="acceptors must be a list"):
        Acceptor.start(network, 1, 3)
    with pytest.raises(redpaxos.AddressError, match=r"correct its name or `acceptors`$"):
        Acceptor.start(network, 4, THREE)


@pytest.mark.slow
def test_the_fixture_stops_the_actors_of_a_test_and_no_others(pytester):
    pytester.makepyfile("""
        import threading
        import pykka
        from redpaxos.actors import Acceptor

        class Own(pykka.ThreadingActor):
            use_daemon_thread = True

        earlier = Own.start()

        def test_starts(redpaxos_network):
            Acceptor.start(redpaxos_network, 1, [1])
            Own.start()

        def test_afterwards():
            assert pykka.ActorRegistry.get_all() == [earlier]
            assert not [thread for thread in threading.enumerate() if "AcceptorActor" in thread.name]
    """)
    pytester.runpytest_subprocess().assert_outcomes(passed=2)


def test_an_actor_stays_cut_off_when_it_starts_again(network, tmp_path):
    Acceptor.start(network, 1, [1])
    with Proposer.start(network, 1, [1], data_dir=tmp_path) as proposer:
        network.cut_off(proposer)
    proposer = Proposer.start(network, 1, [1], data_dir=tmp_path)
    with pytest.raises(FAILED, match="p1 is cut off"):
        proposer.propose("blue", timeout=0.2)
    network.reconnect(proposer)
    wait_until(lambda: proposer.report()["leader"] == "p1", "the proposer leads")


@pytest.mark.slow
def test_a_large_value_that_a_slow_acceptor_drops_is_sent_again(network):
    seen = []

    class Moody(Acceptor):
        def on_receive(self, message):
            if isinstance(message, Accept) and "xxxx" in repr(message.value):
                seen.append(message.slot)
                if len(seen) < 3:
                    time.sleep(0.6)
                    return
            super().on_receive(message)

    Moody.start(network, 1, [1])
    assert Proposer.start(network, 1, [1]).append("x" * 20_000, timeout=SECONDS).revision == 1
    assert len(seen) >= 3
