"""A warning and an alert report a delayed value that is overdue."""

import json
import subprocess
from pathlib import Path

import pytest

from redpaxos.admin.health import Health
from tests.helpers.reports import answers

ALERTS = Path(__file__).resolve().parents[2] / "docs/deploy/alerts.yml"


@pytest.mark.parametrize(
    ("node", "more", "seconds", "is_warned"),
    [("n1", {}, 61, True), ("n1", {}, 60, False), ("n2", {}, 61, False), ("n2", {"leader": ""}, 61, True)],
)
def test_only_a_leader_or_a_node_without_one_warns(node, more, seconds, is_warned):
    health = Health(answers(node, delayed={"count": 1, "overdue_seconds": seconds}, **more))
    assert ("delays_overdue" in [warning.kind for warning in health.early_warnings()]) is is_warned


@pytest.mark.slow
@pytest.mark.needs("promtool")
@pytest.mark.parametrize(("leader", "fires"), [("0+60x15", True), ("5x15", False)])
def test_the_alert_fires_once_and_ignores_a_node_that_is_catching_up(tmp_path, leader, fires):
    values = {
        'redpaxos_delayed_overdue_seconds{job="shop",instance="n1"}': leader,
        'redpaxos_delayed_overdue_seconds{job="shop",instance="n2"}': "900x15",
        'redpaxos_warning{job="shop",instance="n1",kind="delays_overdue"}': f"{int(fires)}x15",
    }
    check = {
        "expr": 'count by (alertname) (ALERTS{alertstate="firing",job="shop"})',
        "eval_time": "15m",
        "exp_samples": [{"labels": '{alertname="RedpaxosDelaysOverdue"}', "value": 1}] * fires,
    }
    series = [{"series": name, "values": text} for name, text in values.items()]
    tests = [{"interval": "1m", "input_series": series, "promql_expr_test": [check]}]
    (tmp_path / "test.yml").write_text(json.dumps({"rule_files": [str(ALERTS)], "tests": tests}))
    subprocess.run(["promtool", "test", "rules", tmp_path / "test.yml"], check=True)
