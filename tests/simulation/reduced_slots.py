"""Run clusters that drop refused appends: `python -m tests.simulation.reduced_slots 2000 [FILE [SEED]]`.

Writers compete for versions beside clients of the key-value store, and the nodes truncate almost immediately. The seeds
take turns among absent nodes, damaged rows, new members, trims and real stores.
"""

import sys
from collections import Counter
from collections.abc import Sequence
from random import Random

from msgspec.structs import replace

from redpaxos.protocol.groups import LOG
from redpaxos.protocol.slots.forms import Form, form_by_header
from redpaxos.protocol.store.records import Learned, Purged, Record, Repaired, Truncated
from redpaxos.simulation.runs.simulation import Result, Simulation
from redpaxos.simulation.scenarios.fault_kinds import ROW_FLIPPED
from redpaxos.simulation.scenarios.plan import ClientPlan, Fault, PartPlan, Plan, Request
from redpaxos.simulation.scenarios.swarm import draw_any
from redpaxos.simulation.scenarios.targeted.damage import can_be_damaged, damaging
from redpaxos.simulation.scenarios.targeted.disks import on_real_stores
from redpaxos.simulation.scenarios.targeted.forgetting import forgetting, truncating
from redpaxos.simulation.scenarios.targeted.members import replacing, tolerates_changes
from redpaxos.simulation.scenarios.targeted.streams import streaming
from redpaxos.simulation.world.disks import Disk
from tests.helpers.parts import Ended
from tests.simulation.seeds import try_seeds
from tests.simulation.truncated_logs import without_short_horizon


def _flipping_rows(plan: Plan, rng: Random) -> Plan:
    """Return the plan with so many flipped rows on one node that some belong to reduced slots."""
    damaged = damaging(plan, rng)
    flips = [Fault(rng.uniform(0.5, 1.0) * damaged.chaos_seconds, ROW_FLIPPED, plan.members[:1]) for _ in range(15)]
    return replace(damaged, faults=tuple(sorted((*plan.faults, *flips), key=lambda fault: fault.at)))


_KINDS = (lambda plan, rng: plan, _flipping_rows, replacing, forgetting, damaging, on_real_stores)


def _draw_cluster(rng: Random, seed: int) -> Plan:
    """Draw a cluster whose leader has one slot in flight, so that many requests share the next."""
    plan = draw_any(rng, seed)
    links = replace(plan.links, loss=min(plan.links.loss, 0.1), spread_seconds=min(plan.links.spread_seconds, 0.05))
    settings = replace(plan.settings, waiting_bytes=100_000, value_bytes=1000, batch_bytes=4000, window_slots=1)
    plan = replace(plan, links=links, settings=settings, limits=without_short_horizon(plan), clients=())
    plan = truncating(plan, rng)
    return replace(plan, clients=(*plan.clients[:2], _rivals(plan.chaos_seconds)))


def _rivals(seconds: float) -> ClientPlan:
    """Return a client that sends bursts of appends, two for the next version of each stream."""
    requests = [
        Request(
            seconds * burst / 25,
            "append",
            id=f"rival-{burst}-{number}",
            value=b'"rival-%d-%d"' % (burst, number),
            timeout=1.0,
            parts=(PartPlan(f"seat/{number % 3}", 1, 0),),
        )
        for burst in range(5, 25)
        for number in range(6)
    ]
    return ClientPlan("rivals", tuple(requests), lane_count=18)


def plan_with_reduced_slots(seed: int) -> Plan:
    """Return the plan of a seed."""
    rng = Random(f"reduced slots {seed}")
    plan = _draw_cluster(rng, seed)
    while not (can_be_damaged(plan) and tolerates_changes(plan)):
        plan = _draw_cluster(rng, seed)
    return streaming(_KINDS[seed % len(_KINDS)](plan, rng), rng)


def run_checked(seed: int) -> tuple[Result, Counter[str]]:
    """Run the plan of a seed with `check_reduced_slots`."""
    return check_reduced_slots(Simulation(plan_with_reduced_slots(seed)))


def check_reduced_slots(simulation: Simulation) -> tuple[Result, Counter[str]]:
    """Run a simulation, and check each reduced slot that is written. Count those slots by the name of their record."""
    invariants = simulation.invariants
    written, durable = invariants.written, invariants.durable
    counts: Counter[str] = Counter()
    truncated: Counter[str] = Counter()

    def note_truncations(disk: Disk, records: Sequence[Record]) -> None:
        ends = [record.slot for record in records if isinstance(record, Truncated) and record.group == LOG]
        truncated[disk.key] = max([truncated[disk.key], *ends])

    def note_durable(disk: Disk, records: Sequence[Record]) -> None:
        # A write that a power cut has interrupted is reported only here, and only if it has survived.
        durable(disk, records)
        note_truncations(disk, records)

    def check(disk: Disk, records: Sequence[Record]) -> None:
        written(disk, records)
        note_truncations(disk, records)
        for record in records:
            if not isinstance(record, Purged | Learned | Repaired) or form_by_header(record.value) is not Form.REDUCED:
                continue
            counts[type(record).__name__] += 1
            if not invariants.group(LOG).has_value(record.slot, record.value):
                invariants.fail("one log", f"{disk.node} reduces slot {record.slot} to something else than its entries")
            if record.slot >= truncated[disk.key]:
                invariants.fail("one log", f"{disk.node} may have to replay the reduced slot {record.slot}")

    invariants.written = check
    invariants.durable = note_durable
    return simulation.run(), counts


def try_some(first: int, end: int) -> Ended:
    """Run the seeds from `first` up to `end`."""
    counts: Counter[str] = Counter()
    found = []
    for seed in range(first, end):
        result, written = run_checked(seed)
        counts += written
        if result.violation is not None:
            found.append(result.report())
    summary = f"{counts['Purged']} slots reduced, {counts['Learned']} fetched, {counts['Repaired']} used in repairs"
    return Ended("\n".join([f"{summary}, {len(found)} violations", *found]), is_wrong=bool(found))


if __name__ == "__main__":
    sys.exit(try_seeds(try_some))
