"""Nodes are killed, frozen and spread over processes. No chosen value is lost or changed."""

import signal

import pytest

from redpaxos.errors import NotDoneError, OutcomeUnknownError
from tests.helpers.cluster import Cluster, eventually
from tests.helpers.load import Load, working

pytestmark = [pytest.mark.server, pytest.mark.processes]


def test_every_acknowledged_write_survives_kill_9_of_any_node_and_of_all(cluster: Cluster) -> None:
    """Five times there is a new leader."""
    with cluster.client() as client:
        cluster.start_and_settle(client)
        load = Load(client)
        with working(load.propose, load.add) as await_more:
            for victims in (["n1"], ["n2"], ["n3"], ["n1", "n2"], ["n1", "n2", "n3"]):
                await_more(10)
                cluster.kill(*victims)
                cluster.start(*victims)
            await_more(10)
        load.require_nothing_lost(cluster)


@pytest.mark.slow
def test_without_a_majority_calls_fail_and_the_cluster_recovers_by_itself(cluster: Cluster) -> None:
    """Two calls time out."""
    cluster.configure(request_timeout_seconds=0.5)
    with cluster.client() as client:
        cluster.start_and_settle(client)
        cluster.kill("n2", "n3")
        with pytest.raises((NotDoneError, OutcomeUnknownError)):
            client.propose("first", id="first", timeout=1.5)
        # Only a node that does not lead can reject a call definitively. That fails the call long before the timeout.
        eventually(lambda: {report["leader"] for report in client.status() if "leader" in report} == {""})
        # The first client may still try a dead node, after which the outcome is rightly unknown.
        with cluster.client() as newcomer, pytest.raises(NotDoneError):
            newcomer.propose("second", id="second", timeout=30)
        cluster.start("n2")
        eventually(lambda: client.propose("third", timeout=5.0))
        values = [decision.value for decision in client.log()]
    assert "second" not in values
    assert values[-1] == "third"


@pytest.mark.slow
def test_a_frozen_leader_is_replaced_and_does_no_harm_when_it_thaws(cluster: Cluster) -> None:
    with cluster.client() as client:
        leader = cluster.start_and_settle(client)
        cluster.freeze(leader)
        eventually(lambda: client.propose("while frozen", timeout=5.0))
        cluster.signal(leader, signal.SIGCONT)
        client.propose("thawed")
        first, *others = cluster.logs(client)
    assert all(log == first for log in others)


def test_roles_may_be_spread_over_processes(cluster: Cluster) -> None:
    cluster.members = ("a1", "a2", "a3")
    cluster.start("a1", "a2", "a3", roles="acceptor")
    cluster.start("p1", "p2", roles="proposer")
    cluster.start("l1", roles="learner")
    with cluster.client() as client:
        cluster.settle(client)
        cluster.kill("a2")
        decision = client.propose({"after": "a2"})
        client.decide("colour", "blue")
        logs = cluster.logs(client, ("p1", "p2", "l1"))
    assert [log[-1].value for log in logs] == [decision.value] * 3
