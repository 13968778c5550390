"""Stale stores, clones and wiped disks cause no harm."""

from collections import Counter, deque
from random import Random

import pytest
from msgspec import Struct
from msgspec.structs import replace

from redpaxos.paxos.rollback_detection.witness import Witness
from redpaxos.protocol.store.records import Mark
from redpaxos.simulation.runs.simulation import run
from redpaxos.simulation.scenarios.fault_kinds import CLONED, EMPTIED, REVERTED, SECOND_BOOTSTRAP
from redpaxos.simulation.scenarios.plan import Fault
from redpaxos.simulation.scenarios.swarm import draw_any
from redpaxos.simulation.scenarios.targeted.stale_stores import clone_beside_original, copying, emptying, revert_voter
from redpaxos.simulation.world.memory import save_memory


def plans(change, seeds):
    for seed in seeds:
        rng = Random(f"copies {seed}")
        if (plan := change(base := draw_any(rng, seed), rng)) is not base:
            yield plan


def fired_without_violation(plans):
    fired = Counter()
    for plan in plans:
        result = run(plan=plan)
        assert result.violation is None, result.report()
        fired.update(result.fired)
    return fired


@pytest.mark.slow
def test_a_reverted_voter_stops_and_no_second_value_is_decided():
    assert fired_without_violation(plans(revert_voter, range(3)))["copy stopped"] == 3


@pytest.mark.slow
def test_only_the_clone_stops_and_a_second_bootstrap_waits():
    fired = fired_without_violation(plans(clone_beside_original, range(2)))
    assert fired["copy stopped"] >= fired[CLONED] == fired[SECOND_BOOTSTRAP] == 2
    assert not fired["original stopped"]


def test_an_original_that_starts_beside_its_running_clone_stops():
    """The clone runs apart from all members, so none of them has recorded it."""
    plan = next(plan for plan in plans(clone_beside_original, range(20)) if len(plan.members) == 3)
    faults = (
        Fault(0.8, CLONED, ("n3",), 0.0, 9.0),
        Fault(0.8, "crash", ("n3",), 0.5),
        Fault(0.8, "split", ("n1", "n2", "n3'", "n3"), 9.0, 2.0),
    )
    assert (
        fired_without_violation([replace(plan, faults=faults, clients=(), chaos_seconds=1.5, core=("n1", "n2"))])[
            "original stopped"
        ]
        == 1
    )


def test_a_quorum_without_a_witness_is_excused_unless_the_plan_has_witnesses():
    """The nodes that are left were cut off before the copy was taken."""
    plan = next(plan for plan in plans(revert_voter, range(20)) if len(plan.members) == 3)
    split, revert = next(fault for fault in plan.faults if fault.kind == "split"), plan.faults[0]
    healed_at = split.at + split.seconds
    faults = (
        replace(split, at=revert.at - 0.1, seconds=healed_at - revert.at + 0.1),
        replace(revert, kind=REVERTED),
        Fault(revert.at + revert.seconds, "crash", split.targets[1:2], 9.0),
    )
    assert fired_without_violation([replace(plan, faults=faults, has_witnesses=False)])["harm without a witness"] == 1
    assert run(plan=replace(plan, faults=faults)).violation.invariant == "chosen is for ever"


@pytest.mark.prove
def test_copies_and_emptied_disks_do_no_harm_among_other_faults():
    assert fired_without_violation(plans(copying, range(90)))["copy stopped"] > 5
    assert fired_without_violation(plans(emptying, range(15)))[EMPTIED] > 3


@pytest.mark.prove
def test_a_copy_of_real_stores_is_stopped():
    on_files = (replace(plan, has_real_stores=True) for plan in plans(revert_voter, range(3)))
    assert fired_without_violation(on_files)["copy stopped"] == 3


def test_memory_is_restored_in_place():
    class Tally(Struct):
        count: int

    class Role:
        pass

    role, outside = Role(), Random(1)
    role.tally, role.waiting, role.rng = Tally(1), deque([{"a": {1}}]), outside
    read = lambda: (role.tally.count, list(role.waiting))  # noqa: E731
    restore = save_memory(read, (Random,))
    role.tally.count, role.later, outside.later = 2, 0, 0
    role.waiting.pop()["a"].add(2)
    restore()
    assert read() == (1, [{"a": {1}}])
    assert (hasattr(role, "later"), hasattr(outside, "later")) == (False, True)
    assert save_memory([(number for number in range(3))], ()) is None


def test_a_higher_write_position_of_a_reverted_machine_does_not_replace_that_of_its_later_incarnation():
    later_incarnation, overtaking = Mark(1, 17, b"ab"), Mark(1, 51, b"cd")
    witness = Witness("n2/acceptor/id")
    witness.suspect("n4", (later_incarnation,))
    witness.suspect("n4", (overtaking,))
    assert witness.latest == (later_incarnation, overtaking)
