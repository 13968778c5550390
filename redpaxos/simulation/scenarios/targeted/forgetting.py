"""Plans in which the cluster discards data: it truncates or trims logs, expires ids, and forgets decrees.

In plans with truncation, nodes stay down long enough to need a snapshot from another node.
"""

from random import Random

from msgspec.structs import replace

from redpaxos.protocol.quorum import majority
from redpaxos.simulation.scenarios.fault_kinds import SNAPSHOT_LOST
from redpaxos.simulation.scenarios.plan import ClientPlan, Fault, NodePlan, Plan, Request
from redpaxos.simulation.scenarios.targeted.upgrades import upgraded
from redpaxos.simulation.scenarios.workloads import draw_store_clients

# One second, in days.
_SECOND_DAYS = 1 / (24 * 60 * 60)
_RUN_SHARE = 0.04
# The number of client sets to draw, to make the log long.
_WORK_ROUNDS = 3
_TRANSFER = "redpaxos.replica.execution.snapshot_transfer"


def with_truncation(plan: Plan) -> Plan:
    """Return the plan, possibly with log truncation. A separate random stream leaves all other draws unchanged."""
    rng = Random(f"far behind {plan.seed}")
    # truncating() replaces the nodes and faults, which would undo a plan with new members or with rounds.
    is_special = any(node.comes_later for node in plan.nodes) or plan.rounds is not None
    return truncating(plan, rng) if rng.random() < _RUN_SHARE and not is_special else plan


def truncating(plan: Plan, rng: Random, layout: tuple[NodePlan, ...] = ()) -> Plan:
    """Return the plan with nodes that retain almost no log behind their snapshots.

    Unless `layout` is given, each node has all roles.
    """
    drawn_names = tuple(f"n{number}" for number in range(1, rng.choice((3, 3, 3, 5)) + 1))
    nodes = layout or tuple(NodePlan(name, priority=rng.choice((1, 1, 2))) for name in drawn_names)
    names = tuple(node.name for node in nodes)
    members = tuple(node.name for node in nodes if "acceptor" in node.roles)
    replicas = tuple(node.name for node in nodes if node.roles != ("acceptor",))
    chaos_seconds = rng.uniform(1.5, 4.0)
    settings = replace(plan.settings, snapshot_bytes=rng.choice((1, 300)), kept_log_bytes=rng.choice((1, 200)))
    clients = [
        _named(client, f"{client.name}{part}")
        for part in "abc"[:_WORK_ROUNDS]
        for client in draw_store_clients(rng, chaos_seconds, nodes)
    ]
    faults = [_draw_absence(rng, names, chaos_seconds) for _ in range(rng.randint(1, 5))]
    if rng.random() < 0.3:
        # After a crash of all nodes, none knows how far the logs of the others are.
        faults.append(Fault(rng.uniform(0.5, chaos_seconds), "crash", names, seconds=rng.choice((0.0, 0.1))))
    core = names if layout else tuple(sorted(rng.sample(names, majority(names).accept_count)))
    # With one member, a node's own snapshot may be the only one.
    if rng.random() < 0.5 and len(members) > 1:
        # A lost snapshot does as much harm as a lost disk, so all nodes must be up in the recovery phase.
        core = names
        faults.append(
            Fault(
                rng.uniform(0.5, chaos_seconds),
                SNAPSHOT_LOST,
                (rng.choice(replicas),),
                seconds=rng.choice((0.0, 0.5)),
            )
        )
    return replace(
        plan,
        nodes=nodes,
        members=members,
        settings=settings,
        # With small pieces, even a small snapshot is sent in several messages.
        limits=(
            *plan.limits,
            *((_TRANSFER, limit, rng.choice((50, 1000))) for limit in ("_PIECE_BYTES", "_ANSWER_BYTES")),
        ),
        clients=(*clients, *plan.clients),
        faults=tuple(sorted(faults, key=lambda fault: fault.at)),
        chaos_seconds=chaos_seconds,
        core=core,
        is_admitted=True,
    )


def _draw_absence(rng: Random, names: tuple[str, ...], chaos_seconds: float) -> Fault:
    """Draw a fault that makes a node unavailable, often for a long time."""
    kind = rng.choice(("crash", "crash", "stop", "isolated", "pause", "power cut while sending"))
    victim = rng.choice(names)
    # "isolated" cuts off its first target from the others. Of these kinds, only the power cut uses `amount`: the number
    # of publishes that still succeed.
    targets = (victim, *(name for name in names if name != victim)) if kind == "isolated" else (victim,)
    return Fault(
        rng.uniform(0.0, chaos_seconds),
        kind,
        targets,
        seconds=rng.choice((0.1, 0.8, 2.0)),
        amount=rng.randint(0, 3),
    )


def _named(client: ClientPlan, name: str) -> ClientPlan:
    """Return the same client under another name, with request ids of its own."""
    return replace(
        client, name=name, requests=tuple(replace(request, id=f"{name}-{request.id}") for request in client.requests)
    )


def with_forgetting(plan: Plan) -> Plan:
    """Return the plan, possibly with short retention. This is more likely with truncation or new members.

    A separate random stream leaves all other draws unchanged.
    """
    rng = Random(f"forgetting {plan.seed}")
    # Forgetting is most likely to go wrong together with truncated logs or new members.
    is_rewarding = plan.settings.kept_log_bytes < 1000 or any(node.comes_later for node in plan.nodes)
    share = 0.5 if is_rewarding else 0.02
    return forgetting(plan, rng) if rng.random() < share else plan


def forgetting(plan: Plan, rng: Random) -> Plan:
    """Return the plan with short log retention, and a client that reuses a few ids and decree names."""
    limit = rng.choice(({"retention_entries": 2}, {"retention_bytes": 15}, {"retention_days": 0.1 * _SECOND_DAYS}))
    settings = replace(plan.settings, duplicate_window_days=rng.choice((0, 0.01, 0.3)) * _SECOND_DAYS, **limit)
    requests = []
    for place, at in enumerate(sorted(rng.uniform(0.0, plan.chaos_seconds) for _ in range(40))):
        number = rng.randrange(12)
        if rng.random() < 0.7:
            requests.append(
                Request(at, rng.choice(("propose", "door")), id=f"again-{number}", value=b'"a%d"' % number, timeout=0.5)
            )
        else:
            verb = rng.choice(("decide", "forget"))
            requests.append(Request(at, verb, f"brief-{number % 2}", f"brief-{place}", b'"b%d"' % place, timeout=0.5))
    # The leader checks more often for entries to trim, so that it happens within a short run.
    limits = (*plan.limits, ("redpaxos.replica.requests.retention", "_CHECK_HEARTBEATS", rng.choice((1, 3))))
    clients = (*plan.clients, ClientPlan("brief", tuple(requests), lane_count=3))
    return upgraded(replace(plan, settings=settings, limits=limits, clients=clients))
