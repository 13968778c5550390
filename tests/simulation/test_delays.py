"""In simulated clusters, delayed values are not lost, early or doubled, and their cancellations are certain."""

from collections import Counter

import pytest

from redpaxos.simulation.scenarios.fault_kinds import WALL_CLOCK_SET
from tests.simulation.delays import DelaySimulation, run_delays

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

ANSWERS = {
    *("propose waiting", "propose committed", "propose cancelled"),
    *("cancel cancelled", "cancel committed"),
    *("lookup waiting", "lookup committed"),
    *("ordinary IdWaitingError", "ordinary IdCancelledError", "published refusal"),
    *("delayed IdWaitingError", "delayed IdCancelledError"),
}


def test_delayed_values_keep_their_rules():
    counts = Counter()
    for seed in range(24):
        simulation = DelaySimulation(seed)
        result = simulation.run()
        assert result.violation is None, result.report()
        counts += simulation.counts + Counter(trims=result.log.first_revision > 1)
    assert counts.keys() >= {*ANSWERS, "trims"}


@pytest.mark.slow
def test_a_delay_is_accepted_soon_after_a_step_of_all_clocks_although_replies_are_late_or_lost():
    result = DelaySimulation(888322143).run()
    assert result.violation is None, result.report()


def test_a_delay_outlasts_a_leaders_clock_that_is_set_back():
    simulation = DelaySimulation(43)
    assert [fault.amount for fault in simulation.plan.faults if fault.kind == WALL_CLOCK_SET] == [-3600]
    result = simulation.run()
    assert result.violation is None, result.report()


def test_a_delay_does_not_start_at_a_new_leaders_clock_that_is_an_hour_ahead():
    assert run_delays(152041858).violation is None
