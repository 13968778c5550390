"""Plans with disk failures, in orders that random faults rarely produce.

In one plan, a proposer forgets its proposals while they are in flight. Its log store is replaced by a stale copy that
the store's guard file does not detect, so the proposer can reuse a ballot. An acceptor might receive the first proposal
only after the second was made, and vote for the first. That vote must not count for the second proposal.

In another plan, a voter loses its disk while no other running node knows its vote. Some nodes are partitioned while the
others decide. One voter restarts on an empty disk, and the other voters crash. Only then does the partition heal. If
the remaining nodes trust the empty disk, they form a majority that does not know the decision.

A few runs use production stores on real files, and are several times slower. They have additional disk faults: power
cuts during writes and, on nodes outside the core, flipped bits and stale stores.
"""

from random import Random

from msgspec.structs import replace

from redpaxos.protocol.members import first_ballot_owner
from redpaxos.protocol.quorum import majority
from redpaxos.simulation.scenarios.fault_kinds import BEFORE, ERROR, FLIPPED
from redpaxos.simulation.scenarios.plan import ClientPlan, Fault, LinkPlan, NodePlan, Plan, Request
from redpaxos.simulation.scenarios.targeted.dueling_proposers import DUELS, with_short_timeouts

_DECREE_COUNT = 4
RUN_SHARE = 0.02


def roll_back_proposer(plan: Plan, rng: Random) -> Plan:
    """Return a plan that gives a proposer a stale log.

    That proposer either competes with other proposers, or owns the first ballot of every decree.
    """
    return roll_back_in_duel(plan, rng) if rng.random() < 0.5 else roll_back_first_ballot_owner(plan, rng)


def roll_back_in_duel(plan: Plan, rng: Random) -> Plan:
    """Return a duel in which one proposer restarts with a stale log while an acceptor is paused."""
    duel = rng.choice(DUELS)(plan, rng)
    forgetful = rng.choice([node.name for node in duel.nodes if "proposer" in node.roles])
    # Most of these plans omit the duel's own faults.
    faults = list(duel.faults) if rng.random() < 0.3 else []
    for _ in range(rng.choice((1, 1, 2, 3))):
        at = rng.uniform(0.2, duel.chaos_seconds)
        # The paused acceptor receives the earlier proposals only after the rollback.
        paused = rng.choice([name for name in duel.members if name != forgetful])
        faults += [
            Fault(at - rng.uniform(0.0, 0.05), "pause", (paused,), seconds=rng.choice((0.02, 0.1, 0.3))),
            Fault(at, "old log", (forgetful,), seconds=rng.choice((0.0, 0.01, 0.1))),
        ]
    return _with_faults(faults, forgetful, replace(duel, chaos_seconds=duel.chaos_seconds + 0.3))


def roll_back_first_ballot_owner(plan: Plan, rng: Random) -> Plan:
    """Return a plan in which the owner of first ballots proposes decrees while an acceptor is paused.

    The *owner of first ballots* is the node that owns the first ballot of every decree. After proposing, that node
    forgets its proposals and proposes other values.
    """
    names = tuple(f"n{number}" for number in range(1, rng.choice((3, 3, 5)) + 1))
    owner = first_ballot_owner(names)
    count = rng.randint(5, 20)
    first_at = rng.uniform(0.4, 0.7)
    # How long the owner has for its first proposals, before it forgets them.
    seconds = 0.03
    again_at = first_at + seconds + rng.uniform(0.1, 0.6)
    paused = rng.choice([name for name in names if name != owner])
    pause_seconds = again_at - first_at + rng.uniform(-0.02, 0.06)
    faults = [
        Fault(first_at - 0.01, "pause", (paused,), seconds=pause_seconds),
        # A patchwork cuts random links, so each proposal reaches other acceptors.
        Fault(first_at - 0.01, "patchwork", names, seconds=seconds + 0.01, amount=rng.choice((0.005, 0.02))),
        Fault(first_at + seconds, "old log", (owner,), seconds=0.0),
        Fault(again_at - 0.01, "patchwork", names, seconds=rng.choice((0.03, 0.1)), amount=rng.choice((0.005, 0.02))),
    ]
    forgetting = replace(
        plan,
        nodes=tuple(NodePlan(name) for name in names),
        members=names,
        settings=replace(with_short_timeouts(plan.settings, rng), retry_seconds=rng.choice((0.1, 0.3))),
        links=LinkPlan(delay_seconds=0.001, spread_seconds=rng.choice((0.0, 0.005)), reorders=True),
        clients=(
            ClientPlan("c1", _make_requests(rng, "1", count, first_at, seconds), owner, lane_count=count),
            ClientPlan("c2", _make_requests(rng, "2", count, again_at, timeout=0.5), owner, lane_count=count),
        ),
        chaos_seconds=again_at + 0.6,
    )
    return _with_faults(faults, owner, forgetting)


def _make_requests(rng: Random, value: str, count: int, at: float, timeout: float) -> tuple[Request, ...]:
    """Return one request for each decree, at nearly the same time."""
    return tuple(
        Request(at + rng.uniform(0.0, 0.02), "decide", f"d{number}", f"{number}-{value}", value.encode(), timeout)
        for number in range(count)
    )


def _with_faults(faults: list[Fault], forgetful: str, plan: Plan) -> Plan:
    """Return the plan with these faults.

    The rolled-back node is excluded from the core, since it stops when it detects the rollback.
    """
    core = tuple(node.name for node in plan.nodes if node.name != forgetful)
    return replace(plan, faults=tuple(sorted(faults, key=lambda fault: fault.at)), core=core)


def lose_disk_of_voter(plan: Plan, rng: Random) -> Plan:
    """Return a plan in which a bare majority decides. Then one voter loses its disk, and the other voters crash."""
    names = [f"n{number}" for number in range(1, rng.choice((3, 3, 5)) + 1)]
    rng.shuffle(names)
    size = majority(names).accept_count
    deciding = names[:size]
    others = names[size:]
    forgetful = deciding[0]
    rest = deciding[1:]
    cut_at = rng.choice((0.0, 0.0, 0.3, 0.9))
    decided_at = 1.2
    lost_at = decided_at + rng.uniform(0.1, 0.6)
    healed_at = lost_at + rng.uniform(-0.1, 0.3)
    faults = (
        Fault(cut_at, "split", tuple(names), seconds=healed_at - cut_at, amount=float(size)),
        # The other voters stay down until all faults are over.
        Fault(lost_at, "crash", tuple(rest), seconds=9.0),
        Fault(lost_at, "wipe", (forgetful,), seconds=rng.uniform(0.0, 0.1)),
    )
    clients = (
        deciding_client("c1", rng.choice(deciding), b"1", decided_at),
        deciding_client("c2", rng.choice(others), b"2", healed_at + 0.1),
    )
    return replace(
        plan,
        nodes=tuple(NodePlan(name) for name in sorted(names)),
        members=tuple(sorted(names)),
        links=LinkPlan(
            delay_seconds=0.001,
            spread_seconds=rng.choice((0.0, 0.01)),
            loss=rng.choice((0.0, 0.02)),
            reorders=True,
        ),
        clients=clients,
        faults=faults,
        chaos_seconds=healed_at + 1.5,
        core=tuple(sorted((*rest, *others))),
    )


def deciding_client(name: str, node: str, value: bytes, at: float) -> ClientPlan:
    """Return a client that decides decrees through one node, and then proposes a log entry."""
    wants = tuple(
        Request(at, "decide", f"d{number}", f"{name}-{number}", value, timeout=0.3) for number in range(_DECREE_COUNT)
    )
    return ClientPlan(name, (*wants, Request(at, "propose", id=name, value=value, timeout=0.5)), node)


def with_real_stores(plan: Plan) -> Plan:
    """Return the plan, possibly with production stores.

    A separate random stream leaves all other draws unchanged.
    """
    rng = Random(f"real stores {plan.seed}")
    return on_real_stores(plan, rng) if rng.random() < RUN_SHARE else plan


def on_real_stores(plan: Plan, rng: Random) -> Plan:
    """Return the plan with production stores and additional disk faults."""
    names = [node.name for node in plan.nodes]
    spare = [name for name in names if name not in plan.core]
    kinds = [rng.choice((BEFORE, BEFORE, ERROR, "crash")) for _ in range(rng.randint(1, 4))]
    strikes = [(kind, rng.choice(names)) for kind in kinds]
    if spare and rng.random() < 0.8:
        strikes.append((rng.choice((FLIPPED, FLIPPED, "old copy")), rng.choice(spare)))
    faults = [
        Fault(rng.uniform(0.1, plan.chaos_seconds), kind, (name,), seconds=rng.uniform(0.0, 0.3))
        for kind, name in strikes
    ]
    return replace(
        plan, faults=tuple(sorted((*plan.faults, *faults), key=lambda fault: fault.at)), has_real_stores=True
    )
