"""Members are replaced while other faults happen. No chosen value is lost, and the cluster makes progress."""

from collections import Counter

import pytest
from msgspec.structs import replace

from redpaxos.protocol.messages.keys import KEY_VALUE, Put, encode
from redpaxos.protocol.settings import Settings
from redpaxos.simulation.runs.simulation import run
from redpaxos.simulation.scenarios.fault_kinds import (
    FAULTS,
    JOINED,
    PAGE_LOST,
    REMOVED,
    REPLACED,
    RETURNED,
    ROW_FLIPPED,
    STOPPED_BY_DAMAGE,
)
from redpaxos.simulation.scenarios.plan import ClientPlan, Fault, NodePlan, Plan, Request
from redpaxos.simulation.scenarios.swarm import draw
from redpaxos.simulation.scenarios.targeted.members import changing_members, tolerates_changes
from tests.simulation.changing_members import changing, run_changing
from tests.verification.mutations.catalogue.all import BY_NAME
from tests.verification.mutations.mutant import mutated

NAMES = ("n1", "n2", "n3")
PUT = encode(Put("k", b"x" * 300))


@pytest.mark.slow
def test_members_are_replaced_in_any_cluster_and_nothing_is_lost() -> None:
    """Simulates whole clusters, each with membership changes."""
    fired: Counter[str] = Counter()
    for seed in range(18):
        if (plan := changing(seed)) is not None:
            result = run(plan=plan)
            assert result.violation is None, result.report()
            fired += result.fired
    assert min(fired[REPLACED], fired[JOINED], fired["former member refused"]) > 0


HEARSAY = Plan(
    seed=1,
    nodes=(*map(NodePlan, NAMES), NodePlan("z1", comes_later=True)),
    members=NAMES,
    core=("n2", "n3", "z1"),
    clients=(
        ClientPlan("c1", (Request(0.8, "decide", "d", "blue", b"1"),), "n1"),
        ClientPlan("c2", (Request(3.5, "decide", "d", "red", b"2"),), "n2"),
    ),
    # n2 does not learn what n1 and n3 decide. Then n1 is lost, and n3 crashes as soon as z1 has joined.
    faults=(
        Fault(0.7, "isolated", ("n2", "n1", "n3"), 0.8),
        Fault(1.6, REPLACED, ("n1", "z1")),
        # So z1 first gets the votes of n2, which knows nothing.
        Fault(1.6, "isolated", ("z1", "n3"), 0.4),
        Fault(3.0, "crash", ("n3",), 9.0),
    ),
    chaos_seconds=5.0,
    is_admitted=True,
)
"""In the end the only member that voted for the decision is down, and another member has taken over its vote."""


def test_a_new_member_that_took_over_a_vote_keeps_the_decision() -> None:
    result = run(plan=HEARSAY)
    assert result.violation is None, result.report()
    assert [(one.request.id, one.entries[0].id) for one in result.told[:2]] == [("blue", "blue"), ("red", "blue")]


TWO_NEW_MEMBERS = Plan(
    seed=1,
    nodes=(*map(NodePlan, NAMES), NodePlan("z1", comes_later=True), NodePlan("z2", comes_later=True)),
    members=NAMES,
    core=("n1", "n2", "z1", "z2"),
    settings=Settings(snapshot_bytes=1, kept_log_bytes=1),
    clients=(
        ClientPlan(
            "c", tuple(Request(0.5 + number / 20, "call", KEY_VALUE, f"c{number}", PUT) for number in range(30))
        ),
    ),
    faults=(Fault(1.6, REPLACED, ("n3", "z1")), Fault(1.7, JOINED, ("z2",))),
    chaos_seconds=3.0,
    is_admitted=True,
)
"""Two of four members do not vote yet, so no node can lead.

The log is truncated, so both need the state before they vote.
"""


@pytest.mark.slow
def test_new_members_get_the_state_although_no_node_can_lead_before_they_vote() -> None:
    for seed in range(2):
        result = run(plan=replace(TWO_NEW_MEMBERS, seed=seed))
        assert result.violation is None, result.report()
        assert result.fired["state lacked"] > 1


@pytest.mark.parametrize(
    "name", ["a newcomer does not keep the votes that it is told of", "a newcomer takes part before it knows enough"]
)
def test_two_values_are_decided_if_a_new_member_knows_too_little(name: str) -> None:
    with mutated(BY_NAME[name]):
        result = run(plan=HEARSAY)
    assert result.violation is not None
    assert result.violation.invariant in ("agreement", "chosen is for ever")


def test_every_change_is_a_fault_that_is_counted() -> None:
    assert {REPLACED, JOINED} < set(FAULTS)
    simpler = replace(HEARSAY, faults=(Fault(1.6, REPLACED, ("z1",)),))
    assert run(plan=simpler).fired[REPLACED] == 0


@pytest.mark.slow
def test_members_are_removed_and_come_back_in_any_cluster_and_nothing_is_lost() -> None:
    """Simulates whole clusters, each with up to four changes."""
    fired: Counter[str] = Counter()
    for plan in filter(None, (changing(seed, changing_members) for seed in range(6))):
        result = run(plan=plan)
        assert result.violation is None, result.report()
        fired += result.fired
    assert min(fired[REMOVED], fired[RETURNED], fired["old disk turned up"], fired["former member refused"]) > 0


FIVE = (*NAMES, "n4", "n5")
FIVE_TO_THREE = Plan(
    seed=1,
    nodes=tuple(map(NodePlan, FIVE)),
    members=FIVE,
    core=FIVE,
    clients=(
        ClientPlan("c1", (Request(0.8, "decide", "d", "blue", b"1"),), "n5"),
        ClientPlan("c2", (Request(6.5, "decide", "d", "red", b"2"),), "n1"),
    ),
    faults=(
        Fault(0.7, "split", FIVE, 0.8, 2.0),
        Fault(1.6, REMOVED, ("n5",)),
        Fault(1.6, REMOVED, ("n4",)),
        Fault(6.0, "crash", ("n3",), 9.0),
    ),
    chaos_seconds=8.0,
    is_admitted=True,
)
"""n3, n4 and n5 decide alone. In the end two of them are removed, and the third is down."""

SAME_NAME = replace(
    HEARSAY,
    nodes=tuple(map(NodePlan, NAMES)),
    core=NAMES,
    clients=(HEARSAY.clients[0], ClientPlan("c2", (Request(6.5, "decide", "d", "red", b"2"),), "n1")),
    faults=(
        HEARSAY.faults[0],
        Fault(1.6, RETURNED, ("n1",)),
        Fault(3.5, RETURNED, ("n1",), 1.0, 1.0),
        Fault(6.0, "crash", ("n3",), 9.0),
    ),
    chaos_seconds=8.0,
)
"""n1 and n3 decide alone. Then n1 loses two disks, the second of which reappears, and n3 is down."""


@pytest.mark.slow
@pytest.mark.parametrize("plan", [FIVE_TO_THREE, SAME_NAME], ids=["five to three", "same name"])
def test_a_decision_outlives_all_disks_that_voted_for_it(plan: Plan) -> None:
    result = run(plan=plan)
    assert result.violation is None, result.report()
    assert [(one.request.id, one.entries[0].id) for one in result.told[:2]] == [("blue", "blue"), ("red", "blue")]
    assert result.fired[REMOVED] + result.fired[RETURNED] == 2


@pytest.mark.prove
@pytest.mark.parametrize(
    ("name", "plan"),
    [
        ("the members do not refresh after a removal", FIVE_TO_THREE),
        ("a member refreshes from too few others", FIVE_TO_THREE),
        ("a name that returns uses its rounds again", SAME_NAME),
        ("an old disk takes the new seat of its name", SAME_NAME),
    ],
    ids=lambda given: given if isinstance(given, str) else "",
)
def test_a_membership_bug_is_found(name: str, plan: Plan) -> None:
    """The bugs depend on the order of messages, so not every seed shows them."""
    plans = (replace(plan, seed=seed) for seed in range(20))
    with mutated(BY_NAME[name]):
        failing = next((each for each in plans if run(plan=each).violation is not None), None)
    assert failing is not None
    assert run(plan=failing).violation is None


def test_members_do_not_change_in_a_plan_that_loses_a_page() -> None:
    """The damaged node may stop for good, so losing another member would end the quorum."""
    plan = next(filter(tolerates_changes, map(draw, range(100))))
    assert not tolerates_changes(replace(plan, faults=(Fault(0.5, PAGE_LOST, plan.members[:1]),)))


@pytest.mark.slow
def test_a_cluster_stays_safe_when_damage_stops_a_member_while_another_is_lost() -> None:
    """Two of three members are then gone, so only the same plan without the damage has to make progress."""
    plan = changing(529616185, changing_members)
    result = run_changing(plan)
    assert result.violation is None, result.report()
    assert (result.fired[RETURNED], result.fired[STOPPED_BY_DAMAGE]) == (1, 1)

    faults = tuple(fault for fault in plan.faults if fault.kind != ROW_FLIPPED)
    result = run(plan=replace(plan, faults=faults))
    assert result.violation is None, result.report()
    assert result.fired[RETURNED] == 3


def losing_a_page_and_a_member(member_count: int) -> Plan:
    """Return a plan that removes n1, after which damage stops n2."""
    names = tuple(f"n{number + 1}" for number in range(member_count))
    writes = tuple(Request(3.0 + number / 10, "propose", id=f"c{number}", value=b"1") for number in range(10))
    faults = Fault(1.0, REMOVED, ("n1",)), *(Fault(at, PAGE_LOST, ("n2",)) for at in (4.5, 4.6, 4.7))
    plan = Plan(1, tuple(map(NodePlan, names)), names, clients=(ClientPlan("c1", writes),), faults=faults, core=names)
    return replace(plan, chaos_seconds=5.0, calm_seconds=10.0, is_admitted=True, is_founded=True)


@pytest.mark.slow
@pytest.mark.parametrize(("member_count", "is_excused"), [(3, True), (4, False), (5, False)])
def test_a_stall_is_excused_only_if_no_intact_quorum_remains(member_count: int, is_excused: bool) -> None:
    # No message arrives within the recovery phase.
    result = run_changing(replace(losing_a_page_and_a_member(member_count), calm_delay_seconds=20.0))
    assert (result.fired[REMOVED], result.fired[STOPPED_BY_DAMAGE]) == (1, 1)
    assert (result.violation and result.violation.invariant) == (None if is_excused else "progress")


@pytest.mark.slow
def test_a_run_neither_waits_for_a_damaged_member_nor_begins_a_change_that_needs_it() -> None:
    plan = losing_a_page_and_a_member(4)
    result = run(plan=replace(plan, faults=(*plan.faults, Fault(4.9, RETURNED, ("n3",)))))
    assert result.violation is None, result.report()
    assert (result.fired[STOPPED_BY_DAMAGE], result.fired[RETURNED]) == (1, 0)
