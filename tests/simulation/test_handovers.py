"""A planned handover in the simulator neither loses nor doubles a proposal, and the checker finds both."""

import pytest

from redpaxos.replica.requests.anonymous_copies import AnonymousCopies
from redpaxos.simulation.scenarios.targeted.handovers import draw_handovers
from tests.simulation.handovers import has_handed_over, run_handover

pytestmark = pytest.mark.slow


def test_each_proposal_without_an_id_is_added_once():
    results = list(map(run_handover, range(25)))
    assert [result.report() for result in results if result.violation] == []
    assert all(map(has_handed_over, results))


def has_distinct_values(seed):
    requests = draw_handovers(seed).clients[0].requests
    return len({request.value for request in requests}) == len(requests)


@pytest.mark.parametrize(("dropped_count", "problem"), [(0, "doubles"), (None, "loses")])
def test_the_checker_finds_a_successor_that_keeps_or_drops_all_doubtful_copies(monkeypatch, dropped_count, problem):
    resolve = AnonymousCopies.resolve

    def guess(copies):
        copies.leader_checksum = None
        return resolve(copies)[:dropped_count]

    monkeypatch.setattr(AnonymousCopies, "resolve", guess)
    monkeypatch.setattr(AnonymousCopies, "is_waiting_through", lambda *_: False)
    # A successor that gets the leader's report has no doubtful copies. Without it, equal values fail in other ways.
    monkeypatch.setattr(AnonymousCopies, "leftovers", lambda _: None)
    seeds = filter(has_distinct_values, range(100))
    violation = next(result.violation for result in map(run_handover, seeds) if result.violation)
    assert f"a planned handover {problem} a proposal" in str(violation)
