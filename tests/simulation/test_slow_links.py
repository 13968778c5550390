"""On high-latency links, a leader is elected and all clients get responses without tuning any timeout."""

import pytest

from redpaxos.protocol.messages.keys import KEY_VALUE, Get, Put, encode
from redpaxos.protocol.messages.wire import OutcomeKind
from redpaxos.simulation.runs.simulation import run
from redpaxos.simulation.scenarios.plan import ClientPlan, LinkPlan, NodePlan, Plan, Request

NAMES = ("n1", "n2", "n3")
ASKED = (
    ("propose", "", b"1"),
    ("decide", "d", b"2"),
    ("call", KEY_VALUE, encode(Put("k", b"3"))),
    ("ask", KEY_VALUE, encode(Get("k"))),
)


@pytest.mark.parametrize("delay_seconds", [0.15, 0.5])
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.prove) for seed in (1, 2))])
@pytest.mark.slow
def test_a_node_leads_and_every_client_is_answered(delay_seconds: float, seed: int) -> None:
    plan = Plan(
        seed=seed,
        nodes=tuple(map(NodePlan, NAMES)),
        members=NAMES,
        links=LinkPlan(delay_seconds=delay_seconds, spread_seconds=delay_seconds / 5, loss=0.01, reorders=True),
        clients=tuple(
            ClientPlan(f"c{verb}", (Request(1.0, verb, key, verb, value, 60.0),)) for verb, key, value in ASKED
        ),
        chaos_seconds=61.0,
        calm_seconds=0.0,
    )
    result = run(plan=plan)
    assert result.violation is None, result.report()
    assert [one.outcome for one in result.told] == [OutcomeKind.DONE] * len(ASKED)
