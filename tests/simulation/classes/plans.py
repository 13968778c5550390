"""Draw a cluster with any faults, the versions of the class that its nodes get, and the callers of the class."""

from random import Random

from msgspec import Struct
from msgspec.structs import replace

from redpaxos.classes.replicated import methods_of
from redpaxos.protocol.releases import CHANGES_RELEASE
from redpaxos.simulation.scenarios.plan import LEADER, ClientPlan, Fault, LinkPlan, OldLog, Plan, Request
from redpaxos.simulation.scenarios.swarm import draw_any, draw_general
from redpaxos.simulation.scenarios.targeted.dueling_proposers import duel_for_the_store
from redpaxos.simulation.scenarios.targeted.upgrades import upgraded
from tests.simulation.classes.books import FirstBook, MisfitBook, SecondBook

BOOK = "book"
"""The name of the state machine."""
_METHODS = ("pay", "gamble", "gamble", "gamble", "tip", "tip", "fail", "spoil", "reorder")
_VERSIONS = (*[FirstBook] * 4, *[SecondBook] * 5, MisfitBook)


class Deployment(Struct, frozen=True):
    """The deployment of a class version on a node. Unless it is at time 0, a fault of the plan restarts the node."""

    at: float
    node: str
    version: type


def call_of(method: str, token: str, account: str) -> bytes:
    return methods_of(SecondBook)[method].encode(token, account)


def question_of(method: str) -> bytes:
    return methods_of(SecondBook)[method].encode()


def draw(seed: int) -> tuple[Plan, list[Deployment]]:
    """Return the plan of a seed, and its deployments. One cluster in four starts on a log of release 4."""
    rng = Random(f"classes {seed}")
    kind = rng.choice(("any", "duel", "rotation", "old log"))
    plan = upgraded(draw_general(seed) if kind == "any" else duel_for_the_store(draw_any(rng, seed), rng))
    if kind == "rotation":
        plan = _rotating(plan, rng)
    elif kind == "old log":
        plan = _on_old_log(plan, rng)
    deployments = _draw_deployments(rng, plan)
    restarts = [_restart(rng, one.node, one.at) for one in deployments if one.at]
    plan = replace(
        plan,
        clients=tuple(_draw_caller(rng, f"c{number}", plan) for number in range(rng.randint(2, 4))),
        faults=tuple(sorted([*plan.faults, *restarts], key=lambda fault: fault.at)),
        settings=replace(plan.settings, value_bytes=1024),
        # The witnesses depended on the writes of the replaced clients.
        has_witnesses=False,
        is_admitted=True,
    )
    return plan, deployments


def _rotating(plan: Plan, rng: Random) -> Plan:
    """Return the plan with leaders that are cut off one after the other, and with a slot for each change.

    A leader that is cut off still receives client requests, so it proposes changes that only its own acceptor knows.
    """
    names = tuple(node.name for node in plan.nodes)
    seconds = 2 * plan.settings.election_timeout_seconds + plan.settings.election_jitter_seconds
    faults = [Fault(0.15 + number * seconds, "isolated", (LEADER, *names), seconds) for number in range(5)]
    return replace(
        plan,
        faults=tuple(faults),
        chaos_seconds=0.15 + len(faults) * seconds,
        links=LinkPlan(loss=rng.choice((0.0, 0.05)), spread_seconds=0.004, reorders=True),
        settings=replace(plan.settings, batch_bytes=1, window_slots=64, window_bytes=100_000, waiting_bytes=100_000),
        is_founded=True,
    )


def _on_old_log(plan: Plan, rng: Random) -> Plan:
    """Return the plan with a log of release 4, whose calls every replica runs until the state is converted."""
    calls = tuple((BOOK, call_of("pay", f"old-{number}", rng.choice("abc"))) for number in range(rng.randint(1, 4)))
    return replace(plan, old_log=OldLog(CHANGES_RELEASE - 1, calls))


def _restart(rng: Random, node: str, at: float) -> Fault:
    return Fault(at, rng.choice(("stop", "crash")), (node,), rng.choice((0.0, 0.05)))


def _draw_deployments(rng: Random, plan: Plan) -> list[Deployment]:
    """Draw each node's first version, and some later ones. These may be older: a rollback."""
    names = [node.name for node in plan.nodes]
    first = [Deployment(0.0, name, rng.choice(_VERSIONS)) for name in names]
    times = [plan.chaos_seconds * rng.triangular(0.1, 1.0, 0.8) for _ in range(rng.choice((0, 2, 5)))]
    return first + [Deployment(at, rng.choice(names), rng.choice(_VERSIONS)) for at in times]


def _draw_caller(rng: Random, name: str, plan: Plan) -> ClientPlan:
    """Draw a client whose calls all have different tokens. Many come at the same time, so that they share a job."""
    readers = [node.name for node in plan.nodes if {"proposer", "learner"} & set(node.roles)]
    # The last requests are made in the recovery phase.
    moments = [rng.uniform(0.0, plan.chaos_seconds + 0.1) for _ in range(8)]
    requests = []
    for number, at in enumerate(sorted(rng.choices(moments, k=rng.randint(6, 16)))):
        token = f"{name}-{number}"
        timeout = rng.choice((0.3, 1.0, 3.0))
        if rng.random() < 0.35:
            verb = rng.choice(("ask", "ask", "ask", "ask-stale"))
            node = rng.choice(("", rng.choice(readers)))
            requests.append(Request(at, verb, BOOK, token, question_of("totals"), timeout, node=node))
        else:
            call = call_of(rng.choice(_METHODS), token, rng.choice("abc"))
            requests.append(Request(at, "call", BOOK, token, call, timeout))
    return ClientPlan(
        name,
        tuple(requests),
        lane_count=rng.choice((1, 3, 6)),
        expiry_seconds=rng.choice((0.5, 2.0, 60.0)),
        patience_seconds=rng.choice((0.02, 0.25)),
    )
