"""Simulated clusters keep one log and one state while they drop refused appends."""

from collections import Counter

import pytest

from redpaxos.protocol.store.records import Truncated
from redpaxos.simulation.runs.simulation import Simulation
from redpaxos.simulation.scenarios.fault_kinds import BEFORE
from redpaxos.simulation.world.disks import Disk
from tests.simulation.reduced_slots import check_reduced_slots, plan_with_reduced_slots, run_checked
from tests.verification.mutations.catalogue.all import BY_NAME
from tests.verification.mutations.mutant import mutated

pytestmark = pytest.mark.slow


def test_reduced_slots_are_written_fetched_and_used_in_repairs():
    counts = Counter()
    for seed in range(200):
        result, written = run_checked(seed)
        assert result.violation is None, result.report()
        counts += written
        if seed >= 12 and counts.keys() == {"Purged", "Learned", "Repaired"}:
            return
    pytest.fail(f"the runs wrote only {counts}")


@pytest.mark.parametrize(
    "name",
    [
        "a slot is reduced before it is truncated",
        "a reduced slot has its appends at other indexes",
        "a reduced slot loses the checksum of its chosen value",
        "a replica executes a reduced slot",
    ],
)
def test_the_runs_catch_a_mutant(name):
    with mutated(BY_NAME[name]):
        assert any(run_checked(seed)[0].violation for seed in range(60))


@pytest.mark.parametrize("seed", [79, 331, 475, 547])
def test_an_idle_cluster_deletes_a_damaged_vote_whose_slot_is_reduced(seed):
    result, _ = run_checked(seed)
    assert result.violation is None, result.report()


def test_followers_pass_a_damaged_row_whose_value_only_a_replica_without_state_has_received():
    result, _ = run_checked(1213)
    assert result.violation is None, result.report()


def test_the_check_counts_a_truncation_that_survives_a_power_cut_during_its_write(monkeypatch):
    """The power cuts are aimed at truncations, because any change of timing makes those of the seed miss."""
    simulation = Simulation(plan_with_reduced_slots(917369))
    append = Disk.append
    interrupted = []

    def cut_power_at_truncations(disk, records, *, sync):
        is_fault_phase = simulation.world.now < simulation.plan.chaos_seconds
        if is_fault_phase and disk.store == "log" and Truncated in map(type, records):
            disk.next_fault = BEFORE
            interrupted.append(disk.node)
            simulation.world.after(0.0, simulation.nodes[disk.node].start)
        append(disk, records, sync=sync)

    monkeypatch.setattr(Disk, "append", cut_power_at_truncations)
    result, written = check_reduced_slots(simulation)
    assert result.violation is None, result.report()
    assert interrupted
    assert written["Purged"]


def test_a_new_member_that_is_replaced_before_its_first_start_is_not_started_as_an_initial_member():
    result, _ = run_checked(115600766)
    assert result.violation is None, result.report()
