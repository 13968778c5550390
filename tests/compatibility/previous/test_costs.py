"""Which changes of a cost fail the comparison."""

from tests.compatibility.previous.costs import risen

BEFORE = {"messages": 100, "disk bytes": 100}


def test_a_count_must_not_rise_and_a_size_only_within_the_tolerance():
    assert risen(BEFORE, {"messages": 101, "disk bytes": 104}) == ["messages"]
    assert risen(BEFORE, {"messages": 100, "disk bytes": 106}) == ["disk bytes"]


def test_a_cost_may_fall():
    assert risen(BEFORE, {"messages": 1, "disk bytes": 1}) == []


def test_a_fault_that_the_previous_release_has_too_is_noticed():
    faulty = {
        "quota bytes of keys and a queue": 104_590,
        "quota bytes after producers too": 144_074,
        "disk bytes before a trim": 48_022_005,
        "disk bytes after a trim": 48_022_005,
    }
    fixed = {"quota bytes after producers too": 104_590, "disk bytes after a trim": 18_874_870}
    assert risen(faulty, faulty) == list(fixed)
    assert risen(faulty, faulty | fixed) == []
