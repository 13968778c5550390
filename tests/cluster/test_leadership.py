"""Leadership passes to another node on request, on SIGTERM and when a disk is full.

Every acknowledged write is executed once.
"""

import pytest

from redpaxos.errors import NotDoneError
from tests.helpers.cluster import Cluster
from tests.helpers.load import Load, working

pytestmark = [pytest.mark.server, pytest.mark.processes]


@pytest.fixture(autouse=True)
def _patient(cluster: Cluster) -> None:
    """Avoid elections caused by a busy machine, and time out quickly on an unresponsive transferee."""
    cluster.configure(election_timeout_seconds=3.0, request_timeout_seconds=0.5)


@pytest.mark.slow
def test_leadership_can_be_transferred_under_load(cluster: Cluster) -> None:
    with cluster.client() as client:
        leader = cluster.start_and_settle(client)
        load = Load(client)
        with working(load.propose, load.add) as await_more:
            for transferee in [*(name for name in cluster.members if name != leader), leader, leader]:
                client.transfer_lead(transferee)
                assert cluster.leader(client) == transferee
                await_more(10)
        load.require_nothing_lost(cluster)
    assert "takes over from the leader" in cluster.log(leader).read_text()


@pytest.mark.slow
def test_a_leader_transfers_leadership_before_it_stops(cluster: Cluster) -> None:
    """Real nodes start, and are stopped under load."""
    with cluster.client() as client:
        leader = cluster.start_and_settle(client)
        load = Load(client)
        with working(load.propose, load.add) as await_more:
            assert cluster.terminate(leader) == 0
            await_more(10)
            transferee = cluster.leader(client)
        load.require_nothing_lost(cluster)
    assert transferee != leader
    # It took over because of the transfer, and not after a leader timeout.
    assert "takes over from the leader" in cluster.log(transferee).read_text()


@pytest.mark.slow
@pytest.mark.needs("Linux")
def test_a_leader_whose_disk_fails_is_replaced_and_nothing_is_lost(cluster: Cluster) -> None:
    """Real nodes start, work under load, and elect another leader."""
    with cluster.client() as client:
        leader = cluster.start_and_settle(client)
        load = Load(client)
        with working(load.propose, load.add) as await_more:
            cluster.fail_disk(leader)
            assert cluster.exit_code(leader) == 1
            await_more(10)
            assert cluster.leader(client) != leader
        load.require_nothing_lost(cluster)


@pytest.mark.slow
def test_the_leader_continues_if_the_transferee_cannot_lead(cluster: Cluster) -> None:
    """Real nodes start, and a transfer has to time out."""
    with cluster.client() as client:
        with pytest.raises(NotDoneError, match="no leader was found"):
            client.transfer_lead("n1", timeout=0.3)
        leader = cluster.start_and_settle(client)
        dead = next(name for name in cluster.members if name != leader)
        cluster.kill(dead)
        load = Load(client)
        with working(load.propose, load.add) as await_more:
            with pytest.raises(NotDoneError, match=f"{dead} was not ready in time"):
                client.transfer_lead(dead)
            with pytest.raises(NotDoneError, match="nobody is not a member"):
                client.transfer_lead("nobody")
            await_more(10)
            assert cluster.leader(client) == leader
        load.require_nothing_lost(cluster)
