"""Plans in which members are removed, and nodes come back under their names on empty disks, while other faults continue."""

from random import Random

from msgspec.structs import replace

from redpaxos.simulation.scenarios.fault_kinds import REMOVED, RETURNED
from redpaxos.simulation.scenarios.plan import Fault, Plan
from redpaxos.simulation.scenarios.targeted.member_replacement import tolerates_changes
from redpaxos.simulation.scenarios.targeted.upgrades import upgraded

_RUN_SHARE = 0.03
_MIN_MEMBER_COUNT = 3
# How long the calm may take for each change.
_CHANGE_SECONDS = 10.0


def with_seat_changes(plan: Plan) -> Plan:
    """Return the same plan, or one that changes seats. Its own random stream keeps the plans of other seeds."""
    chance = Random(f"seats {plan.seed}")
    return changing_seats(plan, chance) if chance.random() < _RUN_SHARE else plan


def changing_seats(plan: Plan, chance: Random) -> Plan:
    """Return the plan with up to four changes, or the same plan if it cannot tolerate any."""
    if not tolerates_changes(plan):
        return plan
    proposers = {node.name for node in plan.nodes if "proposer" in node.roles and node.priority}
    there, changes = set(plan.members), list[Fault]()
    for at in sorted(chance.uniform(0.05, plan.chaos_seconds) for _ in range(chance.randint(1, 4))):
        gone = {*plan.members} - there
        name = chance.choice([*plan.members, *(fault.targets[0] for fault in changes)])
        # Another proposer must be left to have the change decided.
        if not proposers - gone - {name} or (name in there and len(there) == 1):
            continue
        may_be_lost = len(there) >= _MIN_MEMBER_COUNT
        kind = RETURNED if name in gone or (may_be_lost and chance.random() < 0.4) else REMOVED
        there = there | {name} if kind == RETURNED else there - {name}
        amount = float((may_be_lost or kind == RETURNED) and chance.random() < 0.5)
        changes.append(Fault(at, kind, (name,), chance.choice((0.0, 0.3, 1.0, 2.0)), amount))
    if not changes:
        return plan
    return replace(
        upgraded(plan),
        faults=tuple(sorted((*plan.faults, *changes), key=lambda fault: fault.at)),
        core=tuple(node.name for node in plan.nodes),
        calm_seconds=plan.calm_seconds and plan.calm_seconds + _CHANGE_SECONDS * len(changes),
        is_admitted=True,
    )
