"""A cluster of actors continues while the application's code blocks one of them."""

import threading

import pytest

import redpaxos
from redpaxos.actors import Accepted, Acceptor, Learner, Proposer
from redpaxos.admin.health import Health
from tests.helpers.inbox import wait_until

pytestmark = pytest.mark.slow

SECONDS = 60


@pytest.fixture
def redpaxos_transport():
    return "memory"


@pytest.fixture
def start(redpaxos_network):
    """Yield a function that starts an actor, whose hooks block while its event `may_continue` is clear."""
    events = []

    def start_actor(kind, number, *, is_blocked=False, **options):
        class Blocking(kind):
            may_continue = threading.Event()

            def query_database(self):
                self.may_continue.wait()

            def on_start(self):
                self.query_database()

            def on_receive(self, message):
                self.query_database()
                super().on_receive(message)

        events.append(Blocking.may_continue)
        if not is_blocked:
            Blocking.may_continue.set()
        return Blocking.start(redpaxos_network, number, [1], settings={"hung_actor_seconds": 0.5}, **options)

    start_actor(Acceptor, 1)
    yield start_actor
    for event in events:
        event.set()


@pytest.fixture
def client(redpaxos_network):
    with redpaxos.connect(transport=redpaxos_network, cluster=redpaxos_network.cluster, timeout=SECONDS) as client:
        yield client


def await_hang(actor):
    wait_until(lambda: actor.report().get("is_hung"), f"{actor.name} is hung", SECONDS)


def test_a_leader_with_the_highest_priority_gives_way_while_a_proxy_call_blocks(start, client, caplog):
    first = start(Proposer, 1, priority=9)
    client.propose("before")
    second = start(Proposer, 2)
    first.may_continue.clear()
    first.proxy().query_database()
    client.propose("during")
    assert client.propose("still").ballot[1] == "p2"
    assert client.decide("colour", "blue").mine
    await_hang(first)
    assert "Blocking.query_database" in caplog.text
    first.may_continue.set()
    second.stop()
    assert client.propose("after").ballot[1] == "p1"
    assert [entry.value for entry in client.log()] == ["before", "during", "still", "after"]


@pytest.mark.parametrize("remedy", ["continue", "start another"])
def test_the_only_proposer_that_may_lead_stalls_the_log_visibly(start, client, redpaxos_network, remedy):
    only = start(Proposer, 1)
    start(Proposer, 2, priority=0)
    client.propose("before")
    only.may_continue.clear()
    redpaxos_network.publish({"id": "x", "value": "during"})
    await_hang(only)
    wait_until(lambda: "p1 is hung" in Health(client.status()).line, "the status names p1", SECONDS)
    assert not Health(client.status()).healthy
    if remedy == "continue":
        only.may_continue.set()
    else:
        start(Proposer, 3)
    client.propose("during", id="x")
    assert [entry.value for entry in client.log()] == ["before", "during"]


def test_a_hung_standby_leaves_the_election_to_another_and_a_hung_learner_learns(start, client, caplog):
    first = start(Proposer, 1)
    client.propose("before")
    hung = [start(Proposer, 2, priority=9, is_blocked=True), start(Learner, 1, is_blocked=True)]
    start(Proposer, 3)
    client.propose("during")
    for actor in hung:
        await_hang(actor)
    assert "Blocking.on_start" in caplog.text
    first.stop()
    assert client.propose("after").ballot[1] == "p3"
    assert [entry.value for entry in client.log(node="l1", needs_quorum=True)] == ["before", "during", "after"]


def test_a_proposer_that_blocks_only_a_decree_can_still_be_elected(start, client):
    first = start(Proposer, 1)
    client.kv.put("key", b"before")
    second = start(Proposer, 2, is_blocked=True)
    first.propose("blue", timeout=SECONDS)
    await_hang(second)
    first.stop()
    client.kv.put("key", b"after")
    assert client.kv.get("key").value == b"after"


def test_a_leader_that_drops_its_votes_is_reported_until_a_resent_one_is_passed_on(start, client, redpaxos_network):
    drops_votes = threading.Event()

    class Dropping(Proposer):
        def on_receive(self, message):
            if not (drops_votes.is_set() and isinstance(message, Accepted)):
                super().on_receive(message)

    def is_stalled():
        return ("p1", "log_stalled") in [warning[:2] for warning in Health(client.status()).early_warnings()]

    start(Dropping, 1)
    client.propose("before")
    drops_votes.set()

    def stalls_a_proposal():
        redpaxos_network.publish({"id": "x", "value": "during"})
        return is_stalled()

    wait_until(stalls_a_proposal, "the status reports the stall", SECONDS)
    drops_votes.clear()
    assert client.propose("during", id="x").revision == 2
    wait_until(lambda: not is_stalled(), "the warning ends", SECONDS)
