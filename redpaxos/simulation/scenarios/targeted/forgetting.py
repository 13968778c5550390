"""Plans in which the log is trimmed, ids expire and are used again, and decrees are forgotten."""

from random import Random

from msgspec.structs import replace

from redpaxos.simulation.scenarios.plan import ClientPlan, Plan, Request
from redpaxos.simulation.scenarios.targeted.upgrades import upgraded

_SECOND_DAYS = 1 / (24 * 60 * 60)


def with_forgetting(plan: Plan) -> Plan:
    """Return the same plan, or one that forgets: often if it truncates logs or changes members. Its own random stream keeps other plans."""
    chance = Random(f"forgetting {plan.seed}")
    is_rewarding = plan.settings.kept_log_bytes < 1000 or any(node.comes_later for node in plan.nodes)
    return forgetting(plan, chance) if chance.random() < (0.5 if is_rewarding else 0.02) else plan


def forgetting(plan: Plan, chance: Random) -> Plan:
    """Return the plan with a log that keeps little, and with clients that repeat a few ids and names."""
    limit = chance.choice(({"kept_entry_count": 2}, {"kept_entry_bytes": 15}, {"kept_entry_days": 0.1 * _SECOND_DAYS}))
    settings = replace(plan.settings, kept_id_days=chance.choice((0, 0.01, 0.3)) * _SECOND_DAYS, **limit)
    requests = []
    for place, at in enumerate(sorted(chance.uniform(0.0, plan.chaos_seconds) for _ in range(40))):
        number = chance.randrange(12)
        if chance.random() < 0.7:
            requests.append(Request(at, chance.choice(("propose", "door")), "", f"again-{number}", b'"a%d"' % number, 0.5))
        else:
            requests.append(
                Request(at, chance.choice(("decide", "forget")), f"brief-{number % 2}", f"brief-{place}", b'"b%d"' % place, 0.5)
            )
    limits = (*plan.limits, ("redpaxos.paxos.requests.retention", "_CHECK_HEARTBEATS", chance.choice((1, 3))))
    return upgraded(
        replace(plan, settings=settings, limits=limits, clients=(*plan.clients, ClientPlan("brief", tuple(requests), lane_count=3)))
    )
