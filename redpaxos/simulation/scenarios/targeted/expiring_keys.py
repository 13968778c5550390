"""In some runs, let a client write keys with a time to live, whether or not the cluster has the release for that."""

from random import Random

from msgspec.structs import replace

from redpaxos.paxos.machines.kv.messages import KEY_VALUE, CompareAndSet, Delete, Expiring, Get, Put, encode
from redpaxos.simulation.scenarios.plan import ClientPlan, Plan, Request
from redpaxos.simulation.scenarios.targeted.ephemeral_keys import PREFIX

_RUN_SHARE = 0.3
_REQUEST_COUNT = 20
_KEY_COUNT = 5


def with_expiring_keys(plan: Plan) -> Plan:
    """Return the same plan or, if it uses the key-value store, perhaps one with such keys. Its own random stream keeps other plans."""
    chance = Random(f"expiring {plan.seed}")
    has_keys = any(request.key == KEY_VALUE for client in plan.clients for request in client.requests)
    return expiring(plan, chance) if has_keys and chance.random() < _RUN_SHARE else plan


def expiring(plan: Plan, chance: Random) -> Plan:
    """Return the plan with a client that writes, reads and deletes such keys all through the chaos."""
    times = sorted(chance.uniform(0.0, plan.chaos_seconds) for _ in range(_REQUEST_COUNT))
    requests = tuple(_request(chance, at, f"expiring-{number}") for number, at in enumerate(times))
    return replace(plan, clients=(*plan.clients, ClientPlan("expiring", requests, lane_count=2)))


def _request(chance: Random, at: float, name: str) -> Request:
    key, ttl = f"{PREFIX}-brief-{chance.randrange(_KEY_COUNT)}", chance.choice((0.001, 0.05, 0.3, 1.0))
    put = Put(key, name.encode())
    writes = (put, put, replace(put, ephemeral=True), CompareAndSet(key, 0, put.value))
    asked = chance.choice((*(Expiring(write, ttl) for write in writes), put, Delete(key), Get(key)))
    return Request(at, "ask" if isinstance(asked, Get) else "call", KEY_VALUE, name, encode(asked), 1.0)
