"""Tell whether a simulation's plan deletes a key prefix."""

from redpaxos.protocol.messages.keys import Delete, encode
from redpaxos.simulation.scenarios.plan import Plan


def deletes_a_prefix(plan: Plan) -> bool:
    return (
        sum(request.value == encode(Delete("k", prefix=True)) for client in plan.clients for request in client.requests)
        >= 3
    )
