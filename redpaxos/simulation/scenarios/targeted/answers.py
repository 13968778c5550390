"""Plans in which a proposer falls behind and then takes over, while it holds copies of published proposals.

Each of the FEATURES hides from a proposer what the leader did with a proposal. A wrong answer usually needs several of
them, so a plan has most.
"""

from collections.abc import Collection, Iterator
from itertools import count, islice
from random import Random

from msgspec.structs import replace

from redpaxos.node import ROLES
from redpaxos.protocol.ephemeral import SUFFIX_BYTES, SUFFIX_START
from redpaxos.protocol.headers import bare, with_headers
from redpaxos.protocol.settings import Settings
from redpaxos.simulation.scenarios.fault_kinds import RETIRED
from redpaxos.simulation.scenarios.plan import LEADER, ClientPlan, Fault, LinkPlan, NodePlan, PartPlan, Plan, Request
from redpaxos.simulation.scenarios.targeted.sequential import with_general_paths

FEATURES = {
    "equal values": 0.8,
    "reused ids": 0.8,
    "conditions": 0.8,
    "trims": 0.8,
    "erasure": 0.6,
    "small queues": 0.6,
    "separate roles": 0.8,
    "ephemeral proposers": 0.4,
    "different settings": 0.6,
    "expiring ids": 0.1,
}
"""The share of the plans that have each feature."""

LOW_VALUE_BYTES = 200
"""The lower of two limits. With different settings, some values exceed it."""
CROWD_INTERVAL = 5
"""One seed in this many has a client with many concurrent calls, which it merges."""

_CROWD_COUNT = 8
_PUBLISHER = "publisher"
_START_SECONDS = 0.7
_CHAOS_SECONDS = 4.5
_TIMEOUT_SECONDS = 0.5
_DAY_SECONDS = 24 * 60 * 60
_EQUAL_VALUE = b'"add 1"'


def draw_takeovers(seed: int) -> Plan:
    """Draw the plan for this seed."""
    rng = Random(f"takeovers {seed}")
    features = [name for name, share in FEATURES.items() if rng.random() < share]
    nodes = _draw_nodes(rng, features)
    settings = _draw_settings(rng, features)
    if "a3" in [node.name for node in nodes] and rng.random() < 0.6:
        # Without a leader, a proposer learns the log only from a member that has it.
        nodes = tuple(replace(node, roles=ROLES) if node.name == "a1" else node for node in nodes)
        faults = _draw_lost_quorum(rng, nodes)
        settings = replace(settings, request_timeout_seconds=_TIMEOUT_SECONDS)
    elif rng.random() < 0.4:
        faults = _draw_long_absence(rng, nodes)
    else:
        faults = list(_draw_absences(rng, nodes))
    chaos_seconds = max(_CHAOS_SECONDS, *(fault.at + fault.seconds for fault in faults))
    if ephemeral := tuple(node.name for node in nodes if node.is_in_memory):
        faults.append(Fault(rng.uniform(1.5, _CHAOS_SECONDS), RETIRED, ephemeral, amount=rng.choice((0.0, 0.2))))
    crowds = (_draw_crowd(Random(f"crowd {seed}"), features),) if seed % CROWD_INTERVAL == 0 else ()
    plan = Plan(
        seed,
        nodes,
        members=tuple(node.name for node in nodes if "acceptor" in node.roles),
        settings=settings,
        links=LinkPlan(loss=rng.choice((0.0, 0.0, 0.03)), spread_seconds=rng.choice((0.0, 0.02))),
        clients=_draw_clients(rng, features, returned_at=faults[0].at + faults[0].seconds) + crowds,
        faults=tuple(sorted(faults, key=lambda fault: fault.at)),
        chaos_seconds=chaos_seconds,
        core=tuple(node.name for node in nodes),
        is_admitted=True,
        is_founded=True,
        awaits_answers=True,
    )
    return with_general_paths(plan)


def _draw_nodes(rng: Random, features: Collection[str]) -> tuple[NodePlan, ...]:
    """Draw the nodes. The first two are proposers on disk."""
    if "separate roles" in features:
        nodes = [NodePlan("p1", ("proposer",)), NodePlan("p2", ("proposer",))]
        nodes += [NodePlan(f"a{number}", ("acceptor",)) for number in range(1, rng.choice((1, 1, 1, 3)) + 1)]
        nodes += [NodePlan("l1", ("learner",))] * (rng.random() < 0.4)
    else:
        nodes = [NodePlan(name, ROLES) for name in ("n1", "n2", "n3")]
    if "ephemeral proposers" in features:
        for number in range(2):
            name = f"p3{SUFFIX_START}{number.to_bytes(SUFFIX_BYTES).hex()}"
            nodes.append(NodePlan(name, ("proposer",), comes_later=number > 0, is_in_memory=True))
    if "different settings" in features:
        other = rng.choice((("waiting_bytes", 1500), ("request_timeout_seconds", _TIMEOUT_SECONDS), ("batch_bytes", 1)))
        nodes[0] = replace(nodes[0], settings=(("value_bytes", LOW_VALUE_BYTES),))
        nodes[1] = replace(nodes[1], settings=(other,))
    return tuple(nodes)


def _draw_settings(rng: Random, features: Collection[str]) -> Settings:
    settings = Settings(
        request_timeout_seconds=rng.choice((1.0, 3.0, 3.0)),
        page_bytes=rng.choice((512, 256 * 1024)),
        audit_seconds=3600.0,
    )
    if "small queues" in features:
        settings = replace(settings, waiting_bytes=rng.choice((1500, 3000)))
    if "trims" in features and rng.random() < 0.3:
        settings = replace(settings, retention_entries=3)
    if "expiring ids" in features:
        settings = replace(settings, duplicate_window_days=0.5 / _DAY_SECONDS)
    return replace(settings, snapshot_bytes=300, kept_log_bytes=200) if rng.random() < 0.3 else settings


def _isolation(at: float, victim: str, nodes: tuple[NodePlan, ...], seconds: float) -> Fault:
    """Return a fault that cuts a node off from the other nodes, but not from the publisher."""
    return Fault(at, "isolated", (victim, *(node.name for node in nodes if node.name != victim)), seconds)


def _draw_absences(rng: Random, nodes: tuple[NodePlan, ...]) -> Iterator[Fault]:
    """Draw pairs of faults: one proposer is absent, and the leader fails at about the time of its return."""
    has_ephemeral = any(node.is_in_memory for node in nodes)
    at = 1.0
    while at < _CHAOS_SECONDS - 1:
        first, second = rng.sample([node.name for node in nodes[:2]], 2)
        for victim, seconds in ((first, rng.choice((0.4, 1.0, 1.8))), (LEADER, rng.choice((0.3, 0.9)))):
            kind = rng.choice((*["isolated"] * 4, "pause", "crash", "stop", "subscriber cut off", "slow node"))
            if kind == "isolated":
                yield _isolation(at, victim, nodes, seconds)
            else:
                # An ephemeral leader could not return under its name.
                is_spared = victim == LEADER and has_ephemeral and kind in ("crash", "stop")
                yield Fault(at, kind, (second if is_spared else victim,), seconds, amount=0.2)
            at += seconds + rng.uniform(-0.15, 0.2)


def _draw_long_absence(rng: Random, nodes: tuple[NodePlan, ...]) -> list[Fault]:
    """Draw the faults for a proposer that misses most of a term, or all of it, and then succeeds its leader."""
    left_at = rng.choice((0.0, 1.0))
    returned_at = rng.uniform(2.5, 3.5)
    return [
        _isolation(left_at, nodes[1].name, nodes, returned_at - left_at),
        _isolation(returned_at + rng.choice((-0.05, 0.15, 0.3)), LEADER, nodes, seconds=1.2),
    ]


def _draw_lost_quorum(rng: Random, nodes: tuple[NodePlan, ...]) -> list[Fault]:
    """Draw the faults for a proposer that catches up without a leader, and alone receives the proposals."""
    behind = rng.choice(nodes[:2]).name
    others = tuple(node.name for node in nodes if node.name != behind)
    lost_at = rng.uniform(2.0, 2.5)
    return [
        _isolation(_START_SECONDS, behind, nodes, lost_at + rng.uniform(0.3, 0.8)),
        Fault(lost_at, rng.choice(("crash", "pause")), ("a2", "a3"), seconds=4.0),
        Fault(lost_at, "one way", (_PUBLISHER, *others), seconds=4.0),
    ]


def _draw_clients(rng: Random, features: Collection[str], returned_at: float) -> tuple[ClientPlan, ...]:
    """Draw a publisher, a Python client that shares its ids, and an operator who trims and erases.

    The publisher retries its oldest proposals just before `returned_at`, when an absent proposer begins to catch up.
    """
    workload = ProposalWorkload(rng, features)
    published: list[Request] = []
    calls: list[Request] = []
    for at in sorted(rng.uniform(_START_SECONDS, _CHAOS_SECONDS) for _ in range(40)):
        for _ in range(rng.choice((1, 1, 1, 1, 2, 6))):
            request = replace(workload.draw(), at=at)
            if request.id and rng.random() < 0.12:
                calls.append(replace(request, verb="decide" if request.key else "append"))
            else:
                published.append(request)
    oldest = [request for request in published if request.id and not request.key][:6]
    if "reused ids" in features:
        published += [replace(request, at=returned_at - 0.1, reply="") for request in oldest]
    published.sort(key=lambda request: request.at)
    verbs = ["trim"] * 7 * ("trims" in features) + ["erase"] * 3 * ("erasure" in features)
    removals = [
        Request(rng.uniform(1.0, _CHAOS_SECONDS), verb, timeout=0.3, revision_offset=-rng.randrange(3))
        for verb in verbs
    ]
    return (
        ClientPlan(_PUBLISHER, tuple(published)),
        ClientPlan("python", tuple(calls), lane_count=4),
        ClientPlan("remover", tuple(sorted(removals, key=lambda request: request.at)), lane_count=2),
    )


def _draw_crowd(rng: Random, features: Collection[str]) -> ClientPlan:
    """Draw a client whose callers begin at the same moments. It shares its ids with the publisher."""
    workload = ProposalWorkload(rng, features)
    requests: list[Request] = []
    for at in sorted(rng.uniform(_START_SECONDS, _CHAOS_SECONDS) for _ in range(8)):
        drawn = (request for request in iter(workload.draw, None) if request.id and not request.key)
        for request in islice(drawn, _CROWD_COUNT):
            own_id = request.id if rng.random() < 0.2 else f"crowd-{request.id}"
            requests.append(replace(request, at=at, verb="append", id=own_id))
    return ClientPlan("crowd", tuple(requests), lane_count=_CROWD_COUNT)


class ProposalWorkload:
    """Draws published proposals for the log and for decrees."""

    def __init__(self, rng: Random, features: Collection[str]) -> None:
        self._rng = rng
        self._features = features
        self._numbers = count(1)
        self._overtaking_numbers = count()
        self._with_ids: list[Request] = []

    def draw(self) -> Request:
        """Draw the next request, without a time."""
        rng = self._rng
        name = f"r{next(self._numbers)}"
        request = Request(0.0, "door-append", timeout=_TIMEOUT_SECONDS, reply=name)
        if self._uses("equal values", 0.2):
            shaped = self._with_content(request) if rng.random() < 0.3 else request
            return replace(shaped, value=_EQUAL_VALUE, values=(_EQUAL_VALUE,) * len(shaped.values))
        if self._with_ids and self._uses("reused ids", 0.35):
            return self._reusing(rng.choice(self._with_ids[-rng.choice((2, 10, 500)) :]), request)
        if rng.random() < 0.05:
            key = f"decree-{len(self._with_ids) // 15}"
            return replace(request, verb="door-decree", key=key, id=name, value=self._value())
        if self._uses("conditions", 0.15):
            # The first append to a new stream expects version 1, which the second then creates.
            stream, is_second = divmod(next(self._overtaking_numbers), 2)
            parts = (PartPlan(f"pair-{stream}", version_offset=None if is_second else 1),)
            return replace(request, id=rng.choice((name, name, "")), value=self._value(), parts=parts)
        if rng.random() < 0.15:
            return self._with_content(request)
        self._with_ids.append(self._with_content(replace(request, id=name, reply=rng.choice((name, name, name, "")))))
        return self._with_ids[-1]

    def _uses(self, feature: str, share: float) -> bool:
        return feature in self._features and self._rng.random() < share

    def _value(self) -> bytes:
        padding_bytes = LOW_VALUE_BYTES if self._uses("different settings", 0.12) else self._rng.choice((0, 0, 30))
        return b'"v%d%b"' % (next(self._numbers), b"." * padding_bytes)

    def _reusing(self, earlier: Request, request: Request) -> Request:
        """Draw a request with the id of an earlier one."""
        match self._rng.choice(("nothing", "reply", "no reply", "no reply", "headers", "content")):
            case "nothing":
                return earlier
            case "no reply":
                return replace(earlier, reply="")
            case "headers" if not earlier.values:
                (value,) = with_headers([bare(earlier.value)], {"try": request.reply})
                return replace(earlier, reply=request.reply, value=value)
            case "content":
                return self._with_content(replace(request, id=earlier.id))
            case _:
                return replace(earlier, reply=request.reply)

    def _with_content(self, request: Request) -> Request:
        """Draw values, streams and conditions. Many conditions are ahead of the log, and may hold later."""
        rng = self._rng
        parts = tuple(
            PartPlan(stream, rng.choice((1, 1, 2)), rng.choice((0, 1, 1, 2)) if self._uses("conditions", 0.6) else None)
            for stream in rng.sample("abc", rng.choice((0, 0, 0, 1, 1, 1, 2)))
        )
        values = tuple(self._value() for _ in range(sum(part.count for part in parts) or rng.choice((1, 1, 1, 3))))
        request = replace(request, values=values) if len(values) > 1 else replace(request, value=values[0])
        if not parts and self._uses("conditions", 0.2):
            return replace(request, revision_offset=rng.choice((0, 0, 1, 3, 8)))
        if self._with_ids and self._with_ids[-1].id != request.id and self._uses("conditions", 0.1):
            request = replace(request, after=self._with_ids[-1].id)
        return replace(request, parts=parts)
