"""Plans with two or three Redis servers, which fail one by one."""

from random import Random

from msgspec.structs import replace

from redpaxos.simulation.scenarios.fault_kinds import ONE_CUT_OFF, OUTAGES
from redpaxos.simulation.scenarios.plan import Fault, Plan

_RUN_SHARE = 0.06


def with_several_servers(plan: Plan) -> Plan:
    """Return the same plan, or one with several servers and more faults. The amount of such a fault is the number of its server."""
    chance = Random(f"several servers {plan.seed}")
    if chance.random() >= _RUN_SHARE:
        return plan
    server_count, names = chance.choice((2, 2, 3)), [node.name for node in plan.nodes]
    faults = list(plan.faults)
    for kind in chance.choices(list(OUTAGES), k=chance.randint(1, 5)):
        targets = tuple(chance.sample(names, chance.randint(1, len(names)))) if kind == ONE_CUT_OFF else ()
        seconds = chance.choice((0.1, 0.5, 2.0))
        faults.append(Fault(chance.uniform(0.0, plan.chaos_seconds), kind, targets, seconds, float(chance.randrange(server_count))))
    return replace(plan, links=replace(plan.links, server_count=server_count), faults=tuple(sorted(faults, key=lambda fault: fault.at)))
