"""Draw the whole plan of a run from a seed.

Each run first draws which kinds of fault it has, then how often they happen. Some bugs appear only when certain kinds
of fault are absent. See Groce and others, "Swarm Testing" (2012).

A *sequential caller* waits for each response before it sends the next operation. The faults in `COPIES` revert or
clone a node from a copy of its disks.
"""

from random import Random

from msgspec.structs import replace

from redpaxos.node import ROLES
from redpaxos.protocol.quorum import majority
from redpaxos.protocol.settings import Settings
from redpaxos.simulation.scenarios.fault_kinds import AFTER, BEFORE, BURSTS, ERROR, FULL, LINKS
from redpaxos.simulation.scenarios.limits import draw_limits
from redpaxos.simulation.scenarios.plan import CATCH_UP_ASKS, LEADER, Fault, LinkPlan, NodePlan, Plan
from redpaxos.simulation.scenarios.targeted.answers import draw_takeovers
from redpaxos.simulation.scenarios.targeted.appends import with_appends
from redpaxos.simulation.scenarios.targeted.contention import with_contention
from redpaxos.simulation.scenarios.targeted.damage import with_damage
from redpaxos.simulation.scenarios.targeted.disks import lose_disk_of_voter, roll_back_proposer, with_real_stores
from redpaxos.simulation.scenarios.targeted.dueling_proposers import (
    duel_for_decrees,
    duel_for_the_log,
    duel_for_the_store,
    leave_successor_behind,
    read_at_former_leader,
)
from redpaxos.simulation.scenarios.targeted.ephemeral_keys import with_ephemeral_keys, with_expiring_keys
from redpaxos.simulation.scenarios.targeted.forgetting import with_forgetting, with_truncation
from redpaxos.simulation.scenarios.targeted.layouts import spreading_roles
from redpaxos.simulation.scenarios.targeted.members import with_member_changes, with_replacements
from redpaxos.simulation.scenarios.targeted.networks import with_several_servers, with_slow_links
from redpaxos.simulation.scenarios.targeted.quotas import with_quotas
from redpaxos.simulation.scenarios.targeted.sequential import (
    draw_copy_under_caller,
    draw_sequential_nodes,
    sequential,
    with_general_paths,
)
from redpaxos.simulation.scenarios.targeted.stale_stores import after_bootstrap, copying, with_copies
from redpaxos.simulation.scenarios.targeted.streams import with_streams
from redpaxos.simulation.scenarios.targeted.upgrades import with_releases
from redpaxos.simulation.scenarios.workloads import draw_clients, with_fresh_values

_CLOCK_FAULTS = ("fast clock", "slow clock", "clock jump")
_DISK_FAULTS = (BEFORE, AFTER, ERROR, FULL, "slow disk")
_NODE_FAULTS = (
    "crash",
    "restart loop",
    "stop",
    "power cut while sending",
    "pause",
    "slow node",
    *_CLOCK_FAULTS,
    *_DISK_FAULTS,
)
_SERVER_FAULTS = (*BURSTS, "server down", "server killed", "server frozen", "subscriptions lost")
_PARTICIPANT_FAULTS = ("garbage frame", "subscriber cut off")

# Tests and the ledger of mutants name lower seeds, whose plans must stay the same.
_FIRST_TAKEOVER_SEED = 1000
_TAKEOVER_SHARE = 0.12

# Each of these returns the plan unchanged, or adds one more kind of scenario.
_ADDITIONS = (
    with_fresh_values,
    with_ephemeral_keys,
    with_replacements,
    with_truncation,
    with_real_stores,
    with_slow_links,
    with_several_servers,
    with_releases,
    with_forgetting,
    with_expiring_keys,
    with_contention,
    with_member_changes,
    with_copies,
    with_quotas,
    with_appends,
    with_damage,
    with_streams,
)


def draw(seed: int) -> Plan:
    """Draw the plan for this seed."""
    if seed >= _FIRST_TAKEOVER_SEED and Random(f"has takeovers {seed}").random() < _TAKEOVER_SHARE:
        return draw_takeovers(seed)
    return draw_general(seed)


def draw_general(seed: int) -> Plan:
    """Draw a plan whose cluster also suits other workloads. One plan in five has a sequential caller."""
    rng = Random(f"one caller {seed}")
    drawn = rng.random()
    # Each threshold is the upper bound of one share of the seeds. The first two shares get no additions.
    if drawn < 0.03:
        plan = draw_copy_under_caller(seed, rng)
    elif drawn < 0.1:
        plan = draw_sequential(seed, has_copies=drawn < 0.07)
    elif drawn < 0.2:
        plan = _with_additions(draw_sequential(seed))
    elif drawn > 0.985:
        plan = draw_layout(seed)
    else:
        plan = _with_additions(_draw_kind(seed))
    return with_general_paths(plan)


def draw_layout(seed: int) -> Plan:
    """Draw a cluster with separate or mixed roles, which truncates its log while its replicas are replaced."""
    rng = Random(f"layout {seed}")
    return spreading_roles(draw_any(rng, seed), rng, shares_disks=seed % 3 == 2)


def _with_additions(plan: Plan) -> Plan:
    for add in _ADDITIONS:
        plan = add(plan)
    return plan


def draw_sequential(seed: int, *, has_copies: bool = False) -> Plan:
    """Draw a cluster with one sequential caller and random faults.

    With `has_copies`, the faults include disk copies if the cluster tolerates them. With or without copies, the caller
    starts once the cluster has probably bootstrapped.
    """
    rng = Random(f"sequential {seed}")
    nodes = draw_sequential_nodes(rng)
    members = tuple(node.name for node in nodes)
    plan = sequential(_draw_for(rng, seed, nodes, members), rng)
    with_copy = copying(plan, rng) if has_copies else plan
    # copying() defers the requests itself, unless it returns the plan unchanged.
    return after_bootstrap(plan) if with_copy is plan else with_copy


def _draw_kind(seed: int) -> Plan:
    """Draw a random cluster, or a plan for a situation that random clusters rarely reach."""
    rng = Random(f"plan {seed}")
    # Each threshold below is the upper bound of one plan's share of the seeds. From 0.7 to 0.97 the random cluster
    # stays as it is.
    kind = rng.random()
    plan = draw_any(rng, seed)
    if kind < 0.2:
        return duel_for_decrees(plan, rng)
    if kind < 0.32:
        return duel_for_the_log(plan, rng)
    if kind < 0.52:
        return duel_for_the_store(plan, rng)
    if kind < 0.57:
        return lose_disk_of_voter(plan, rng)
    if kind < 0.65:
        return with_priorities(plan, rng)
    if kind > 0.98:
        return read_at_former_leader(plan, rng)
    if kind > 0.97:
        return leave_successor_behind(plan, rng)
    return roll_back_proposer(plan, rng) if kind < 0.7 else plan


def with_priorities(plan: Plan, rng: Random) -> Plan:
    """Draw the nodes' priorities, and shorten the minimum wait before a node of higher priority offers to lead.

    One node can get priority 0, provided that another proposer of the core can lead.
    """
    priorities = {node.name: rng.choice((1, 1, 2, 3)) for node in plan.nodes}
    able = [node.name for node in plan.nodes if node.name in plan.core and "proposer" in node.roles]
    if len(able) > 1 and rng.random() < 0.4:
        priorities[rng.choice(able)] = 0
    nodes = tuple(replace(node, priority=priorities[node.name]) for node in plan.nodes)
    return replace(
        plan,
        nodes=nodes,
        limits=(*plan.limits, ("redpaxos.paxos.election.transferee", "_MIN_HEARTBEATS", rng.choice((1, 3)))),
    )


def draw_any(rng: Random, seed: int) -> Plan:
    """Draw a random cluster with random faults and requests."""
    nodes, members = _draw_nodes(rng)
    return _draw_for(rng, seed, nodes, members)


def _draw_for(rng: Random, seed: int, nodes: tuple[NodePlan, ...], members: tuple[str, ...]) -> Plan:
    """Draw random faults and requests for these nodes."""
    core = _draw_core(rng, nodes, members)
    # Most runs are short, because many short runs find more than a few long ones. Some faults need a long run to do
    # harm.
    chaos_seconds = rng.uniform(0.4, 1.2) if rng.random() < 0.75 else rng.uniform(1.5, 3.0)
    settings = _draw_settings(rng, seed)
    # The recovery phase is long enough for some election timeouts, and for clients and messages still in flight. A
    # learner on the slowest clock may ask several times for missing slots, because the first nodes are down or do not
    # know them.
    election_seconds = settings.election_timeout_seconds + settings.election_jitter_seconds
    catch_up_seconds = CATCH_UP_ASKS * settings.fetch_backoff_seconds * max(node.clock_rate for node in nodes)
    return Plan(
        seed=seed,
        nodes=nodes,
        members=members,
        settings=settings,
        links=_draw_links(rng),
        clients=draw_clients(rng, chaos_seconds, nodes),
        faults=_draw_faults(rng, [node.name for node in nodes], core, chaos_seconds),
        chaos_seconds=chaos_seconds,
        core=core,
        calm_seconds=5.0 + 4 * election_seconds + catch_up_seconds,
        limits=draw_limits(rng),
        secret=b"secret" if rng.random() < 0.2 else b"",
    )


def _draw_nodes(rng: Random) -> tuple[tuple[NodePlan, ...], tuple[str, ...]]:
    """Draw nodes that have all roles, nodes that have one role each, or a random mixture.

    Return the nodes and the names of the members.
    """
    layout = rng.choice(("together", "together", "spread", "mixed"))
    roles: dict[str, tuple[str, ...]] = {}
    if layout == "together":
        roles = {f"n{number}": ROLES for number in range(1, rng.choice((1, 2, 3, 3, 3, 3, 4, 5, 5, 6, 7)) + 1)}
    elif layout == "spread":
        roles = {f"a{number}": ("acceptor",) for number in range(1, rng.choice((1, 2, 3, 3, 4)) + 1)}
        roles |= {f"p{number}": ("proposer",) for number in range(1, rng.choice((1, 2, 2, 3)) + 1)}
        roles |= {f"l{number}": ("learner",) for number in range(1, rng.choice((0, 0, 1, 2)) + 1)}
    else:
        for number in range(1, rng.randint(2, 6) + 1):
            roles[f"n{number}"] = tuple(sorted(rng.sample(ROLES, rng.randint(1, 3))))
        # Every cluster needs an acceptor and a proposer.
        roles["n1"] = tuple(sorted({*roles["n1"], "acceptor"}))
        roles["n2"] = tuple(sorted({*roles["n2"], "proposer"}))
    drifts = rng.random() < 0.3
    lags = rng.choice((0.0, 0.0, 0.002, 0.02))
    nodes = tuple(
        NodePlan(name, played, clock_rate=rng.uniform(0.7, 1.4) if drifts else 1.0, lag_seconds=lags * rng.random())
        for name, played in roles.items()
    )
    return nodes, tuple(name for name, played in roles.items() if "acceptor" in played)


def _draw_core(rng: Random, nodes: tuple[NodePlan, ...], members: tuple[str, ...]) -> tuple[str, ...]:
    """Draw a quorum of acceptors, at least one proposer, and perhaps more nodes."""
    core = set(rng.sample(members, majority(members).accept_count))
    proposers = [node.name for node in nodes if "proposer" in node.roles]
    if not core & set(proposers):
        core.add(rng.choice(proposers))
    core |= {node.name for node in nodes if rng.random() < 0.3}
    return tuple(node.name for node in nodes if node.name in core)


def _draw_settings(rng: Random, seed: int) -> Settings:
    """Draw the timeouts and limits of the nodes. Half of the runs are `tight`: their limits are tiny."""
    heartbeat = rng.choice((0.1, 0.2, 0.3))
    timeout = heartbeat * rng.choice((2.0, 2.5, 4.0))
    tight = rng.random() < 0.5
    return Settings(
        heartbeat_seconds=heartbeat,
        election_timeout_seconds=timeout,
        # With little jitter, candidates campaign at the same time and collide repeatedly.
        election_jitter_seconds=rng.choice((0.05, 0.3 * timeout, 0.6 * timeout, timeout)),
        retry_seconds=rng.choice((0.05, 0.25, 0.6)),
        backoff_base_seconds=rng.choice((0.001, 0.02, 0.1)),
        backoff_cap_seconds=rng.choice((0.05, 1.0)),
        request_timeout_seconds=rng.choice((0.5, 1.0, 3.0)),
        fetch_backoff_seconds=rng.choice((0.02, 0.05, 0.3)),
        batch_bytes=rng.choice((1, 40, 1000)) if tight else 64 * 1024,
        window_slots=rng.choice((1, 2, 5)) if tight else 64,
        window_bytes=rng.choice((1, 100, 10_000)) if tight else 8 * 1024 * 1024,
        waiting_bytes=rng.choice((300, 600, 10_000)) if tight else 64 * 1024 * 1024,
        value_bytes=rng.choice((16, 1024)) if tight else 1024 * 1024,
        page_bytes=rng.choice((1, 64, 512)) if tight else 256 * 1024,
        snapshot_bytes=rng.choice((1, 300, 16 * 1024 * 1024)),
        # Replicas compare their digests many times in a run, or never. This and the next setting have random streams of
        # their own, which leave all other draws unchanged.
        audit_seconds=Random(f"audits {seed}").choice((0.05, 0.2, 3600.0, 3600.0)),
        # Retain either almost none of the log behind a snapshot, or all of it.
        kept_log_bytes=Random(f"truncation {seed}").choice((1, 200, 2000, 64 * 1024 * 1024, 64 * 1024 * 1024)),
    )


def _draw_links(rng: Random) -> LinkPlan:
    """Draw the quality of the links. `some` picks one of the given levels, or 0."""

    def some(*levels: float) -> float:
        return rng.choice((0.0, *levels))

    errors = rng.random() < 0.2
    return LinkPlan(
        loss=some(0.02, 0.1, 0.3),
        duplication=some(0.05, 0.3),
        delay_seconds=rng.choice((0.0, 0.001, 0.01)),
        spread_seconds=some(0.005, 0.05, 0.4),
        late_chance=some(0.02, 0.1),
        late_seconds=rng.choice((0.5, 2.0)),
        reorders=rng.random() < 0.7,
        error_delivered=rng.choice((0.0, 0.05)) if errors else 0.0,
        error_lost=rng.choice((0.0, 0.05)) if errors else 0.0,
    )


# ---- faults ----------------------------------------------------------------------------------------------------------


def _draw_faults(rng: Random, names: list[str], core: tuple[str, ...], chaos_seconds: float) -> tuple[Fault, ...]:
    """Draw the kinds of fault that a run has, and then its faults. Only a node outside the core may lose its disks."""
    kinds = [kind for kind in (*_NODE_FAULTS, *_SERVER_FAULTS, *_PARTICIPANT_FAULTS, *LINKS) if rng.random() < 0.25]
    count = rng.choice((0, 2, 6, 12))
    faults = [_draw_fault(rng, rng.choice(kinds), names, chaos_seconds) for _ in range(count) if kinds]
    spare = [name for name in names if name not in core]
    if spare and rng.random() < 0.25:
        kind = rng.choice(("wipe", "wrong disk", "old copy"))
        faults.append(Fault(rng.uniform(0.1, chaos_seconds), kind, (rng.choice(spare),), seconds=rng.uniform(0.0, 0.3)))
    return tuple(sorted(faults, key=lambda fault: fault.at))


def _draw_fault(rng: Random, kind: str, names: list[str], chaos_seconds: float) -> Fault:
    """Draw the time, length, amount and targets of one fault. Some faults are aimed at the leader."""
    at = rng.uniform(0.0, chaos_seconds)
    seconds = rng.choice((0.02, 0.2, 0.6, 1.2)) * rng.uniform(0.5, 1.5)
    # What the amount means depends on the kind. All amounts are drawn, so that later numbers do not depend on the kind.
    amount = {
        "slow node": rng.choice((0.02, 0.2)),
        "fast clock": rng.choice((0.3, 0.6)),
        "slow clock": rng.choice((2.0, 4.0)),
        "clock jump": rng.choice((-1.0, 0.5, 3.0, 3600.0)),
        "slow disk": rng.choice((0.005, 0.05, 0.3)),
        "restart loop": rng.choice((0.02, 0.1)),
        "duplication burst": rng.choice((0.5, 1.0)),
        "delay burst": rng.choice((0.1, 0.5)),
        "reordering burst": rng.choice((0.1, 0.5)),
        "frame corrupted": rng.choice((0.1, 0.5)),
        "power cut while sending": float(rng.choice((0, 0, 1, 2, 5))),
        "storm": rng.choice((0.3, 0.7, 1.0)),
        "patchwork": rng.choice((0.02, 0.05, 0.2)),
        "split": float(rng.randint(1, max(1, len(names) - 1))),
    }.get(kind, 0.0)
    # A partition needs all nodes, in a random order. A fault of the server has no targets.
    if kind in LINKS:
        targets = rng.sample(names, len(names))
    elif kind in _SERVER_FAULTS:
        targets = []
    elif kind == "crash":
        targets = rng.sample(names, rng.choice((1, 1, 1, rng.randint(1, len(names)), len(names))))
    else:
        targets = [rng.choice(names)]
    # LEADER stands for the node that leads when the fault strikes. A partition centres on its first target.
    strikes_only_some = 0 < len(targets) < len(names)
    if strikes_only_some and rng.random() < 0.4:
        targets[0] = LEADER
    elif kind in LINKS and rng.random() < 0.4:
        targets = [LEADER, *targets]
    return Fault(at, kind, tuple(targets), seconds, amount)
