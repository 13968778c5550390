"""However the roles are spread, acknowledged entries survive the tolerated number of lost disks."""

from collections import Counter
from collections.abc import Callable
from itertools import count, islice

import pytest

from redpaxos.simulation.checkers.durability import DURABILITY
from redpaxos.simulation.runs.simulation import run
from redpaxos.simulation.scenarios.fault_kinds import COPY_RESTORED, MEMORY_LOST, RETIRED, SHARED_DISK_LOST
from redpaxos.simulation.scenarios.plan import Plan
from redpaxos.simulation.scenarios.swarm import draw_layout
from tests.verification.mutations.catalogue.all import BY_NAME
from tests.verification.mutations.mutant import mutated


def plans(is_wanted: Callable[[Plan], bool], plan_count: int) -> list[Plan]:
    """Return the first plans that satisfy the condition."""
    return list(islice(filter(is_wanted, map(draw_layout, count())), plan_count))


def has_replicas_in_memory(plan: Plan) -> bool:
    return any(node.is_in_memory for node in plan.nodes)


def replaces_one_of_two_copies_slowly(plan: Plan) -> bool:
    """Return whether three members rely on two disks, and the first replacement has to fetch every slot slowly."""
    replicas = [node for node in plan.nodes if node.roles != ("acceptor",) and not node.comes_later]
    first = next(fault for fault in plan.faults if fault.kind == RETIRED)
    has_two_copies = len(plan.members) == 3 and len(replicas) == 2 and not has_replicas_in_memory(plan)
    return has_two_copies and len(plan.clients) == 1 and first.amount > 0.1 and not shares_disks(plan)


def shares_disks(plan: Plan) -> bool:
    return any(node.shared_disk for node in plan.nodes)


def is_on_one_disk(plan: Plan) -> bool:
    return len({node.disk for node in plan.nodes if not node.comes_later}) == 1


def has_replicas_on_one_disk(plan: Plan) -> bool:
    """Return whether the cluster tolerates a lost disk, and all its replicas begin on the same one."""
    disks = {node.disk for node in plan.nodes if node.roles != ("acceptor",) and not node.comes_later}
    return len(disks) == 1 and len(plan.members) >= 3 and not is_on_one_disk(plan)


def relies_on_two_disks(plan: Plan) -> bool:
    disks = {node.disk for node in plan.nodes if node.roles != ("acceptor",) and not node.comes_later}
    return len(plan.members) == 3 and disks == {"x", "y"}


def moves_a_copy_beside_the_other(plan: Plan) -> bool:
    """Return whether the nodes of a lost disk are replaced on the only other disk with a copy."""
    return relies_on_two_disks(plan) and any(node.comes_later and node.disk in ("x", "y") for node in plan.nodes)


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_no_entry_is_lost_while_proposers_and_learners_are_replaced() -> None:
    fired: Counter[str] = Counter()
    for plan in (*plans(has_replicas_in_memory, 4), *plans(replaces_one_of_two_copies_slowly, 4)):
        result = run(plan=plan)
        assert result.violation is None, result.report()
        fired += result.fired
    assert min(fired[kind] for kind in (RETIRED, COPY_RESTORED, MEMORY_LOST, "log truncated")) > 0


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_no_entry_is_lost_with_a_disk_that_several_nodes_share() -> None:
    fired: Counter[str] = Counter()
    for plan in (
        *plans(has_replicas_on_one_disk, 4),
        *plans(relies_on_two_disks, 6),
        *plans(shares_disks, 4),
    ):
        result = run(plan=plan)
        assert result.violation is None, result.report()
        fired += result.fired
    assert min(fired[kind] for kind in (SHARED_DISK_LOST, COPY_RESTORED, "log truncated")) > 0


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_a_cluster_on_one_disk_truncates_its_log() -> None:
    for plan in plans(lambda plan: is_on_one_disk(plan) and len(plan.members) == 3, 2):
        result = run(plan=plan)
        assert result.violation is None, result.report()
        assert result.fired["log truncated"]


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    ("name", "is_wanted"),
    [
        ("a snapshot in memory counts as a copy", has_replicas_in_memory),
        ("a replica that lacks deleted slots passes its health check", replaces_one_of_two_copies_slowly),
        ("replicas on one disk count as several copies", has_replicas_on_one_disk),
        ("status counts replicas on one disk as several copies", moves_a_copy_beside_the_other),
    ],
)
def test_a_copy_that_is_wrongly_counted_is_found(name: str, is_wanted: Callable[[Plan], bool]) -> None:
    with mutated(BY_NAME[name]):
        violations = (run(plan=plan).violation for plan in plans(is_wanted, 30))
        assert any(violation is not None and violation.invariant == DURABILITY for violation in violations)
