"""Retries and new entries do not starve each other. These tests run in simulated time."""

from functools import partial

import pytest

from tests.simulation.directed.consumers import simulate

DEAD_COUNT = 30


def calls_after(values, *, are_parked, recovers=False, **options):
    """Append values during the slow retries of dead streams, and return the values of the calls that follow."""
    calls = []

    def script(run, client):
        def handle(entry):
            calls.append(entry.value)
            run.sleep(0.3 if entry.value == "dead" else 0.1)
            if entry.value == "dead" and not recovers:
                raise TimeoutError

        hooks = client.consumer("hooks")
        client.append_to_streams({f"dead/{number}": ["dead"] for number in range(DEAD_COUNT)})
        if are_parked:
            hooks.run(lambda entry: 1 / 0, attempts=1, follow=False)
        thread = run.threads.start(partial(hooks.run, handle, retry_parked=3600, **options))
        while len(calls) < (2 if are_parked else 2 * DEAD_COUNT):  # By then, only retries are left.
            run.sleep(0.1)
        client.append_to_streams({f"new/{number}": [value] for number, value in enumerate(values)})
        calls.clear()
        while calls.count("new") < len(values):
            run.sleep(0.1)
        hooks.stop()
        thread.join()

    simulate(0, script)
    return calls


SITUATIONS = [
    {"are_parked": True},
    {"are_parked": True, "concurrency": 1, "recovers": True},
    {"are_parked": True, "concurrency": 3},
    {"are_parked": False, "concurrency": 1},
]


@pytest.mark.parametrize("situation", SITUATIONS, ids=str)
def test_a_new_entry_waits_for_a_few_retries_at_most(situation):
    assert calls_after(["new"], **situation).index("new") <= 3


@pytest.mark.parametrize("situation", SITUATIONS, ids=str)
def test_retries_get_about_a_fifth_of_the_time_during_a_backlog(situation):
    calls = calls_after(["new"] * 90, **situation)
    assert 5 <= calls.count("dead") <= 20
