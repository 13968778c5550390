"""Which changes of a cost fail the comparison."""

from tests.compatibility.previous.costs import risen

BEFORE = {"messages": 100, "disk bytes": 100}


def test_a_count_must_not_rise_and_a_size_only_within_the_tolerance():
    assert risen(BEFORE, {"messages": 101, "disk bytes": 104}) == ["messages"]
    assert risen(BEFORE, {"messages": 100, "disk bytes": 106}) == ["disk bytes"]


def test_a_cost_may_fall():
    assert risen(BEFORE, {"messages": 1, "disk bytes": 1}) == []
