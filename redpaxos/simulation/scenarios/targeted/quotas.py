"""In some runs, set quotas so small that the clients' few keys exceed them, and write hidden records beside them."""

from random import Random

from msgspec.structs import replace

from redpaxos.machines.kv.hidden import RECORD_PREFIX
from redpaxos.protocol.messages.keys import KEY_VALUE, ExemptTransaction, Expiring, Put, SetQuota, encode
from redpaxos.simulation.scenarios.plan import ClientPlan, Plan, Request

_RUN_SHARE = 0.1
_CHANGE_COUNT = 3
_RECORD_WRITE_COUNT = 6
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
    """Return the plan with a client that changes the quota."""
    times = sorted(rng.uniform(0.0, plan.chaos_seconds) for _ in range(_CHANGE_COUNT))
    requests = tuple(
        Request(at, "call", KEY_VALUE, f"quota-{number}", encode(SetQuota(rng.choice(_LIMITS_BYTES))), timeout=1.0)
        for number, at in enumerate(times)
    )
    return replace(plan, clients=(*plan.clients, ClientPlan("quota", requests), _record_writer(plan, rng)))


def _record_writer(plan: Plan, rng: Random) -> ClientPlan:
    """Return a client that writes a few records as producers do. Some of them expire during the run."""
    requests = []
    for number, at in enumerate(sorted(rng.uniform(0.0, plan.chaos_seconds) for _ in range(_RECORD_WRITE_COUNT))):
        write = Expiring(Put(RECORD_PREFIX + rng.choice("pqr"), b"x" * number), rng.choice((0.5, 3600.0)))
        body = encode(ExemptTransaction((), (write,), ()))
        requests.append(Request(at, "call", KEY_VALUE, f"record-{number}", body, timeout=1.0))
    return ClientPlan("records", tuple(requests))
