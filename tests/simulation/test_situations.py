"""No rare situation violates an invariant. `make prove` checks that each one still exposes its mutants."""

import pytest

from tests.simulation.situations import SITUATIONS, run


@pytest.mark.parametrize("number", range(len(SITUATIONS)), ids=[situation.__name__ for situation in SITUATIONS])
@pytest.mark.slow
def test_a_rare_situation_violates_no_invariant(number):
    result = run(number)
    assert result.violation is None, result.report()
