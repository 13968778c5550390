"""In some runs, set quotas so small that the clients' few keys exceed them."""

from random import Random

from msgspec.structs import replace

from redpaxos.paxos.machines.kv.messages import KEY_VALUE, SetQuota, encode
from redpaxos.simulation.scenarios.plan import ClientPlan, Plan, Request

_RUN_SHARE = 0.1
_CHANGE_COUNT = 3
# No quota, and room for about none, one, two and four keys.
_LIMITS_BYTES = (0, 1, 280, 550, 1100)


def with_quotas(plan: Plan) -> Plan:
    """Return the plan, possibly with quotas.

    A plan gets quotas only if the key-value store is the only state machine that its clients call.

    A separate random stream leaves all other draws unchanged.
    """
    rng = Random(f"quotas {plan.seed}")
    called = {request.key for client in plan.clients for request in client.requests if request.verb == "call"}
    has_only_keys = called - {""} == {KEY_VALUE}
    return limited(plan, rng) if has_only_keys and rng.random() < _RUN_SHARE else plan


def limited(plan: Plan, rng: Random) -> Plan:
    """Return the plan with a client that changes the quota, whether or not the cluster version supports quotas."""
    times = sorted(rng.uniform(0.0, plan.chaos_seconds) for _ in range(_CHANGE_COUNT))
    requests = tuple(
        Request(at, "call", KEY_VALUE, f"quota-{number}", encode(SetQuota(rng.choice(_LIMITS_BYTES))), timeout=1.0)
        for number, at in enumerate(times)
    )
    return replace(plan, clients=(*plan.clients, ClientPlan("quota", requests)))
