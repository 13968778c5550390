"""Plans with appends to streams and reads of them, from clients and on the JSON channel, under wrong wall clocks.

Some streams are written only early in the run, and once more near its end. If the plan trims the log, their last
versions must outlive their entries and ids.
"""

from collections.abc import Iterator
from itertools import count
from random import Random

from msgspec.structs import replace

from redpaxos.simulation.scenarios.fault_kinds import WALL_CLOCK_SET
from redpaxos.simulation.scenarios.plan import LEADER, ClientPlan, Fault, PartPlan, Plan, ReadPlan, Request

_RUN_SHARE = 0.5
# All values differ from each other, and from those of other clients.
_FIRST_VALUE = 5000
_TIMEOUT_SECONDS = 0.5
# Some names begin with others, and one differs from another only by what a version could add.
_BUSY_STREAMS = ("a", "a/1", "a/2", "1 a")
_RESTING_STREAMS = ("b", "b/1", "ä")
_PREFIXES = ("a", "a/", "b", "1", "c")
_SHARED_ID_COUNT = 4
_CLOCK_STEPS_SECONDS = (-86_400.0, -2.0, -0.3, -0.01, 0.01, 0.3, 2.0, 86_400.0)
_SELECTIONS = "redpaxos.replica.requests.selections"


def with_streams(plan: Plan) -> Plan:
    """Return the plan, possibly with streams if it has appends. A separate random stream leaves other draws alone."""
    rng = Random(f"streams {plan.seed}")
    has_appends = any(request.verb == "door-append" for client in plan.clients for request in client.requests)
    return streaming(plan, rng) if has_appends and rng.random() < _RUN_SHARE else plan


def streaming(plan: Plan, rng: Random) -> Plan:
    """Return the plan with writers that compete for versions and ids, with readers, and with wall clocks that step."""
    writes = _draw_writes(rng, plan.chaos_seconds)
    writers = [ClientPlan(f"streamer{first}", tuple(writes[first::2]), lane_count=4) for first in range(2)]
    replicas = [node.name for node in plan.nodes if node.roles != ("acceptor",)]
    times = sorted(rng.uniform(0.3, 1.0) * plan.chaos_seconds for _ in range(rng.choice((15, 40))))
    reader = ClientPlan("selector", tuple(_draw_read(rng, at, replicas) for at in times), lane_count=6)
    # Each clock is wrong from the start, and is set again later.
    steps = [(0.0, node.name) for node in plan.nodes if rng.random() < 0.5]
    steps += [(rng.uniform(0.3, 1.0) * plan.chaos_seconds, LEADER) for _ in range(rng.randint(0, 3))]
    faults = [Fault(at, WALL_CLOCK_SET, (name,), amount=rng.choice(_CLOCK_STEPS_SECONDS)) for at, name in steps]
    limits = ((_SELECTIONS, "_PAGE_ENTRY_COUNT", rng.choice((2, 1000))), (_SELECTIONS, "_SCAN_BYTES", 200))
    return replace(
        plan,
        clients=(*plan.clients, *writers, reader),
        faults=tuple(sorted((*plan.faults, *faults), key=lambda fault: fault.at)),
        limits=(*plan.limits, *limits),
    )


def _draw_writes(rng: Random, seconds: float) -> list[Request]:
    """Draw the appends and their retries, in the order of their times."""
    values = (b"%d" % number for number in count(_FIRST_VALUE))
    # Requests that are sent at the same time share a slot, or wait together for a leader.
    moments = [rng.uniform(0.2, 1.0) * seconds for _ in range(rng.choice((3, 8, 20)))]
    requests: list[Request] = []
    for number in range(rng.choice((15, 30, 45))):
        at = rng.choice(moments) if rng.random() < 0.5 else rng.uniform(0.2, 1.0) * seconds
        if requests and rng.random() < 0.3:
            requests.append(_draw_retry(rng, rng.choice(requests), at, values))
            continue
        is_resting = 0.45 < at / seconds < 0.9
        names = _BUSY_STREAMS if is_resting else _BUSY_STREAMS + 2 * _RESTING_STREAMS
        requests.append(_draw_append(rng, at, f"s{number}", names, values))
    return sorted(requests, key=lambda request: request.at)


def _draw_append(rng: Random, at: float, own_id: str, names: tuple[str, ...], values: Iterator[bytes]) -> Request:
    """Draw an append to one or several of these streams. A few also have a condition on the whole log."""
    verb = rng.choice(("append", "door-append"))
    ids = [own_id, own_id, _draw_shared_id(rng), *([""] * 2 if verb == "door-append" else [])]
    streams = dict.fromkeys(rng.choices(names, k=rng.choice((1, 1, 1, 2, 3))))
    parts = tuple(PartPlan(stream, rng.choice((1, 1, 1, 2, 3)), _draw_offset(rng)) for stream in streams)
    request = Request(
        at,
        verb,
        id=rng.choice(ids),
        timeout=_TIMEOUT_SECONDS,
        revision_offset=rng.choice((0, 0, -1)) if rng.random() < 0.08 else None,
        after=_draw_shared_id(rng) if rng.random() < 0.08 else "",
        wants_reply=rng.random() < 0.8,
        parts=parts,
    )
    return _with_values(rng, request, values)


def _draw_shared_id(rng: Random) -> str:
    return f"same-{rng.randrange(_SHARED_ID_COUNT)}"


def _draw_offset(rng: Random) -> int | None:
    """Draw a condition whose version is correct, too low or too high, or no condition."""
    return rng.choice((None, None, None, 0, 0, 0, 0, 0, -1, 1))


def _with_values(rng: Random, request: Request, values: Iterator[bytes]) -> Request:
    """Return a copy of the request with new values for its parts. A single value may be sent as a list."""
    drawn = tuple(next(values) for part in request.parts for _ in range(part.count))
    if len(drawn) == 1 and rng.random() < 0.7:
        return replace(request, value=drawn[0], values=())
    return replace(request, value=b"", values=drawn)


def _draw_retry(rng: Random, request: Request, at: float, values: Iterator[bytes]) -> Request:
    """Draw a request that reuses an earlier id, with the same or different values, conditions or streams."""
    verb = rng.choice(("append", "door-append")) if request.id else request.verb
    retry = replace(request, at=rng.choice((at, request.at)), verb=verb)
    change = rng.choice(("nothing", "nothing", "values", "conditions", "streams"))
    if change == "conditions":
        return replace(retry, parts=tuple(replace(part, version_offset=_draw_offset(rng)) for part in retry.parts))
    if change == "streams" and request.id:
        names = rng.sample(_BUSY_STREAMS, len(retry.parts))
        pairs = zip(retry.parts, names, strict=True)
        return replace(retry, parts=tuple(replace(part, stream=name) for part, name in pairs))
    return _with_values(rng, retry, values) if change == "values" else retry


def _draw_read(rng: Random, at: float, replicas: list[str]) -> Request:
    """Draw a read of one stream, or of the log with a prefix, a time, both or neither."""
    read = ReadPlan(position=rng.choice((0, 0, 1, 1, 2, -1, -2, -4, -8, 1000)), limit=rng.choice((0, 0, 1, 2, 3)))
    if rng.random() < 0.5:
        stream = rng.choice((*_BUSY_STREAMS, *_RESTING_STREAMS, "unused"))
        read = replace(read, stream=stream, is_backwards=rng.random() < 0.4)
    else:
        since = (rng.randint(1, 6), rng.choice((-1, 0, 0, 1))) if rng.random() < 0.5 else None
        read = replace(read, prefix=rng.choice(_PREFIXES) if rng.random() < 0.6 else "", since=since)
    if rng.random() < 0.3:
        return Request(at, "door-select", wants_reply=True, read=read)
    verb = rng.choice(("select", "select", "select-confirmed", "select-waiting"))
    return Request(at, verb, timeout=0.3, node=rng.choice(("", *replicas)), read=read)
