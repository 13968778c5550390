"""Plans with lost page writes, and with bits that flip unnoticed in stored rows and in keys in memory.

Only one node's disks are damaged, so the others keep a quorum and intact copies. Memory may be damaged on any node.
"""

from random import Random

from msgspec.structs import replace

from redpaxos.protocol.messages.keys import KEY_VALUE, Put, encode
from redpaxos.simulation.scenarios.fault_kinds import (
    COPIES,
    EMPTIED,
    FLIPPED,
    KEY_FLIPPED,
    LATENT,
    PAGE_LOST,
    REMOVED,
    RETURNED,
    ROW_FLIPPED,
    SECOND_BOOTSTRAP,
    SNAPSHOT_LOST,
)
from redpaxos.simulation.scenarios.plan import ClientPlan, Fault, Plan, Request
from redpaxos.simulation.scenarios.targeted.upgrades import upgraded

UNREAD_KEY = "unread"
"""The key whose bits flip. No client reads it, because a node may serve a damaged key until its check finds it."""
UNREAD_VALUE = b"intact"

_RUN_SHARE = 0.04
_LEAST_MEMBER_COUNT = 3
# With any of these, another node could lose its data too.
_LOSSES = {
    "wipe",
    "wrong disk",
    "old copy",
    "old log",
    FLIPPED,
    SNAPSHOT_LOST,
    REMOVED,
    RETURNED,
    EMPTIED,
    SECOND_BOOTSTRAP,
    *COPIES,
}


def with_damage(plan: Plan) -> Plan:
    """Return the plan, possibly with damage. A separate random stream leaves all other draws unchanged."""
    rng = Random(f"damaging {plan.seed}")
    return damaging(plan, rng) if rng.random() < _RUN_SHARE and can_be_damaged(plan) else plan


def can_be_damaged(plan: Plan) -> bool:
    """Return whether the cluster can tolerate losing any one node, and the plan loses no other data."""
    proposers = [node for node in plan.nodes if "proposer" in node.roles]
    loses_data = any(fault.kind in _LOSSES for fault in plan.faults) or any(node.comes_later for node in plan.nodes)
    can_lead = sum(node.priority > 0 for node in proposers) > 1
    return len(plan.members) >= _LEAST_MEMBER_COUNT and can_lead and not loses_data and plan.calm_seconds > 0


def damaging(plan: Plan, rng: Random) -> Plan:
    """Return a copy of the plan with damage, and with scrubs and audits frequent enough to find it during the run."""
    names = tuple(node.name for node in plan.nodes)
    victim = rng.choice(names)
    chaos_seconds = plan.chaos_seconds + 1.0
    faults = list(plan.faults)
    # A lost page ends the victim's part in the run, so most runs have none.
    kinds = rng.choice((*[(ROW_FLIPPED,)] * 3, (KEY_FLIPPED,), (ROW_FLIPPED, KEY_FLIPPED), (PAGE_LOST,), LATENT))
    for kind in rng.choices(kinds, k=rng.choice((1, 3, 6))):
        target = rng.choice(names) if kind == KEY_FLIPPED else victim
        at = rng.uniform(0.5, 1.0) * chaos_seconds
        faults.append(Fault(at, kind, (target,), seconds=rng.choice((0.0, 0.2))))
        if kind != PAGE_LOST and rng.random() < 0.4:
            # A node that stops gracefully saves a snapshot, and its next start reads the store.
            faults.append(Fault(at + rng.uniform(0.0, 0.1), rng.choice(("stop", "crash")), (target,), 0.05))
    put = encode(Put(UNREAD_KEY, UNREAD_VALUE))
    times = (0.0, *sorted(rng.uniform(0.2, 1.0) * chaos_seconds for _ in range(3)))
    writes = tuple(Request(at, "call", KEY_VALUE, f"unread-{number}", put, 1.0) for number, at in enumerate(times))
    settings = replace(plan.settings, scrub_seconds=rng.choice((0.4, 2.0)), audit_seconds=rng.choice((0.05, 0.2)))
    return replace(
        upgraded(plan),
        settings=settings,
        clients=(*plan.clients, ClientPlan("unread", writes)),
        faults=tuple(sorted((fault for fault in faults if fault.at < chaos_seconds), key=lambda fault: fault.at)),
        chaos_seconds=chaos_seconds,
        core=names,
        is_admitted=True,
        is_founded=True,
    )
