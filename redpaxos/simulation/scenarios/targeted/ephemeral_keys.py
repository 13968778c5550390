"""In some runs, let clients write ephemeral keys and keys with a TTL.

These keys use separate names, so that the requests alone still explain the history of every other key.
"""

from random import Random

from msgspec.structs import replace

from redpaxos.protocol.messages.keys import (
    KEY_VALUE,
    CompareAndSet,
    Delete,
    Expiring,
    Get,
    GetTtl,
    KeepTtl,
    Put,
    command_decoder,
    encode,
)
from redpaxos.simulation.scenarios.plan import ClientPlan, Plan, Request

PREFIX = "e"
"""The prefix of keys that may be ephemeral. No other keys have it."""

_RUN_SHARE = 0.3
_REQUEST_SHARE = 0.7
_EPHEMERAL_SHARE = 0.8
_EXPIRING_SHARE = 0.3
_KEEPING_SHARE = 0.5
_REQUEST_COUNT = 20
_KEY_COUNT = 5


def with_ephemeral_keys(plan: Plan) -> Plan:
    """Return the plan, possibly with requests for ephemeral keys.

    A separate random stream leaves all other draws unchanged.
    """
    rng = Random(f"ephemeral {plan.seed}")
    if rng.random() >= _RUN_SHARE:
        return plan
    return replace(plan, clients=tuple(_with_short_session(client, rng) for client in plan.clients))


def _with_short_session(client: ClientPlan, rng: Random) -> ClientPlan:
    """Return the client with requests for ephemeral keys and a session so short that lost messages let it expire."""
    requests = tuple(
        _for_ephemeral_key(request, rng) if rng.random() < _REQUEST_SHARE else request for request in client.requests
    )
    return replace(client, requests=requests, expiry_seconds=min(client.expiry_seconds, rng.choice((0.05, 0.1, 0.3))))


def _for_ephemeral_key(request: Request, rng: Random) -> Request:
    """Redirect a single-key request to a key that may be ephemeral. Return other requests unchanged."""
    if request.key != KEY_VALUE or request.verb not in ("call", "ask", "ask-stale"):
        return request
    # The queries of these verbs, Get and Range, are commands too, so one decoder reads all.
    asked = command_decoder.decode(request.value)
    match asked:
        case Put() | CompareAndSet():
            write = replace(asked, key=PREFIX + asked.key, ephemeral=rng.random() < _EPHEMERAL_SHARE)
            return replace(request, value=encode(write))
        case Get() | Delete(prefix=False):
            return replace(request, value=encode(replace(asked, key=PREFIX + asked.key)))
    return request


def with_expiring_keys(plan: Plan) -> Plan:
    """Return the plan, possibly with keys that have a TTL. Only plans that use the key-value store get them.

    A separate random stream leaves all other draws unchanged.
    """
    rng = Random(f"expiring {plan.seed}")
    has_keys = any(request.key == KEY_VALUE for client in plan.clients for request in client.requests)
    if not has_keys or rng.random() >= _EXPIRING_SHARE:
        return plan
    plan = expiring(plan, rng)
    return keeping(plan, rng) if rng.random() < _KEEPING_SHARE else plan


def expiring(plan: Plan, rng: Random) -> Plan:
    """Return the plan with a client that writes, reads and deletes keys with a TTL while faults happen."""
    times = sorted(rng.uniform(0.0, plan.chaos_seconds) for _ in range(_REQUEST_COUNT))
    requests = tuple(_expiring_request(rng, at, f"expiring-{number}") for number, at in enumerate(times))
    return replace(plan, clients=(*plan.clients, ClientPlan("expiring", requests, lane_count=2)))


def _expiring_request(rng: Random, at: float, name: str) -> Request:
    """Draw a write with a TTL, or a plain put, delete or get of the same few keys."""
    key = _brief_key(rng)
    ttl = rng.choice((0.001, 0.05, 0.3, 1.0))
    put = Put(key, name.encode())
    writes = (put, put, replace(put, ephemeral=True), CompareAndSet(key, 0, put.value))
    asked = rng.choice((*(Expiring(write, ttl) for write in writes), put, Delete(key), Get(key)))
    return Request(at, "ask" if isinstance(asked, Get) else "call", KEY_VALUE, name, encode(asked), timeout=1.0)


def keeping(plan: Plan, rng: Random) -> Plan:
    """Return the plan with a client that reads and preserves the TTLs of the keys that expiring() writes."""
    times = sorted(rng.uniform(0.0, plan.chaos_seconds) for _ in range(_REQUEST_COUNT))
    requests = tuple(_keeping_request(rng, at, f"keeping-{number}") for number, at in enumerate(times))
    return replace(plan, clients=(*plan.clients, ClientPlan("keeping", requests, lane_count=2)))


def _keeping_request(rng: Random, at: float, name: str) -> Request:
    """Draw a write that preserves its key's TTL, or a read of that TTL as a command or a query."""
    key = _brief_key(rng)
    keep = KeepTtl(Put(key, name.encode(), ephemeral=rng.choice((False, False, True))))
    verb, asked = rng.choice((("call", keep), ("call", GetTtl(key)), ("ask", GetTtl(key))))
    return Request(at, verb, KEY_VALUE, name, encode(asked), timeout=1.0)


def _brief_key(rng: Random) -> str:
    return f"{PREFIX}-brief-{rng.randrange(_KEY_COUNT)}"
