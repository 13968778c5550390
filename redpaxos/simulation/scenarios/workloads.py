"""Draw the requests of the clients of a run.

Clients propose entries and decrees, use the key-value store, and send garbage. Most values written to the store are
distinct and unordered. Proposals are first drawn with small numbers, which repeat. with_fresh_values() then gives each
proposal a distinct random value. This exposes code that keeps the first, latest or greatest value instead of the chosen
one. Requests with the same id and value count as one proposal, and get the same new value.

The verbs with `door` publish on the JSON channel, and `garbage` publishes a malformed payload.
"""

from random import Random

from msgspec import Struct
from msgspec.structs import replace

from redpaxos.protocol.effects import ACCEPTORS, PROPOSERS
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.codec import Codec, Envelope, GroupMessage
from redpaxos.protocol.messages.keys import (
    KEY_VALUE,
    Changes,
    CompareAndSet,
    Condition,
    Delete,
    Get,
    KeyValueCommand,
    KeyValueQuestion,
    Put,
    Range,
    Subject,
    Transaction,
    encode,
)
from redpaxos.protocol.messages.wire import FindLeader
from redpaxos.simulation.scenarios.plan import CHANNELS, CLUSTER, ClientPlan, NodePlan, Plan, Request

_VERBS = ("propose", "decide", "query", "read", "door", "door-decree", "door-ask", "garbage")
_COMMANDS = ("put", "put", "get", "delete", "delete all", "create", "replace", "swap", "pair", "range")
_SMALL_VALUES = (b"a", b"b")
_PROPOSING_VERBS = ("propose", "decide", "door", "door-decree")
# Fresh values have two digits, unless a plan has more proposals than that allows.
_FIRST_VALUE = 10
_LAST_VALUE = 99
# Few logs get this long, so a read at or above this revision queries the log's end instead.
_END_REVISION = 5
_OPERATIONS_A_SECOND = 120
_MOST_OPERATIONS = 100
_SEQUENTIAL_READ_SHARE = 0.04
_SEQUENTIAL_KEYS = ["k0", "k1", "k2"]


def draw_clients(rng: Random, chaos_seconds: float, nodes: tuple[NodePlan, ...]) -> tuple[ClientPlan, ...]:
    """Draw clients for the log and its decrees, for the key-value store, or for both."""
    proposers = [node.name for node in nodes if "proposer" in node.roles]
    kind = rng.choice(("log", "log", "store", "both"))
    clients: tuple[ClientPlan, ...] = ()
    if kind != "store":
        clients += _draw_log_clients(rng, chaos_seconds, proposers)
    if kind != "log":
        clients += draw_store_clients(rng, chaos_seconds, nodes)
    return clients


def _draw_log_clients(rng: Random, chaos_seconds: float, proposers: list[str]) -> tuple[ClientPlan, ...]:
    """Draw clients of the log and its decrees. Some runs share ids between clients, or pin each client to a node."""
    verbs = [verb for verb in _VERBS if rng.random() < 0.5] or ["propose", "decide"]
    shared = rng.random() < 0.5
    decrees = [f"d{number}" for number in range(1, rng.choice((1, 3, 8)) + 1)]
    # Clients that send at the same time compete, most of all if each asks another node.
    moments = [rng.uniform(0.0, chaos_seconds) for _ in range(rng.choice((2, 5, 10)))]
    pinned = rng.random() < 0.5
    clients = []
    for number in range(1, rng.randint(1, 5) + 1):
        name = f"c{number}"
        requests = []
        for count, at in enumerate(sorted(rng.choice(moments) for _ in range(rng.randint(1, 8)))):
            request_id = f"shared-{rng.randint(1, 2)}" if shared and rng.random() < 0.5 else f"{name}-{count}"
            requests.append(_draw_request(rng, rng.choice(verbs), request_id, at, rng.choice(decrees)))
        clients.append(ClientPlan(name, tuple(requests), proposers[number % len(proposers)] if pinned else ""))
    return tuple(clients)


def _draw_request(rng: Random, verb: str, request_id: str, at: float, decree: str) -> Request:
    """Draw a request with this verb for the log or the decree. Its value is a JSON number or string."""
    value = b"%d" % rng.randint(0, 99) if rng.random() < 0.8 else b'"%b"' % (b"x" * rng.choice((0, 5, 30, 200)))
    timeout = rng.choice((0.3, 1.0, 3.0))
    match verb:
        case "query":
            # Clients may share `request_id`, so the time is added to tell their queries apart.
            return Request(at, verb, decree, f"{request_id}-at-{at}", timeout=timeout)
        case "read":
            # For a read, any id means that it waits for new entries, and the value is its first revision.
            waits = "waits" if rng.random() < 0.3 else ""
            key = rng.choice(("", "", decree))
            first_revision = rng.randint(1, 6)
            if not key and first_revision >= _END_REVISION:
                return Request(at, "end", timeout=timeout)
            return Request(at, verb, key, waits, b"%d" % first_revision, timeout)
        case "garbage":
            # For garbage, the request's `key` is the channel.
            return Request(at, verb, *_draw_garbage(rng))
        case "door" | "door-decree":
            key = decree if verb == "door-decree" else ""
            return Request(at, verb, key, rng.choice((request_id, request_id, "")), value)
        case "door-ask":
            return Request(at, verb, decree)
    return Request(at, verb, decree if verb == "decide" else "", request_id, value, timeout)


def _draw_garbage(rng: Random) -> tuple[str, str, bytes]:
    """Draw a channel, an empty id, and a payload that is malformed, forged, or from another cluster."""
    messages = (GroupMessage(LOG, FindLeader()),)
    channel = rng.choice(
        (CHANNELS.outgoing(ACCEPTORS, "evil"), CHANNELS.outgoing(PROPOSERS, "evil"), CHANNELS.json_channel("propose"))
    )
    foreign = Codec("elsewhere").encode(
        Envelope("elsewhere", "evil", store="", store_id="", incarnation=1, sequence=1, messages=messages)
    )
    forged = Codec(CLUSTER).encode(
        Envelope(CLUSTER, "n1", store="acceptor", store_id="no-store", incarnation=1, sequence=1, messages=messages)
    )
    payload = rng.choice(
        (foreign, forged, forged[:-3], b"rp\x01\x00", b"", rng.randbytes(40), b'{"value": }', b'{"decree": 7}')
    )
    return channel, "", payload


# ---- any state machine -----------------------------------------------------------------------------------------------


class MachineWork(Struct, frozen=True):
    """The commands and queries for one state machine."""

    machine: str
    calls: tuple[bytes, ...]
    questions: tuple[bytes, ...] = ()


def draw_machine_clients(
    rng: Random, chaos_seconds: float, nodes: tuple[NodePlan, ...], work: MachineWork
) -> tuple[ClientPlan, ...]:
    """Draw clients that send commands to a state machine and query its replicas."""
    readers = [node.name for node in nodes if {"proposer", "learner"} & set(node.roles)]
    clients = []
    for number in range(1, rng.randint(2, 4) + 1):
        requests = []
        for count, at in enumerate(sorted(rng.uniform(0.0, chaos_seconds) for _ in range(rng.randint(3, 10)))):
            asks = bool(work.questions) and rng.random() < 0.4
            node = rng.choice(readers) if asks and rng.random() < 0.6 else ""
            body = rng.choice(work.questions if asks else work.calls)
            timeout = rng.choice((0.3, 1.0, 3.0))
            requests.append(
                Request(at, "ask" if asks else "call", work.machine, f"m{number}-{count}", body, timeout, node=node)
            )
        clients.append(_with_session(rng, f"m{number}", requests))
    return tuple(clients)


def _with_session(rng: Random, name: str, requests: list[Request]) -> ClientPlan:
    """Return a client with a random number of callers, session expiry and retry timeout."""
    lane_count = rng.choice((1, 1, 3))
    expiry = rng.choice((0.5, 2.0, 60.0))
    retry_seconds = rng.choice((0.02, 0.25))
    return ClientPlan(
        name, tuple(requests), lane_count=lane_count, expiry_seconds=expiry, patience_seconds=retry_seconds
    )


# ---- the key-value store ---------------------------------------------------------------------------------------------


def draw_store_clients(rng: Random, chaos_seconds: float, nodes: tuple[NodePlan, ...]) -> tuple[ClientPlan, ...]:
    """Draw key-value clients that query any replica, and differ in session expiry, retry timeout and callers."""
    readers = [node.name for node in nodes if {"proposer", "learner"} & set(node.roles)]
    commands = [command for command in _COMMANDS if rng.random() < 0.6] or ["put"]
    keys = [f"k{number}" for number in range(rng.choice((1, 2, 3)))]
    query_share = rng.choice((0.2, 0.5))
    moments = [rng.uniform(0.0, chaos_seconds) for _ in range(rng.choice((2, 5, 10)))]
    clients = []
    for number in range(1, rng.randint(1, 4) + 1):
        name = f"s{number}"
        times = sorted(rng.choice(moments) for _ in range(rng.randint(2, 10)))
        requests = []
        for count, at in enumerate(times):
            timeout = rng.choice((0.3, 1.0, 3.0))
            if rng.random() < query_share:
                verb, query, node = _draw_query(rng, keys, readers)
                requests.append(Request(at, verb, KEY_VALUE, f"{name}-{count}", query, timeout, node=node))
            else:
                value = (
                    rng.choice(_SMALL_VALUES)
                    if rng.random() < 0.3
                    else b"%d-%d-%d" % (rng.randint(0, 99), number, count)
                )
                body = encode(_draw_command(rng, rng.choice(commands), keys, value))
                requests.append(Request(at, "call", KEY_VALUE, f"{name}-{count}", body, timeout))
        clients.append(_with_session(rng, name, requests))
    return tuple(clients)


def draw_sequential_caller(rng: Random, start: float, end: float) -> ClientPlan:
    """Draw a client that sends sequential operations, mostly writes, in bursts between `start` and `end`."""
    count = min(round((end - start) * _OPERATIONS_A_SECOND), _MOST_OPERATIONS)
    burst_count = rng.choice((1, 4, 10))
    timeout = rng.choice((0.3, 1.0))
    requests = []
    for number in range(count):
        # All requests of a burst are due at the same time, and so follow each other without a pause.
        first_of_burst = number - number % burst_count
        at = start + (end - start) * first_of_burst / count
        if rng.random() < _SEQUENTIAL_READ_SHARE:
            verb = "ask"
            body = encode(Get(rng.choice(_SEQUENTIAL_KEYS)))
        else:
            verb = "call"
            command = rng.choice(("put", "put", "put", "create", "delete"))
            body = encode(_draw_command(rng, command, _SEQUENTIAL_KEYS, b"%d-%d" % (rng.randint(0, 99), number)))
        requests.append(Request(at, verb, KEY_VALUE, f"caller-{number}", body, timeout))
    # A simulated client keeps its session alive or not, depending on its name. These two names give one of each.
    name = rng.choice(("caller1", "caller2"))
    return replace(_with_session(rng, name, requests), lane_count=1)


def _draw_command(rng: Random, command: str, keys: list[str], value: bytes) -> KeyValueCommand:
    """Draw the key-value command for this entry of `_COMMANDS`. All keys begin with `k`."""
    key = rng.choice(keys)
    match command:
        case "get":
            return Get(key)
        case "delete":
            return Delete(key, previous=rng.random() < 0.5)
        case "delete all":
            return Delete("k", prefix=True)
        case "create":
            # A missing key has revision 0.
            return CompareAndSet(key, 0, value)
        case "replace":
            return CompareAndSet(key, rng.randint(1, 6), value)
        case "swap":
            expected = Condition(key, Subject.VALUE, "=", rng.choice((b"", *_SMALL_VALUES)))
            return Transaction((expected,), (Put(key, value),), (Get(key),))
        case "pair":
            return Transaction((), tuple(Put(each, value) for each in keys[:2]), ())
        case "range":
            return Range("k")
    return Put(key, value, previous=rng.random() < 0.5)


def _draw_query(rng: Random, keys: list[str], readers: list[str]) -> tuple[str, bytes, str]:
    """Draw a verb, a query and the node to ask. The query is a linearizable read, a stale read or a watch."""
    verb = rng.choice(("ask", "ask", "ask", "ask-stale", "watch"))
    query: KeyValueQuestion = Range("k") if rng.random() < 0.3 else Get(rng.choice(keys))
    if verb == "watch":
        # A watch names a prefix, which is empty for all keys, and its first revision.
        query = Changes(rng.choice(("", rng.choice(keys))), rng.randint(1, 5))
    return verb, encode(query), rng.choice(readers) if rng.random() < 0.6 else ""


def with_fresh_values(plan: Plan) -> Plan:
    """Return the plan with a different value for each proposal."""
    keys = [
        _proposal_key(request, f"{client.name} {place}")
        for client in plan.clients
        for place, request in enumerate(client.requests)
    ]
    proposals = dict.fromkeys(key for key in keys if key)
    numbers = Random(f"values {plan.seed}").sample(
        range(_FIRST_VALUE, max(_LAST_VALUE + 1, _FIRST_VALUE + len(proposals))), len(proposals)
    )
    new = dict(zip(proposals, numbers, strict=True))
    # The requests are visited in the same order again, so each takes its own key from here.
    left = iter(keys)
    clients = tuple(
        replace(client, requests=tuple(_with_value(request, new.get(next(left))) for request in client.requests))
        for client in plan.clients
    )
    return replace(plan, clients=clients)


def _proposal_key(request: Request, place: str) -> tuple[str, ...]:
    """Return a key that is equal for all requests of one proposal, and empty for requests that propose nothing."""
    if request.verb not in _PROPOSING_VERBS:
        return ()
    return request.key, request.id or place, request.value.decode()


def _with_value(request: Request, number: int | None) -> Request:
    """Return a copy of the request with this number as its value. A string value is padded to its old length."""
    if number is None:
        return request
    digits = b"%d" % number
    # A text needs room for the digits and its two quotes.
    is_text = len(request.value) >= len(digits) + 2 and request.value.startswith(b'"')
    return replace(request, value=b'"%b"' % digits.ljust(len(request.value) - 2, b"x") if is_text else digits)
