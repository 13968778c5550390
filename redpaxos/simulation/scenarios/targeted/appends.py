"""Plans with conditional, batched and ordered appends, from clients and on the JSON channel.

Requests with the verb `append` go through a client's engine, and those with `door-append` are published.
"""

from collections.abc import Iterator
from itertools import count
from random import Random

from msgspec.structs import replace

from redpaxos.simulation.scenarios.fault_kinds import EMPTIED
from redpaxos.simulation.scenarios.plan import ClientPlan, Plan, Request

_RUN_SHARE = 0.06
_TRIMMING_RUN_SHARE = 0.4
# All values differ from each other, and from those of other clients.
_FIRST_VALUE = 1000
_TIMEOUT_SECONDS = 0.5
_SHARED_ID_COUNT = 5


def with_appends(plan: Plan) -> Plan:
    """Return the plan, possibly with clients that append. This is more likely if the plan trims the log.

    A separate random stream leaves all other draws unchanged.
    """
    rng = Random(f"log appends {plan.seed}")
    settings = plan.settings
    trims = settings.retention_entries or settings.retention_bytes or settings.retention_days
    # A published request names no cluster id, so it could reach the cluster that follows the wiped disks.
    is_emptied = any(fault.kind == EMPTIED for fault in plan.faults)
    is_drawn = rng.random() < (_TRIMMING_RUN_SHARE if trims else _RUN_SHARE)
    return appending(plan, rng) if is_drawn and not is_emptied else plan


def appending(plan: Plan, rng: Random) -> Plan:
    """Return the plan with writers that compete for ids and revisions, and a publisher of ordered appends."""
    values = (b"%d" % number for number in count(_FIRST_VALUE))
    # Requests that are sent at the same time share a slot, or wait together for a leader.
    moments = [rng.uniform(0.2, 1.0) * plan.chaos_seconds for _ in range(rng.choice((3, 8, 20)))]
    requests: list[Request] = []
    for _ in range(rng.choice((10, 25, 40))):
        # A request that comes alone is more likely to name the right revision.
        at = rng.choice(moments) if rng.random() < 0.6 else rng.uniform(0.3, 1.0) * plan.chaos_seconds
        if requests and rng.random() < 0.35:
            requests.append(_draw_retry(rng, rng.choice(requests), at, values))
        else:
            requests.append(_draw_append(rng, at, f"w{len(requests)}", values))
    requests.sort(key=lambda request: request.at)
    writers = [ClientPlan(f"writer{first}", tuple(requests[first::2]), lane_count=4) for first in range(2)]
    publisher = ClientPlan("ordered", _draw_pipeline(rng, moments, values))
    return replace(plan, clients=(*plan.clients, *writers, publisher))


def _draw_append(rng: Random, at: float, own_id: str, values: Iterator[bytes]) -> Request:
    """Draw an append with any combination of `values`, `after` and `revision_offset`, or none."""
    verb = rng.choice(("append", "door-append"))
    ids = [own_id, _draw_shared_id(rng), *([""] if verb == "door-append" else [])]
    request = Request(at, verb, id=rng.choice(ids), timeout=_TIMEOUT_SECONDS, wants_reply=rng.random() < 0.8)
    return _with_conditions(rng, _with_values(rng, request, values))


def _draw_shared_id(rng: Random) -> str:
    return f"both-{rng.randrange(_SHARED_ID_COUNT)}"


def _with_values(rng: Random, request: Request, values: Iterator[bytes]) -> Request:
    """Return a copy of the request with a new value or a list of new values.

    The longest list exceeds the lowest `value_bytes` limit.
    """
    if rng.random() < 0.5:
        return replace(request, value=next(values), values=())
    return replace(request, value=b"", values=tuple(next(values) for _ in range(rng.choice((1, 2, 2, 3, 5)))))


def _with_conditions(rng: Random, request: Request) -> Request:
    """Return a copy of the request with new conditions. The expected revision may be correct, too low or too high."""
    return replace(
        request,
        revision_offset=rng.choice((0, 0, 0, -1, 1, 2)) if rng.random() < 0.5 else None,
        after=rng.choice((_draw_shared_id(rng), "chain-0")) if rng.random() < 0.4 else "",
    )


def _draw_retry(rng: Random, request: Request, at: float, values: Iterator[bytes]) -> Request:
    """Draw a request that reuses an earlier id, with the same or different values and conditions."""
    verb = rng.choice(("append", "door-append")) if request.id else request.verb
    retry = replace(request, at=rng.choice((at, request.at)), verb=verb)
    if rng.random() < 0.3:
        retry = _with_values(rng, retry, values)
    return _with_conditions(rng, retry) if rng.random() < 0.4 else retry


def _draw_pipeline(rng: Random, moments: list[float], values: Iterator[bytes]) -> tuple[Request, ...]:
    """Draw a chain of ordered appends, which are published in overlapping windows without waiting for replies."""
    chain = []
    for number in range(rng.choice((3, 8))):
        after = f"chain-{number - 1}" if number else ""
        request = Request(0.0, "door-append", id=f"chain-{number}", after=after, wants_reply=True)
        chain.append(_with_values(rng, request, values))
    times = sorted(rng.choices(moments, k=4))
    return tuple(
        replace(request, at=at) for first, at in enumerate(times) for request in chain[first // 2 : 2 * first + 3]
    )
