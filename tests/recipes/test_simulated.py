"""Each recipe in the simulator; `python -m tests.recipes.simulation` runs more seeds.

The mutants name these tests.
"""

import pytest

from tests.recipes.invariants import RECIPES
from tests.recipes.simulation import RecipeSimulation, plain_plan, run


@pytest.mark.parametrize("recipe", RECIPES)
@pytest.mark.slow
@pytest.mark.timeout(120)  # A mutant's test otherwise gets 30 s, which seven runs can exceed on a busy machine.
def test_a_recipe_keeps_its_invariants_under_the_faults_of_its_users(recipe):
    # Only about one run in three shows a barrier's miscount.
    for seed in range(7 if recipe == "barrier" else 2):
        result = RecipeSimulation(plain_plan(seed), recipe).run()
        assert result.violation is None, result.report()


@pytest.mark.slow
@pytest.mark.parametrize("recipe", ["lock", "queue", "barrier"])
def test_a_recipe_keeps_its_invariants_under_the_faults_of_a_cluster(recipe):
    result = run(list(RECIPES).index(recipe))
    assert result.violation is None, result.report()


@pytest.mark.slow
def test_a_run_is_a_function_of_its_seed():
    first, second = (RecipeSimulation(plain_plan(7), "semaphore").run().trace.notes for _ in range(2))
    assert first == second
