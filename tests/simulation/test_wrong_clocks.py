"""In simulated clusters, the times of entries follow the clocks of the majority."""

import pytest

from redpaxos.simulation.runs.simulation import run
from tests.simulation.wrong_clocks import KINDS, ClockSimulation, plan_with_wrong_clocks, taking_turns

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]


def plans_of(kind):
    return (plan_with_wrong_clocks(KINDS.index(kind) + number * len(KINDS)) for number in range(12))


@pytest.mark.parametrize("kind", KINDS)
def test_times_follow_the_majority(kind):
    for plan in plans_of(kind):
        simulation = ClockSimulation(plan)
        result = simulation.run()
        assert result.violation is None, result.report()
        assert simulation.checked


def test_times_keep_the_bound_that_every_simulation_checks():
    for plan in plans_of(taking_turns):
        result = run(plan=plan)
        assert result.violation is None, result.report()
