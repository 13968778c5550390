"""Plans with special networks: two or three Redis servers that fail independently, or high-latency links.

The cluster must still make progress with settings that were chosen for fast links.
"""

from random import Random

from msgspec.structs import replace

from redpaxos.protocol.settings import Settings
from redpaxos.simulation.scenarios.fault_kinds import ONE_CUT_OFF, OUTAGES
from redpaxos.simulation.scenarios.plan import Fault, Plan

_SEVERAL_SERVERS_SHARE = 0.06
_SLOW_LINKS_SHARE = 0.03
_DELAY_SECONDS = (0.05, 0.4)
# The recovery phase is extended by this many link delays, which are negligible in other plans.
_DELAYS = 100


def with_several_servers(plan: Plan) -> Plan:
    """Return the plan, possibly with several servers and server faults.

    The `amount` of a server fault is the index of the server that fails.
    """
    rng = Random(f"several servers {plan.seed}")
    if rng.random() >= _SEVERAL_SERVERS_SHARE:
        return plan
    server_count = rng.choice((2, 2, 3))
    names = [node.name for node in plan.nodes]
    faults = list(plan.faults)
    for kind in rng.choices(list(OUTAGES), k=rng.randint(1, 5)):
        # A cut concerns only some nodes. The other kinds have no targets, and so concern all.
        targets = tuple(rng.sample(names, rng.randint(1, len(names)))) if kind == ONE_CUT_OFF else ()
        seconds = rng.choice((0.1, 0.5, 2.0))
        faults.append(
            Fault(
                rng.uniform(0.0, plan.chaos_seconds),
                kind,
                targets,
                seconds=seconds,
                amount=float(rng.randrange(server_count)),
            )
        )
    return replace(
        plan,
        links=replace(plan.links, server_count=server_count),
        faults=tuple(sorted(faults, key=lambda fault: fault.at)),
    )


def with_slow_links(plan: Plan) -> Plan:
    """Return the plan, possibly with production settings and links that stay slow in the recovery phase."""
    rng = Random(f"slow links {plan.seed}")
    if plan.rounds is not None or rng.random() >= _SLOW_LINKS_SHARE:
        return plan
    delay_seconds = rng.uniform(*_DELAY_SECONDS)
    # Each page of votes takes a round trip. With one vote a page, the run would end too early.
    limits = tuple(limit for limit in plan.limits if limit[1] != "_PAGE_BYTES")
    return replace(
        plan,
        settings=Settings(),
        limits=limits,
        calm_delay_seconds=delay_seconds,
        calm_seconds=plan.calm_seconds + _DELAYS * delay_seconds,
    )
