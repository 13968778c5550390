"""The real worker obeys every rule of the simulation. `make prove` runs many more seeds."""

import subprocess
import sys

import pytest

from tests.verification.workers.simulation import run_workers

_PRINT_CALLS = """
from tests.verification.workers.simulation import simulate
for seed in range(20):
    print([(call.revisions, call.began) for calls in simulate(seed)[0].calls.values() for call in calls])
"""


def check(seeds):
    for seed in seeds:
        violation = run_workers(seed).violation
        assert violation is None, f"seed {seed}: {violation}"


def test_a_few_seeds_obey_the_rules():
    check(range(12))


def test_an_entry_keeps_its_attempts_if_its_dead_letter_fails_late_on_a_former_owner():
    check([238047168])


def test_the_late_success_of_a_lost_worker_passes_no_entry_that_another_is_repeating():
    check([500896, 501054])


def test_a_skip_outlasts_two_workers_that_die_between_their_keys_and_their_shards():
    check([7002264, 7007073])


def test_a_new_owner_repeats_the_call_for_a_dead_letter_that_is_due_after_a_hang():
    check([563339938])


def test_a_stream_that_is_ahead_of_its_shard_repeats_nothing():
    check([497])


def test_a_worker_without_room_for_keys_reports_that():
    check([312])


def test_an_entry_does_not_wait_for_a_long_call_in_its_shard():
    check([552])


def test_a_killer_is_parked_although_its_first_call_kills_after_its_time_limit():
    check([659307724, 659308114])


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(300))
def test_many_seeds_obey_the_rules(seed):
    check([seed])


@pytest.mark.slow
def test_a_seed_makes_the_same_calls_in_every_process(monkeypatch, request):
    outputs = set()
    for hash_seed in "12":
        monkeypatch.setenv("PYTHONHASHSEED", hash_seed)
        outputs.add(subprocess.check_output([sys.executable, "-c", _PRINT_CALLS], cwd=request.config.rootpath))
    assert len(outputs) == 1
