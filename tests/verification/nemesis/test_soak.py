"""The soak test distinguishes growing from constant memory use."""

import math

import pytest

from tests.verification.nemesis.arena import Round
from tests.verification.nemesis.soak import MOST_GROWTH, Memory, check_memory


@pytest.mark.parametrize(
    ("megabytes", "growth"),
    [
        ([90.0] * 16, 1.0),
        # Growth during warm-up does not count.
        ([40.0, 50.0, 60.0, 70.0, 80.0, 85.0] + [90.0] * 10, 1.0),
        ([80.0 + 5.0 * sample for sample in range(16)], (80 * 2 + 5 * 29) / (80 * 2 + 5 * 13)),
        # Too few to tell.
        ([80.0] * 7, math.inf),
        ([], math.inf),
    ],
)
def test_growth_is_the_ratio_of_final_to_warm_memory(megabytes: list[float], growth: float) -> None:
    samples = [(float(second), [80.0, one]) for second, one in enumerate(megabytes)]
    assert Memory(samples).growth == pytest.approx(growth)


def test_eighths_divide_the_time_and_not_the_samples() -> None:
    often = [(0.1 * tenth, [80.0]) for tenth in range(400)]
    seldom = [(40.0 + 10 * ten, [160.0]) for ten in range(5)]
    assert Memory([*often, *seldom]).eighths == [[80.0]] * 4 + [[160.0]] * 4


def test_a_leak_exceeds_the_allowed_growth() -> None:
    assert Memory([(float(second), [80.0 + 2 * second]) for second in range(64)]).growth > MOST_GROWTH
    leaking = Round("soak", 7, 5, memory=[(float(second), [90.0, 80.0 + 2 * second]) for second in range(64)])
    with pytest.raises(AssertionError, match=r"seed 7: memory grew to 1\.\d+ times"):
        check_memory(leaking)


def test_a_run_that_is_too_short_fails_and_says_so() -> None:
    with pytest.raises(AssertionError, match="too few samples"):
        check_memory(Round("soak", 7, 5, memory=[(float(second), [80.0]) for second in range(7)]))
