"""Plans that change the members while other faults continue.

New nodes replace lost members or join the others. Members are removed, and nodes come back under their names on empty
disks.
"""

from random import Random

from msgspec.structs import replace

from redpaxos.simulation.scenarios.fault_kinds import (
    COPIES,
    EMPTIED,
    FLIPPED,
    JOINED,
    PAGE_LOST,
    REMOVED,
    REPLACED,
    RETURNED,
    SNAPSHOT_LOST,
)
from redpaxos.simulation.scenarios.plan import Fault, NodePlan, Plan
from redpaxos.simulation.scenarios.targeted.upgrades import upgraded

_REPLACEMENT_SHARE = 0.04
# Another lost disk may be one too many, and a stale log may contradict what a new member has received.
_OTHER_LOSSES = frozenset(
    ("wipe", "wrong disk", "old copy", "old log", FLIPPED, SNAPSHOT_LOST, REMOVED, RETURNED, *COPIES, EMPTIED)
) | {PAGE_LOST}  # A lost page stops its node for good.
_MIN_MEMBER_COUNT = 3
# The share of new nodes that replace a lost member. The others only join.
_LOSS_SHARE = 0.7
_MEMBER_CHANGE_SHARE = 0.03
# How long the recovery phase may take for each change.
_CHANGE_SECONDS = 10.0


def with_replacements(plan: Plan) -> Plan:
    """Return the plan, possibly with new members. A separate random stream leaves all other draws unchanged."""
    rng = Random(f"replacements {plan.seed}")
    return replacing(plan, rng) if rng.random() < _REPLACEMENT_SHARE else plan


def tolerates_changes(plan: Plan) -> bool:
    """Return whether the cluster can tolerate losing a member, and the plan does not yet lose or change any."""
    if any(node.comes_later for node in plan.nodes):
        return False
    if any(fault.kind in _OTHER_LOSSES for fault in plan.faults):
        return False
    return len(plan.members) >= _MIN_MEMBER_COUNT


def replacing(plan: Plan, rng: Random) -> Plan:
    """Return the plan with one or two new members, or the same plan if it cannot tolerate that."""
    if not tolerates_changes(plan):
        return plan
    roles = {node.name: node.roles for node in plan.nodes}
    proposers = {node.name for node in plan.nodes if "proposer" in node.roles and node.priority}
    # The members after the changes so far.
    current = list(plan.members)
    faults = list(plan.faults)
    new_nodes = list[NodePlan]()
    for number in range(1, rng.choice((1, 1, 2)) + 1):
        name = f"z{number}"
        at = rng.uniform(0.05, plan.chaos_seconds)
        # At least one other proposer must be left to decide the change.
        candidates = [member for member in current if proposers - {member}]
        lost = [rng.choice(candidates)] if candidates and rng.random() < _LOSS_SHARE else []
        # The new node has the roles of the member that it replaces, or of any member.
        roles[name] = roles[lost[0] if lost else rng.choice(current)]
        proposers = proposers.difference(lost) | ({name} if "proposer" in roles[name] else set())
        current = [*(member for member in current if member not in lost), name]
        new_nodes.append(NodePlan(name, roles[name], comes_later=True))
        # A fault with an amount lets the replaced member start again later, unaware of the change.
        kind = REPLACED if lost else JOINED
        faults.append(
            Fault(at, kind, (*lost, name), seconds=rng.choice((0.0, 0.0, 0.2)), amount=float(rng.random() < 0.3))
        )
        if rng.random() < 0.5:
            faults.append(Fault(rng.uniform(at, plan.chaos_seconds), "crash", (name,), seconds=rng.choice((0.0, 0.1))))
    others = [node.name for node in plan.nodes if node.name not in plan.members]
    return replace(
        plan,
        nodes=(*plan.nodes, *new_nodes),
        faults=tuple(sorted(faults, key=lambda fault: fault.at)),
        # A new member may have to copy votes from more nodes than a bare quorum leaves, so all members run in the
        # recovery phase.
        core=(*others, *current),
        is_admitted=True,
    )


def with_member_changes(plan: Plan) -> Plan:
    """Return the plan, possibly with member removals and returns.

    A separate random stream leaves all other draws unchanged.
    """
    rng = Random(f"seats {plan.seed}")
    return changing_members(plan, rng) if rng.random() < _MEMBER_CHANGE_SHARE else plan


def changing_members(plan: Plan, rng: Random) -> Plan:
    """Return the plan with up to four changes, or the same plan if it cannot tolerate any."""
    if not tolerates_changes(plan):
        return plan
    proposers = {node.name for node in plan.nodes if "proposer" in node.roles and node.priority}
    # The members after the changes so far.
    current = set(plan.members)
    changes = list[Fault]()
    for at in sorted(rng.uniform(0.05, plan.chaos_seconds) for _ in range(rng.randint(1, 4))):
        gone = {*plan.members} - current
        # A node that has changed before is more likely to be drawn again.
        name = rng.choice([*plan.members, *(fault.targets[0] for fault in changes)])
        # Another proposer must be left to decide the change.
        other_proposers = proposers - gone - {name}
        is_last_member = current == {name}
        if not other_proposers or is_last_member:
            continue
        # With fewer members, the others alone would not be a quorum for the change.
        may_be_lost = len(current) >= _MIN_MEMBER_COUNT
        loses_disks = name not in gone and may_be_lost and rng.random() < 0.4
        kind = RETURNED if name in gone or loses_disks else REMOVED
        current = current | {name} if kind == RETURNED else current - {name}
        # With an amount, a removed member is lost before its removal, and a returned member's old disks reappear.
        amount = float((may_be_lost or kind == RETURNED) and rng.random() < 0.5)
        changes.append(Fault(at, kind, (name,), seconds=rng.choice((0.0, 0.3, 1.0, 2.0)), amount=amount))
    if not changes:
        return plan
    return replace(
        upgraded(plan),
        faults=tuple(sorted((*plan.faults, *changes), key=lambda fault: fault.at)),
        core=tuple(node.name for node in plan.nodes),
        calm_seconds=plan.calm_seconds + _CHANGE_SECONDS * len(changes) if plan.calm_seconds else 0.0,
        is_admitted=True,
    )
