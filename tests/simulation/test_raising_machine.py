"""A machine that raises, under every fault: each command runs once, callers get its exception, and no node stops."""

import pytest

from redpaxos.simulation.runs.simulation import run
from redpaxos.simulation.runs.trials import MACHINE, Simulate
from tests.simulation.machines import Sum


class Halfway(Sum):
    """Changes the state, and then raises with a message that differs between replicas."""

    def execute(self, command):
        result = super().execute(command)
        if command == b"1":
            return result
        raise (ValueError if self.total % 2 else KeyError)(f"{self} " * (id(self) // 16 % 7))


@pytest.mark.parametrize(
    "seeds",
    [pytest.param(range(6), marks=pytest.mark.slow), pytest.param(range(6, 300), marks=pytest.mark.prove)],
    ids=["few", "many"],
)
def test_exceptions_are_results_whatever_happens(seeds):
    bodies = set()
    for seed in seeds:
        result = run(plan=Simulate.plan(seed, [b"1", b"2", b"3"], [b""]), machines={MACHINE: Halfway})
        assert result.violation is None, result.report()
        bodies |= {one.body for one in result.told}
    assert {b"raised ValueError", b"raised KeyError"} <= bodies
