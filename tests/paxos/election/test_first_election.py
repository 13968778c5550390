"""A test fixture may begin a cluster's first election early, and no other."""

from redpaxos.paxos.election.candidate import ELECTION, FIRST_ELECTION, Campaigning, Candidate
from redpaxos.protocol.effects import NOTHING
from redpaxos.protocol.messages.local import Expired
from tests.helpers.node_context import context
from tests.paxos.election.candidates import following, leaderless, new_candidate, pre_voting


def test_the_first_election_begins_as_if_its_timer_had_expired() -> None:
    effects = new_candidate().handle("p1", Expired(FIRST_ELECTION))
    assert effects.send
    assert effects == new_candidate().handle("p1", Expired(ELECTION))


def test_a_candidate_that_follows_or_campaigns_or_may_not_lead_ignores_it() -> None:
    campaigning = pre_voting()
    for acceptor in ("a1", "a2"):
        campaigning.handle(acceptor, leaderless())
    assert isinstance(campaigning.phase, Campaigning)
    for candidate in (following(), campaigning, Candidate(context(priority=0), 0)):
        assert candidate.handle("p1", Expired(FIRST_ELECTION)) == NOTHING
