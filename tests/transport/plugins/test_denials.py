"""A broker that silently denies an actor's channels makes that actor unready."""

from functools import partial

import pytest

from redpaxos.actors import Acceptor, Learner, Network, Proposer
from redpaxos.event_loop.incoming.own_channel import OWN_CHANNEL
from redpaxos.protocol.effects import StartTimer
from redpaxos.transport.plugins import supervised
from tests.helpers.cluster import eventually
from tests.helpers.ready_probe import has_answer
from tests.helpers.servers import free_port

OWN = "redpaxos:{shop.0}:x:from:x"


@pytest.fixture(autouse=True)
def quick_checks(monkeypatch):
    monkeypatch.setattr("redpaxos.event_loop.cycles.cycle.NEXT_LOOPBACK", StartTimer(OWN_CHANNEL, 0.01))


@pytest.fixture(autouse=True)
def _own_data_directories(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("has_url", [True, False])
def test_readiness_follows_the_permission_to_publish(broker, connect, caplog, has_url):
    network = Network(connect if has_url else partial(broker.kind, ""), cluster="shop")
    port = free_port()
    broker.denied = "redpaxos:{"
    with Acceptor.start(network, "x", ["x"], http=f"127.0.0.1:{port}"):
        assert has_answer(port, 503)
        eventually(lambda: OWN in caplog.text)
        broker.denied = ()
        eventually(lambda: has_answer(port, 200))
        broker.denied = "redpaxos:{"
        eventually(lambda: has_answer(port, 503, OWN))


@pytest.mark.parametrize("role", [Proposer, Learner])
def test_only_the_actor_that_misses_one_subscription_is_reported(broker, role):
    class Deaf(broker.kind):
        def subscribe(self, channel, deliver):
            if ":x:from:" not in channel:
                super().subscribe(channel, deliver)

    network = Network(partial(Deaf, ""), cluster="shop")
    with Acceptor.start(network, "a1", ["a1"]) as acceptor, role.start(network, "x", ["a1"]) as actor:
        eventually(lambda: actor.report()["is_mute"])
        assert OWN in actor.report()["channel_problem"]
        eventually(lambda: "channel_problem" not in acceptor.report())


@pytest.mark.parametrize(
    ("name", "status"), [("redpaxos:{shop.0}:acceptors:from:*", 503), ("redpaxos:shop:chosen", 200)]
)
def test_a_reported_denial_fails_readiness_if_the_actor_cannot_receive_from_the_others(broker, connect, name, status):
    broker.kind.denied_by_broker = {name}
    port = free_port()
    with Acceptor.start(Network(connect, cluster="shop"), "x", ["x"], http=f"127.0.0.1:{port}") as actor:
        eventually(lambda: name in actor.report().get("denied_channels", ()))
        eventually(lambda: has_answer(port, status, name if status == 503 else ""))


@pytest.mark.parametrize("value", [None, 3, "text", [b"bytes"], property(lambda _: 1 / 0)])
def test_an_invalid_list_of_denials_is_ignored(broker, connect, value):
    broker.kind.denied_by_broker = value
    stats = connect().stats()
    assert (stats.connected, stats.denied) == (True, ())


def test_an_instance_that_reports_its_disconnection_is_replaced_without_waiting_for_a_timeout(
    broker, connect, short_timeouts, monkeypatch
):
    for name in ("SILENCE_SECONDS", "LOST_ECHO_SECONDS", "CONNECT_SECONDS"):
        monkeypatch.setattr(supervised, name, 3600)
    transport = connect()
    broker.raising = "publish"
    eventually(lambda: "raised ConnectionError" in transport.stats().problem)
    broker.raising = ""
    eventually(lambda: transport.stats().connected)
