"""Plans in which disks are reverted to copies, nodes are cloned, and all disks are wiped.

These faults wait until the cluster has its id, because only the id tells two clusters apart.

Any plan can get such faults on nodes outside the core. They rarely cause harm there, so two special plans exist:

- A bare majority decides. Then one voter is reverted, and the other voters crash. None of the remaining nodes knows the
  decision, but at least one has received messages from the voter since its copy was taken. Only that node, the
  *witness*, can detect the revert and prevent a second decision.
- A clone starts alongside its original on reliable links, and the original must keep running. A node that tries to
  bootstrap a second cluster under the same name must wait.

Members record the number of writes in each incarnation of a store. A duration of 9 seconds makes a fault last until the
recovery phase.
"""

from random import Random

from msgspec.structs import replace

from redpaxos.protocol.quorum import majority
from redpaxos.protocol.settings import Settings
from redpaxos.simulation.scenarios.fault_kinds import (
    CLONED,
    COPIES,
    EMPTIED,
    MEMORY_REVERTED,
    REVERTED,
    SECOND_BOOTSTRAP,
    STOPPED_COPY,
)
from redpaxos.simulation.scenarios.plan import CLONE, LEADER, ClientPlan, Fault, LinkPlan, NodePlan, Plan, Request
from redpaxos.simulation.scenarios.targeted.disks import deciding_client
from redpaxos.simulation.scenarios.targeted.members import tolerates_changes
from redpaxos.simulation.scenarios.targeted.upgrades import upgraded
from redpaxos.simulation.scenarios.workloads import with_fresh_values

# How long a new cluster on reliable links takes to elect a leader and decide its id.
BOOTSTRAP_SECONDS = 0.8
# How long members must receive messages from a store before they have recorded its incarnation.
_WITNESS_SECONDS = 1.0
# How many of its requests a client repeats after all disks were wiped, and how long it waits for each.
_REPEATED_COUNT = 2
_REPEATED_TIMEOUT_SECONDS = 0.3
QUICK = Settings(
    heartbeat_seconds=0.05,
    election_timeout_seconds=0.3,
    election_jitter_seconds=0.1,
    fetch_backoff_seconds=0.05,
    retry_seconds=0.1,
)


def with_copies(plan: Plan) -> Plan:
    """Return the plan, possibly with disk copies or wiped disks.

    A separate random stream leaves all other draws unchanged.
    """
    rng = Random(f"copies {plan.seed}")
    drawn = rng.random()
    # The shares are cumulative: each change gets the draws between the previous threshold and its own.
    for share, change in ((0.08, copying), (0.1, revert_voter), (0.11, clone_beside_original), (0.13, emptying)):
        if drawn < share:
            changed = change(plan, rng)
            # The change may have added proposals, and each proposal needs a value of its own.
            return plan if changed is plan else with_fresh_values(changed)
    return plan


def copying(plan: Plan, rng: Random) -> Plan:
    """Add faults that copy the disks of a node outside the core, and later revert or clone the node from that copy.

    Return the same plan if its cluster cannot afford to lose a node.
    """
    spare = [node.name for node in plan.nodes if node.name not in plan.core]
    if not spare or not tolerates_changes(plan):
        return plan
    plan = after_bootstrap(plan)
    faults = []
    for _ in range(rng.choice((1, 1, 2, 3))):
        kind = rng.choice((*COPIES, CLONED))
        name = rng.choice(spare)
        used_at = rng.uniform(BOOTSTRAP_SECONDS, plan.chaos_seconds - 0.1)
        copied_at = max(0.0, used_at - rng.choice((0.0, 0.05, 0.3, 1.0)) * rng.uniform(0.5, 1.5))
        # How long the clone runs, or how long the reverted node is down.
        after_use_seconds = rng.choice((0.1, 9.0) if kind == CLONED else (0.0, 0.1))
        faults.append(Fault(copied_at, kind, (name,), seconds=used_at - copied_at, amount=after_use_seconds))
        if rng.random() < 0.3:
            # The network splits into two random halves just as the copy is used, so that it reaches only some nodes.
            machines = [name + CLONE, *(node.name for node in plan.nodes)]
            rng.shuffle(machines)
            side_count = float(len(machines) // 2)
            faults.append(Fault(used_at, "split", tuple(machines), seconds=rng.choice((0.1, 0.6)), amount=side_count))
    return _with_faults(plan, *faults)


def emptying(plan: Plan, rng: Random) -> Plan:
    """Add a fault that wipes all disks, so that the nodes bootstrap a second cluster.

    Each client contacts both clusters, and must have no effect on the second cluster. Return the plan unchanged if it
    has too few members, or already loses disks or changes members.

    Requests on the JSON channel ("door") are removed, because they carry no cluster id.
    """
    if not tolerates_changes(plan):
        return plan
    plan = after_bootstrap(plan)
    clients = tuple(
        replace(client, requests=tuple(one for one in client.requests if "door" not in one.verb))
        for client in plan.clients
    )
    # By then the second cluster has had time to decide its id, however late the disks were wiped.
    return_at = plan.chaos_seconds + BOOTSTRAP_SECONDS
    clients = tuple(_asking_both_clusters(client, return_at) for client in clients)
    # The nodes are down for `seconds`. With an `amount` of 1, frames of the former cluster may still reach the new one.
    fault = Fault(
        rng.uniform(BOOTSTRAP_SECONDS, plan.chaos_seconds),
        EMPTIED,
        (),
        seconds=rng.choice((0.0, 0.1)),
        amount=rng.choice((0.0, 1.0)),
    )
    # A new node that receives a frame of the previous cluster does not bootstrap, so all disks are wiped again.
    # Alternatively, the others bootstrap and invite the node when it next registers its store. The recovery phase must
    # allow time for both.
    wait_seconds = BOOTSTRAP_SECONDS + 2 * plan.settings.backoff_cap_seconds
    longer_seconds = (
        wait_seconds * max(node.clock_rate for node in plan.nodes) if fault.amount and plan.calm_seconds else 0.0
    )
    chaos_seconds = return_at + _REPEATED_COUNT * _REPEATED_TIMEOUT_SECONDS
    calm_seconds = plan.calm_seconds + longer_seconds
    return _with_faults(replace(plan, clients=clients, chaos_seconds=chaos_seconds, calm_seconds=calm_seconds), fault)


def _asking_both_clusters(client: ClientPlan, return_at: float) -> ClientPlan:
    """Return the client with extra requests for both clusters.

    The client reads from the first cluster before the disks are wiped, and repeats its first requests at `return_at`.
    """
    # No disk is wiped before BOOTSTRAP_SECONDS, so this read from revision 1 goes to the first cluster.
    early_read = Request(0.9 * BOOTSTRAP_SECONDS, "read", value=b"1", timeout=0.2)
    repeated = (
        replace(one, at=return_at, id=f"{one.id}-again" if one.id else "", timeout=_REPEATED_TIMEOUT_SECONDS)
        for one in client.requests[:_REPEATED_COUNT]
    )
    return replace(client, requests=(early_read, *client.requests, *repeated))


def revert_voter(plan: Plan, rng: Random) -> Plan:
    """Return a plan in which a voter is reverted after a decision, and all other nodes that know the decision crash."""
    plan = _healthy(plan, rng)
    names = rng.sample(plan.members, len(plan.members))
    size = majority(names).accept_count
    voter, *voters = names[:size]
    others = names[size:]
    split_at = BOOTSTRAP_SECONDS + _WITNESS_SECONDS
    reverted_at = split_at + rng.uniform(0.2, 0.4)
    healed_at = reverted_at + rng.choice((0.0, 0.3))
    kind = rng.choice((REVERTED, STOPPED_COPY, MEMORY_REVERTED))
    # The voter's disks are copied. The first `size` nodes are split off and decide. Then the copy is used, and the
    # other voters crash.
    faults = [
        Fault(BOOTSTRAP_SECONDS, kind, (voter,), seconds=reverted_at - BOOTSTRAP_SECONDS),
        Fault(split_at, "split", tuple(names), seconds=healed_at - split_at, amount=float(size)),
        Fault(reverted_at, "crash", tuple(voters), seconds=9.0),
    ]
    if healed_at > reverted_at and kind != MEMORY_REVERTED:
        # Many restarts give the copy more starts and writes than the original had, before it reaches a witness.
        faults.append(Fault(reverted_at + 0.01, "restart loop", (voter,), seconds=0.2, amount=0.005))
    if len(others) > 1 and rng.random() < 0.7:
        # The next proposer is not a witness itself, and the witness never reaches the copy.
        faults.append(
            Fault(
                BOOTSTRAP_SECONDS,
                "isolated",
                (others[0], *names[:size], *others[1:]),
                seconds=healed_at - BOOTSTRAP_SECONDS,
            )
        )
        faults.append(Fault(healed_at - 0.01, "star", (others[0], voter, others[1]), seconds=9.0))
    # These requests make a voter that is reverted with its memory write more often than its original had, without a
    # restart.
    burst = tuple(Request(reverted_at + 0.1, "decide", f"e{step}", f"e{step}", b"3", timeout=0.1) for step in range(40))
    clients = (
        _writer(voters[0], split_at),
        deciding_client("c1", voters[0], b"1", split_at),
        deciding_client("c2", others[0], b"2", healed_at),
        ClientPlan("c3", burst, voter, lane_count=len(burst)),
    )
    return _with_faults(
        replace(plan, clients=clients, chaos_seconds=healed_at + 1.0, core=tuple(sorted((*voters, *others)))),
        *faults,
    )


def clone_beside_original(plan: Plan, rng: Random) -> Plan:
    """Return a plan in which clones of one or all nodes start alongside the originals, which are all in the core."""
    plan = _healthy(plan, rng)
    targets = rng.choice(((LEADER,), (rng.choice(plan.members),), plan.members))
    fault = Fault(BOOTSTRAP_SECONDS, CLONED, targets, seconds=rng.choice((0.0, 0.05, 0.5)), amount=9.0)
    founder = Fault(BOOTSTRAP_SECONDS + rng.random(), SECOND_BOOTSTRAP, (), seconds=0.5)
    clients = (_writer(plan.members[0], BOOTSTRAP_SECONDS + 1.0),) if rng.random() < 0.7 else ()
    return _with_faults(replace(plan, clients=clients, chaos_seconds=BOOTSTRAP_SECONDS + 1.5), fault, founder)


def _healthy(plan: Plan, rng: Random) -> Plan:
    """Return a plan of three or five nodes, on links that lose nothing."""
    names = tuple(f"n{number}" for number in range(1, rng.choice((3, 3, 5)) + 1))
    links = LinkPlan(spread_seconds=rng.choice((0.0, 0.01)), duplication=rng.choice((0.0, 0.1)), reorders=True)
    nodes = tuple(map(NodePlan, names))
    return Plan(plan.seed, nodes, names, QUICK, links, core=names, calm_seconds=10.0, has_witnesses=True)


def _writer(node: str, until: float) -> ClientPlan:
    """Return a client that decides five decrees per second, so that stores get ahead of their copies."""
    steps = range(round((until - BOOTSTRAP_SECONDS) * 5))
    return ClientPlan(
        "c0",
        tuple(
            Request(BOOTSTRAP_SECONDS + 0.05 + step / 5, "decide", f"w{step}", f"w{step}", b"0", timeout=0.2)
            for step in steps
        ),
        node,
    )


def after_bootstrap(plan: Plan) -> Plan:
    """Return the plan with a new cluster, and defer its faults and requests until that has probably bootstrapped."""
    clients = tuple(
        replace(client, requests=tuple(replace(one, at=one.at + BOOTSTRAP_SECONDS) for one in client.requests))
        for client in plan.clients
    )
    faults = tuple(replace(fault, at=fault.at + BOOTSTRAP_SECONDS) for fault in plan.faults)
    # Short timeouts let the cluster elect a leader and decide its id within BOOTSTRAP_SECONDS.
    plan = replace(
        plan,
        settings=replace(
            plan.settings, heartbeat_seconds=0.05, election_timeout_seconds=0.3, election_jitter_seconds=0.1
        ),
    )
    return replace(
        upgraded(plan),
        clients=clients,
        faults=faults,
        chaos_seconds=plan.chaos_seconds + BOOTSTRAP_SECONDS,
        is_admitted=True,
    )


def _with_faults(plan: Plan, *faults: Fault) -> Plan:
    return replace(plan, faults=tuple(sorted((*plan.faults, *faults), key=lambda fault: fault.at)))
