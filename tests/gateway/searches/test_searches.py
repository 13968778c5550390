"""A short run of each search. tests/verification/mutations/catalogue/gateway.py has mutants that they find."""

import pytest

from redpaxos.gateway.commands import ARITIES
from tests.gateway.searches.comparison import Comparison
from tests.gateway.searches.histories import FAULTS, Crowd, run_under_kills
from tests.gateway.searches.streams import check_stream
from tests.helpers.servers import RedisServer

# A mutant's test run has a shorter timeout, which is too short on a busy machine.
pytestmark = pytest.mark.timeout(300)


@pytest.mark.slow
@pytest.mark.server
def test_every_command_is_answered_as_by_a_real_server(gateway, other_gateway):
    """Takes seconds, because each command has to come at least once."""
    with RedisServer() as server:
        comparison = Comparison([gateway, other_gateway], server, seed=0)
        comparison.run(500)
    assert ARITIES.keys() - comparison.sent.keys() == set()


@pytest.mark.slow
@pytest.mark.server
def test_the_history_of_clients_at_two_gateways_is_linearizable(gateway, other_gateway):
    with Crowd([gateway.number, other_gateway.number], seed=0).working() as crowd:
        crowd.await_writes(8)
    assert crowd.contradictions() == []


@pytest.mark.slow
@pytest.mark.server
def test_the_history_is_linearizable_while_leader_gateway_embedded_redis_and_redis_are_killed(tmp_path):
    """Takes seconds, because processes start, and Redis stays away until a gateway gives up."""
    crowd = run_under_kills(tmp_path, seed=0, kill_count=len(FAULTS))
    assert crowd.contradictions() == []
    assert crowd.counts["closed"]


def test_the_parser_finds_the_same_in_a_stream_however_it_is_cut():
    for seed in range(300):
        check_stream(seed)
