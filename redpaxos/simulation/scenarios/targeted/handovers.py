"""Plans in which a healthy leader hands over to a proposer that has just caught up with a trimmed log.

The leader never fails, and the links lose nothing. So each proposal without an id must be in the log exactly once.
"""

from collections.abc import Iterator
from random import Random

from msgspec.structs import replace

from redpaxos.protocol.settings import Settings
from redpaxos.simulation.scenarios.plan import ClientPlan, Fault, Handover, LinkPlan, NodePlan, PartPlan, Plan, Request
from redpaxos.simulation.scenarios.targeted.sequential import with_general_paths

_PUBLISHER = "publisher"
_FIRST_PROPOSAL_SECONDS = 2.2
_HEARTBEAT_SECONDS = 0.05
# With this many values, none repeats.
_MANY = 100
# A proposer with a higher priority offers to take over after 100 heartbeats.
_OFFER_SECONDS = 100 * _HEARTBEAT_SECONDS


def draw_handovers(seed: int) -> Plan:
    """Draw the plan for this seed. The proposer p2 is absent at first, so p1 leads."""
    rng = Random(f"handovers {seed}")
    cause = rng.choice(("transfer", "transfer", "stop", "stop", "priority"))
    members = ("a1", "a2", "a3")[: rng.choice((1, 3))]
    nodes = [NodePlan("p1", ("proposer",)), NodePlan("p2", ("proposer",), priority=2 if cause == "priority" else 1)]
    nodes += [NodePlan(name, ("acceptor",)) for name in members]
    nodes += [NodePlan("l1", ("learner",))] * (rng.random() < 0.5)
    returned_at = _FIRST_PROPOSAL_SECONDS + rng.uniform(0.8, 1.3)
    asked_at = returned_at + (_OFFER_SECONDS if cause == "priority" else rng.choice((0.0, 0.1, 0.3)))
    # With the publisher among its peers, the absent proposer also misses the proposals.
    peers = [node.name for node in nodes if node.name != "p2"] + [_PUBLISHER] * (rng.random() < 0.5)
    faults = (
        Fault(0.0, "crash", ("p2",), returned_at)
        if rng.random() < 0.3
        else Fault(0.0, "isolated", ("p2", *peers), returned_at),
        Fault(
            returned_at - 0.1, "slow disk", members, seconds=_OFFER_SECONDS + 1, amount=rng.choice((0.0, 0.02, 0.06))
        ),
    )
    settings = _draw_settings(rng)
    # A pause lets the trim cover the leader's last decision.
    spans = [
        (_FIRST_PROPOSAL_SECONDS, returned_at - rng.choice((0.0, 0.7))),
        (asked_at + rng.choice((-0.2, 0.0, 0.2)), asked_at + 1),
    ]
    spans.append((asked_at, asked_at + 0.4))
    operations = [] if settings.retention_entries else [Request(returned_at - rng.choice((0.2, 0.5)), "trim")]
    operations += [Request(asked_at, "transfer", node="p2")] * (cause == "transfer")
    spread_seconds = rng.choice((0.0, 0.005))
    # Equal values need a mark, and a mark needs links that keep one order.
    value_count = _MANY if spread_seconds else Random(f"values {seed}").choice((1, 2, 10, _MANY))
    plan = Plan(
        seed,
        tuple(nodes),
        members,
        settings,
        LinkPlan(spread_seconds=spread_seconds),
        (
            ClientPlan(_PUBLISHER, tuple(_draw_proposals(rng, spans, value_count))),
            ClientPlan("operator", tuple(operations)),
        ),
        faults,
        chaos_seconds=asked_at + 2.5,
        core=tuple(node.name for node in nodes),
        is_admitted=True,
        is_founded=True,
        handover=Handover("p1" if cause == "stop" else "", asked_at),
    )
    return with_general_paths(plan)


def _draw_settings(rng: Random) -> Settings:
    settings = Settings(
        heartbeat_seconds=_HEARTBEAT_SECONDS,
        window_slots=rng.choice((1, 1, 8)),
        page_bytes=rng.choice((512, 256 * 1024)),
        retention_entries=rng.choice((0, 0, 1)),
        audit_seconds=3600.0,
    )
    if rng.random() < 0.7:
        return settings
    # The successor then needs a snapshot, and restarts without its copies. A stopping leader must wait for that long.
    return replace(settings, snapshot_bytes=300, kept_log_bytes=200, election_timeout_seconds=1.5)


def _draw_proposals(rng: Random, spans: list[tuple[float, float]], value_count: int) -> Iterator[Request]:
    """Draw proposals without an id, with up to this many values. A few have a condition that is ahead of its stream."""
    times = sorted(rng.uniform(start, end) for start, end in spans for _ in range(25))
    for number, at in enumerate(times):
        request = Request(at, "door-append", value=b'"v%d"' % (number % value_count), reply=f"r{number}")
        batch = replace(request, values=(request.value, b'"second"'))
        in_stream = replace(request, parts=(PartPlan("orders"),))
        ahead = replace(request, parts=(PartPlan("orders", version_offset=2),))
        yield rng.choices((request, batch, in_stream, ahead), weights=(10, 3, 6, 1))[0]
