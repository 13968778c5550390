"""Simulated clusters find lost page writes and flipped bits, and repair them or stop the node."""

from collections import Counter

import pytest
from msgspec.structs import replace

from redpaxos.protocol.errors import LogDiffersError
from redpaxos.protocol.messages.keys import KEY_VALUE, Put, encode
from redpaxos.protocol.settings import Settings
from redpaxos.simulation.runs.simulation import Simulation, run
from redpaxos.simulation.scenarios.fault_kinds import (
    KEY_FLIPPED,
    KEY_FOUND,
    PAGE_LOST,
    ROW_FLIPPED,
    ROW_REPAIRED,
    STOPPED_BY_DAMAGE,
)
from redpaxos.simulation.scenarios.plan import ClientPlan, Fault, NodePlan, Plan, Request
from redpaxos.simulation.scenarios.targeted.damage import UNREAD_KEY, UNREAD_VALUE
from redpaxos.simulation.world.cluster import NullObserver
from tests.simulation.damage import plan_with_damage

pytestmark = pytest.mark.slow

NAMES = ("n1", "n2", "n3")
SETTINGS = Settings(
    heartbeat_seconds=0.1,
    election_timeout_seconds=0.2,
    election_jitter_seconds=0.05,
    audit_seconds=0.1,
    scrub_seconds=1.0,
)


def plan_with(*faults: Fault, seed: int = 0, **changes) -> Plan:
    """Return a plan with only these faults, and a client that writes a key and then entries until 1.5 s."""
    put = Request(0.0, "call", KEY_VALUE, "put", encode(Put(UNREAD_KEY, UNREAD_VALUE)))
    proposals = [Request(0.5 + number / 20, "propose", id=f"p{number}", value=b"%d" % number) for number in range(20)]
    plan = Plan(
        seed,
        tuple(map(NodePlan, NAMES)),
        NAMES,
        SETTINGS,
        clients=(ClientPlan("writer", (put, *proposals)),),
        faults=faults,
        core=NAMES,
        chaos_seconds=2.0,
        calm_seconds=10.0,
        limits=(("redpaxos.paxos.consensus.acceptor", "_WATERMARK_STRIDE", 1),),
        is_admitted=True,
        is_founded=True,
    )
    return replace(plan, **changes)


def fired_in(*plans: Plan) -> Counter[str]:
    fired: Counter[str] = Counter()
    for plan in plans:
        result = run(plan=plan)
        assert result.violation is None, result.report()
        fired += result.fired
    return fired


@pytest.mark.parametrize("restarts", [False, True], ids=["running", "restarted"])
def test_flipped_rows_are_repaired(restarts):
    faults = [Fault(1.8, ROW_FLIPPED, ("n2",))] * 3 + [Fault(1.81, "crash", ("n2",))] * restarts
    fired = fired_in(*(plan_with(*faults, seed=seed) for seed in range(6)))
    assert fired[ROW_FLIPPED] == 18
    assert fired[ROW_REPAIRED] >= 12


@pytest.mark.parametrize("node", NAMES)
def test_an_idle_node_finds_a_flipped_key_and_recovers_by_a_restart(node):
    assert fired_in(plan_with(Fault(1.9, KEY_FLIPPED, (node,))))[KEY_FOUND] == 1


def test_a_flipped_key_does_not_get_into_a_snapshot():
    settings = replace(SETTINGS, snapshot_bytes=1, audit_seconds=1.0)
    faults = Fault(1.0, KEY_FLIPPED, ("n2",)), Fault(1.7, "stop", ("n2",))
    assert fired_in(plan_with(*faults, settings=settings))[KEY_FLIPPED] == 1


@pytest.mark.parametrize("has_real_stores", [False, True], ids=["memory", "files"])
def test_a_node_that_has_lost_a_write_stops_and_the_others_continue(has_real_stores):
    fault = Fault(1.2, PAGE_LOST, ("n2",))
    fired = fired_in(*(plan_with(fault, seed=seed, has_real_stores=has_real_stores) for seed in range(6)))
    assert fired[PAGE_LOST] == 6
    assert fired[STOPPED_BY_DAMAGE] >= 3


def test_a_learner_whose_revisions_differ_stops():
    """The store cannot notice this flip, so only the comparison of the logs does."""
    simulation = Simulation(plan_with(nodes=(*map(NodePlan, NAMES), NodePlan("l1", ("learner",)))))
    errors = []
    simulation.cluster.on_unexplained_failure = lambda node, error: errors.append((node, type(error)))

    def flip():
        learner = simulation.nodes["l1"]
        # No client reads from the learner, so only the checks of its own writes and digests would object.
        learner.disks["log"]._disk_observer = NullObserver()  # noqa: SLF001
        simulation.cluster.on_replica_progress = lambda node, replica: None
        learner.runner.loops[0].loop.log_replica.next_revision ^= 64

    simulation.world.at(1.0, flip)
    assert simulation.run().violation is None
    assert errors == [("l1", LogDiffersError)], "a log that differs goes unnoticed"


@pytest.mark.parametrize("first", range(0, 10, 5))
def test_random_damage_breaks_no_invariant(first):
    fired_in(*map(plan_with_damage, range(first, first + 5)))
