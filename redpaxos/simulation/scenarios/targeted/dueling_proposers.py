"""Plans with dueling proposers, which random plans rarely produce.

A bug in phase 1 or 2 appears only if several proposers preempt each other. Acceptors then vote for different values at
different ballots, and no node sees all votes. In a duel each client uses its own proposer, and all clients contend for
the same decree or slot at the same time. Random link cuts make each message reach a different set of nodes. This yields
twenty times as many contested slots per step.

In this module, *store* means the key-value store. The "patchwork" fault cuts a new random set of links every `amount`
seconds. A `clock_rate` above 1 is a slow clock.
"""

from random import Random

from msgspec.structs import replace

from redpaxos.protocol.messages.keys import KEY_VALUE, Get, Put, encode
from redpaxos.protocol.quorum import majority
from redpaxos.protocol.settings import Settings
from redpaxos.simulation.scenarios.plan import (
    CATCH_UP_ASKS,
    LEADER,
    ClientPlan,
    Fault,
    LinkPlan,
    NodePlan,
    Plan,
    Request,
)
from redpaxos.simulation.scenarios.workloads import draw_store_clients


def duel_for_decrees(plan: Plan, rng: Random) -> Plan:
    """Return a plan in which several proposers compete for a series of decrees."""
    nodes, members, proposers = _draw_nodes(rng)
    gap_seconds = rng.choice((0.05, 0.05, 0.1))
    count = rng.randint(8, 20)
    clients = []
    for number in range(1, rng.choice((2, 3, 3, 5)) + 1):
        requests = [_draw_request(rng, number, index, 0.2 + index * gap_seconds, gap_seconds) for index in range(count)]
        clients.append(ClientPlan(f"c{number}", tuple(requests), proposers[number % len(proposers)]))
    return _with_duel_faults(
        replace(plan, nodes=nodes, members=members, clients=tuple(clients)),
        rng,
        chaos_seconds=0.4 + count * gap_seconds,
    )


def _draw_request(rng: Random, number: int, index: int, at: float, gap_seconds: float) -> Request:
    """Return client `number`'s request to decide decree `index` at this time, or to query it a little later."""
    if rng.random() < 0.2:
        return Request(at + gap_seconds * rng.random(), "query", f"d{index}", f"c{number}-{index}", timeout=gap_seconds)
    return Request(at, "decide", f"d{index}", f"c{number}-{index}", b"%d" % rng.randint(0, 9), gap_seconds)


def duel_for_the_log(plan: Plan, rng: Random) -> Plan:
    """Return a plan with timeouts so short that several nodes usually believe that they lead the log."""
    nodes, members, _ = _draw_nodes(rng)
    clients = []
    for number in range(1, rng.randint(2, 4) + 1):
        requests = []
        for index in range(rng.randint(2, 8)):
            request_id = f"c{number}-{index}" if rng.random() < 0.6 else f"shared-{index}"
            requests.append(Request(0.1, "propose", id=request_id, value=b"%d" % index, timeout=0.2))
        clients.append(ClientPlan(f"c{number}", tuple(requests)))
    duel = replace(
        plan, nodes=nodes, members=members, settings=with_short_timeouts(plan.settings, rng), clients=tuple(clients)
    )
    return _with_duel_faults(duel, rng, chaos_seconds=0.8)


def duel_for_the_store(plan: Plan, rng: Random) -> Plan:
    """Return a plan in which nodes compete for leadership while clients write keys and read from all nodes.

    In half of these plans the leader is isolated repeatedly. The leader's clock may be slow, so that the leader does
    not notice that it was replaced.
    """
    nodes, members, _ = _draw_nodes(rng)
    settings = with_short_timeouts(plan.settings, rng)
    clients = draw_store_clients(rng, chaos_seconds=0.7, nodes=nodes)
    impatient = tuple(replace(client, patience_seconds=rng.choice((0.02, 0.05))) for client in clients)
    duel = _with_duel_faults(
        replace(plan, nodes=nodes, members=members, settings=settings, clients=impatient), rng, chaos_seconds=0.7
    )
    if rng.random() < 0.5:
        return duel
    names = tuple(node.name for node in nodes)
    slow = tuple(replace(node, clock_rate=rng.choice((1.0, 1.0, 4.0))) for node in nodes)
    # Each of these kinds cuts off its first target, the leader. For a split, `amount` puts that one node on a side.
    alone = [
        Fault(number * 0.15, rng.choice(("isolated", "one way", "split")), (LEADER, *names), seconds=0.12, amount=1.0)
        for number in (1, 2, 3, 4)
    ]
    links = LinkPlan(delay_seconds=0.001, spread_seconds=0.004, reorders=True)
    # The slow clocks stay slow in the recovery phase, whose length assumed accurate clocks, so extend it.
    longer_seconds = CATCH_UP_ASKS * settings.fetch_backoff_seconds * (max(node.clock_rate for node in slow) - 1.0)
    return replace(duel, nodes=slow, faults=tuple(alone), links=links, calm_seconds=duel.calm_seconds + longer_seconds)


def read_at_former_leader(plan: Plan, rng: Random) -> Plan:
    """Return a plan in which the leader has a slow clock and is isolated for a long time.

    One client writes through the new leader, while others read from every node.
    """
    plan = duel_for_the_store(plan, rng)
    names = tuple(node.name for node in plan.nodes)
    times = [0.45 + step * 0.04 for step in range(20)]
    writes = tuple(Request(at, "call", KEY_VALUE, value=encode(Put("k1", b"%.2f" % at)), timeout=0.2) for at in times)
    clients = [ClientPlan("c0", writes, lane_count=3, patience_seconds=0.02)]
    for number, node in enumerate((node for node in plan.nodes if "proposer" in node.roles), 1):
        reads = tuple(
            Request(at, "ask", KEY_VALUE, value=encode(Get("k1")), timeout=0.04, node=node.name) for at in times
        )
        clients.append(ClientPlan(f"c{number}", reads))
    # The duel may have drawn slow clocks. Here only the leader's is slow, so that it still believes that it is the
    # leader.
    nodes = tuple(replace(node, clock_rate=1.0) for node in plan.nodes)
    faults = (
        Fault(0.5, "slow clock", (LEADER,), seconds=0.8, amount=20.0),
        Fault(0.6, "isolated", (LEADER, *names), seconds=0.7, amount=1.0),
    )
    return replace(
        plan, nodes=nodes, clients=tuple(clients), faults=faults, links=LinkPlan(delay_seconds=0.001), chaos_seconds=1.3
    )


def leave_successor_behind(plan: Plan, rng: Random) -> Plan:
    """Return a plan in which a leader with a fast clock restarts repeatedly, and then stays down.

    The only other proposer was partitioned meanwhile, so its ballot is many rounds behind.
    """
    acceptors = ("a1", "a2", "a3")
    seconds = 4.0
    nodes = (
        *(NodePlan(name, ("acceptor",)) for name in acceptors),
        *(NodePlan(name, ("proposer",)) for name in ("p1", "p2")),
    )
    faults = (
        Fault(0.0, "isolated", ("p2", "p1", *acceptors), seconds=seconds),
        Fault(0.0, "fast clock", ("p1",), seconds=seconds, amount=0.05),
        Fault(0.1, "restart loop", ("p1",), seconds=seconds, amount=rng.uniform(0.04, 0.06)),
    )
    return Plan(
        plan.seed, nodes, acceptors, faults=faults, chaos_seconds=seconds, core=(*acceptors, "p2"), calm_seconds=5.0
    )


DUELS = (duel_for_decrees, duel_for_the_log, duel_for_the_store)


def with_short_timeouts(settings: Settings, rng: Random) -> Settings:
    """Return settings with timeouts so short that a briefly silent node is considered failed."""
    heartbeat = rng.choice((0.02, 0.05))
    return replace(
        settings,
        heartbeat_seconds=heartbeat,
        election_timeout_seconds=2 * heartbeat,
        election_jitter_seconds=rng.choice((0.01, 0.05, 0.5 * heartbeat, heartbeat)),
        retry_seconds=rng.choice((0.02, 0.1)),
        request_timeout_seconds=rng.choice((0.1, 0.5)),
    )


def _draw_nodes(rng: Random) -> tuple[tuple[NodePlan, ...], tuple[str, ...], list[str]]:
    """Draw three or five nodes with all roles, or three acceptors and three proposers.

    Return the nodes, the members and the proposers.
    """
    if rng.random() < 0.3:
        acceptors = ["a1", "a2", "a3"]
        proposers = ["p1", "p2", "p3"]
        roles = [NodePlan(name, ("acceptor",)) for name in acceptors]
        roles += [NodePlan(name, ("proposer",)) for name in proposers]
        return tuple(roles), tuple(acceptors), proposers
    names = [f"n{number}" for number in range(1, rng.choice((3, 3, 5)) + 1)]
    return tuple(NodePlan(name) for name in names), tuple(names), names


def _with_duel_faults(plan: Plan, rng: Random, chaos_seconds: float) -> Plan:
    """Return the plan with the links and faults of a duel."""
    names = tuple(node.name for node in plan.nodes)
    faults = []
    if rng.random() < 0.7:
        faults.append(Fault(0.1, "patchwork", names, seconds=chaos_seconds, amount=rng.choice((0.01, 0.03, 0.1))))
    kinds = [
        kind for kind in ("crash", "power cut while sending", "power cut after a write", "wipe") if rng.random() < 0.2
    ]
    faults += [_draw_fault(rng, kind, names, chaos_seconds) for kind in kinds]
    # The core is a bare quorum of the members, and all nodes that are not members.
    members = plan.members[: majority(plan.members).accept_count]
    core = tuple(name for name in names if name in members or name not in plan.members)
    links = LinkPlan(
        loss=rng.choice((0.0, 0.1, 0.2)),
        duplication=rng.choice((0.0, 0.1)),
        delay_seconds=0.001,
        spread_seconds=rng.choice((0.005, 0.01, 0.03)),
        late_chance=rng.choice((0.0, 0.1)),
        late_seconds=0.2,
        reorders=True,
    )
    # A node of the core must keep its disks, or the core could make no progress.
    safe = [fault for fault in faults if fault.kind != "wipe" or fault.targets[0] not in core]
    return replace(plan, links=links, faults=tuple(safe), chaos_seconds=chaos_seconds, core=core)


def _draw_fault(rng: Random, kind: str, names: tuple[str, ...], chaos_seconds: float) -> Fault:
    """Draw a short fault of one node. For a power cut while sending, `amount` publishes still succeed."""
    at = rng.uniform(0.2, chaos_seconds)
    seconds = rng.uniform(0.0, 0.2)
    return Fault(at, kind, (rng.choice(names),), seconds=seconds, amount=rng.randint(0, 3))
