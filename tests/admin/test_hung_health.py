"""The verdicts on a cluster with hung actors, in its status and in the shipped alerts."""

import json
import subprocess
from pathlib import Path

import pytest

from redpaxos.admin.health import Health
from redpaxos.admin.members.changes import voters
from redpaxos.admin.overview import node_row
from tests.helpers.reports import MEMBERS, answer

# The hung actors, whether writes succeed, and the end of the verdict. The leader is p1.
CASES = [
    ([], True, "which is a quorum"),
    (["l1"], True, "which is a quorum"),
    (["n1"], True, "n1 is hung; one more failure would stop the cluster"),
    (["n1", "n2"], False, "no quorum: 3 of 3 acceptors respond, but too few can vote; n1, n2 are hung"),
    (["p1"], False, "or another proposer takes over; p1 is hung"),
    (["p2"], True, "p2 is hung; the loss of p1 would stop the cluster, since no other proposer can lead"),
]


@pytest.mark.parametrize(("hung", "is_healthy", "verdict"), CASES)
def test_the_status_names_hung_actors_and_does_not_rely_on_them(hung, is_healthy, verdict):
    answers = [
        *(answer(name, admitted=True) for name in MEMBERS),
        answer("p1", "proposer", phase="leading", leader="p1"),
        answer("p2", "proposer", phase="idle", leader="p1"),
        answer("l1", "learner"),
    ]
    health = Health(each | {"is_hung": each["node"] in hung} for each in answers)
    assert health.healthy == is_healthy != health.is_blocked_by_hang
    assert health.line.endswith(verdict)
    assert [each.node for each in health.early_warnings() if each.kind == "actor_hung"] == hung
    assert [name for name in health.nodes if node_row(health, name, ("phase",), blank="") == ["hung"]] == hung
    for why in (health.why_not_ready, health.why_unhealthy):
        assert set(filter(why, health.nodes)) == set(hung) - {"l1"}
    assert voters(health.reports) == set(MEMBERS) - set(hung)


def rule_test(hung, is_healthy):
    """Return a test for promtool."""
    samples = [("is_leader", "p1", "", 1), ("is_leader", "p2", "", 0)]
    for name in MEMBERS:
        samples += [("admitted", name, "", 1), ("members", name, "", 3)]
    samples += [("warning", name, "actor_hung", int(name in hung)) for name in (*MEMBERS, "p1", "p2", "l1")]
    series = []
    for metric, name, kind, value in samples:
        labels = f'job="redpaxos",instance="{name}"' + (f',kind="{kind}"' if kind else "")
        series.append({"series": f"redpaxos_{metric}{{{labels}}}", "values": f"{value}x20"})
    expected = [f'{{alertname="RedpaxosActorHung",instance="{name}"}}' for name in hung]
    if not is_healthy:
        expected.append('{alertname="RedpaxosClusterHung"}')
    check = {
        "expr": 'count by (alertname, instance) (ALERTS{alertstate="firing"})',
        "eval_time": "15m",
        "exp_samples": [{"labels": labels, "value": 1} for labels in expected],
    }
    return {"interval": "1m", "input_series": series, "promql_expr_test": [check]}


@pytest.mark.slow
@pytest.mark.needs("promtool")
def test_one_alert_names_each_hung_actor_and_another_fires_if_writes_stop(tmp_path):
    rules = Path(__file__).parents[2] / "docs/deploy/alerts.yml"
    tests = [rule_test(hung, is_healthy) for hung, is_healthy, _ in CASES]
    (tmp_path / "test.yml").write_text(json.dumps({"rule_files": [str(rules)], "tests": tests}))
    subprocess.run(["promtool", "test", "rules", tmp_path / "test.yml"], check=True)
